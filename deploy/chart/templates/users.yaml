{{- if .Values.userRoles }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: backlot-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [backlot.dev]
  resources: [databaseaccounts, databaseaccounts/status, databasebackups, databasebackups/status, databaseobjects, databaseobjects/status, databasequotas, databasequotas/status, databases, databases/status, databases/scale, linkgrants, localdatabaselinks, databaseoperations, databaseoperations/status]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: backlot-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [backlot.dev]
  resources: [databaseaccounts, databasebackups, databaseobjects, databases, databases/scale, linkgrants, databaseoperations]
  verbs: [create, update, patch, delete, deletecollection]
# Takes a Database out of its link, even without the hub. A promotion also needs an annotation on the Database.
- {apiGroups: [backlot.dev], resources: [localdatabaselinks], verbs: [delete]}
---
# Classes and stores are cluster-scoped, so a namespaced role cannot grant access to them. They contain
# the names of images, buckets and Secrets, but no secret data.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: backlot-classes
rules:
- apiGroups: [backlot.dev]
  resources: [backupstores, databaseclasses, databaseimages]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: backlot-classes
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: backlot-classes}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: system:authenticated}
{{- end }}
