{{- /* The operator's permissions in the watched namespaces. It reads only Secrets with
one of Backlot's labels. admission.yaml further restricts its writes. */ -}}
{{- define "backlot.namespacedRules" -}}
- apiGroups: [backlot.dev]
  resources: [databaseaccounts, databaseobjects, databasequotas, databases, linkgrants, databaseoperations]
  verbs: [list, watch]
- apiGroups: [backlot.dev]
  resources: [localdatabaselinks]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [backlot.dev]
  resources: [databasebackups]
  verbs: [list, watch, create, delete]
# For the annotation backlot.dev/receipt.
- apiGroups: [backlot.dev]
  resources: [databasebackups, databaseoperations]
  verbs: [patch]
- apiGroups: [snapshot.storage.k8s.io]
  resources: [volumesnapshots]
  verbs: [list, watch, create, patch, delete]
# Temporary Databases for restore verification.
- apiGroups: [backlot.dev]
  resources: [databases]
  verbs: [create, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [pods/resize]
  verbs: [patch]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
# To check that a replacement pod fits before a member is stopped.
- apiGroups: [""]
  resources: [resourcequotas]
  verbs: [list]
# For spec.files.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
# Also needed without a Gateway, to delete the routes of a previously configured one.
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [get, list, watch, delete{{ if .Values.exposure.gateway.name }}, create, patch{{ end }}]
{{- if .Values.certManager }}
- apiGroups: [cert-manager.io]
  resources: [certificaterequests]
  verbs: [get, create, delete]
{{- end }}
{{- end -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-backlot-operator
rules:
- apiGroups: [backlot.dev]
  resources: [databaseclasses]
  verbs: [get, list, watch]
- apiGroups: [backlot.dev]
  resources: [databaseclasses/status]
  verbs: [update]
- apiGroups: [backlot.dev]
  resources: [databaseimages]
  verbs: [get, list, watch, create, delete]
# Cluster-wide even if only some namespaces are watched, because a namespace's Role may be deleted before a
# finalizer is removed.
- apiGroups: [backlot.dev]
  resources: [databases]
  verbs: [get, list, patch]
- apiGroups: [backlot.dev]
  resources: [databaseaccounts, databaseobjects, localdatabaselinks]
  verbs: [list, patch]
- apiGroups: [backlot.dev]
  resources: [databaseaccounts/status, databasebackups/status, backupstores/status, databaseobjects/status, databasequotas/status, databases/status, localdatabaselinks/status, databaseoperations/status]
  verbs: [update]
- apiGroups: [backlot.dev]
  resources: [databases/finalizers]
  verbs: [update]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch, patch]
- apiGroups: [backlot.dev]
  resources: [backupstores]
  verbs: [list, watch]
# BackupStores select namespaces by label.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
# To read a member's zone, and to detect that a volume's node is permanently lost.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list]
{{- if not .Values.watchNamespaces }}
{{ include "backlot.namespacedRules" . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-backlot-operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-backlot-operator}
subjects:
- {kind: ServiceAccount, name: backlot-operator, namespace: {{ .Release.Namespace }}}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: backlot-operator-databases
  namespace: {{ . }}
rules:
{{ include "backlot.namespacedRules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: backlot-operator-databases
  namespace: {{ . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: backlot-operator-databases}
subjects:
- {kind: ServiceAccount, name: backlot-operator, namespace: {{ $.Release.Namespace }}}
{{- end }}
---
# The operator's own namespace: its lease, inspection pods, movers, and their keys.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, delete]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create]
# To find the nodes that can mount the claim of a BackupStore.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: backlot-operator}
subjects:
- {kind: ServiceAccount, name: backlot-operator, namespace: {{ .Release.Namespace }}}
