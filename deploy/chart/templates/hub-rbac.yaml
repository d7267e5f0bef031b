{{- if .Values.hub.enabled }}
{{- $hub := .Values.hub }}
{{- $subjects := dict "kind" "ServiceAccount" "name" "backlot-hub" "namespace" $hub.namespace | list | toJson }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: backlot-hub}
rules:
- {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
- {apiGroups: [apiregistration.k8s.io], resources: [apiservices], resourceNames: [v1beta1.fleet.backlot.dev], verbs: [get, patch]}
- {apiGroups: [backlot.dev], resources: [databaserollouts], verbs: [list, watch]}
- {apiGroups: [backlot.dev], resources: [databaselinks], verbs: [list, watch, patch]}
- {apiGroups: [backlot.dev], resources: [databaselinks/status, databaserollouts/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: backlot-hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: backlot-hub}
subjects: {{ $subjects }}
---
# Site registrations, the hub's certificate, usage records and leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: backlot-hub, namespace: {{ $hub.namespace }}}
rules:
- {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create]}
- {apiGroups: [""], resources: [configmaps], verbs: [list, create, update]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
{{- with $hub.clusterProfiles.namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: backlot-hub-inventory, namespace: {{ . }}}
rules:
- {apiGroups: [multicluster.x-k8s.io], resources: [clusterprofiles], verbs: [list, watch]}
{{- end }}
{{- range $role, $namespace := dict "backlot-hub" $hub.namespace "backlot-hub-inventory" $hub.clusterProfiles.namespace "extension-apiserver-authentication-reader" "kube-system" }}
{{- if $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: backlot-{{ trimPrefix "backlot-" $role }}, namespace: {{ $namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects: {{ $subjects }}
{{- end }}
{{- end }}
---
# User roles (docs/concepts/fleet.md). They are not aggregated into view, edit and admin, because a namespace
# in this cluster and one with the same name at a site can belong to different teams.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: backlot-fleet-view}
rules:
- {apiGroups: [fleet.backlot.dev], resources: [fleetdatabases, fleetsites, fleetusages], verbs: [get, list, watch]}
- {apiGroups: [backlot.dev], resources: [databaselinks, databaserollouts], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: backlot-fleet-edit}
rules:
- {apiGroups: [fleet.backlot.dev], resources: [fleetdatabases, fleetsites, fleetusages], verbs: [get, list, watch]}
- {apiGroups: [fleet.backlot.dev], resources: [fleetdatabases], verbs: [create, update]}
- {apiGroups: [fleet.backlot.dev], resources: [fleetsites], verbs: [update]}
- {apiGroups: [backlot.dev], resources: [databaselinks, databaserollouts], verbs: [get, list, watch, create, update, patch, delete]}
{{- end }}
