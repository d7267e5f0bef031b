# Kubernetes stores the events of cluster-scoped objects, such as DatabaseRollouts, in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ .Release.Namespace }}-backlot-events, namespace: default}
rules:
- {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ .Release.Namespace }}-backlot-events, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Namespace }}-backlot-events}
subjects:
- {kind: ServiceAccount, name: backlot-operator, namespace: {{ .Release.Namespace }}}
{{- if .Values.hub.enabled }}
- {kind: ServiceAccount, name: backlot-hub, namespace: {{ .Values.hub.namespace }}}
{{- end }}
