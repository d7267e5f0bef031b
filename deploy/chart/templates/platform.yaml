# `backlot connect` and `backlot backups` create pods with the user's credentials, and read the pod defaults here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: backlot-platform
  namespace: {{ .Release.Namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata) | nindent 2 }}
data:
  platform.json: {{ include "backlot.platform" . | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: backlot-platform, namespace: {{ .Release.Namespace }}}
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [backlot-platform], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: backlot-platform, namespace: {{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: backlot-platform}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: system:authenticated}
