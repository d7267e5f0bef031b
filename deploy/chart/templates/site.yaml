{{- if and .Values.site.dialSecret (eq .Values.site.access "None") }}
{{- fail "site.dialSecret needs site.access View or Edit" }}
{{- end }}
{{- if ne .Values.site.access "None" }}
{{- $users := printf "system:serviceaccount:%s:backlot-site" .Release.Namespace | append .Values.site.users }}
{{- if and .Values.hub.enabled .Values.hub.localSite }}
{{- $users = printf "system:serviceaccount:%s:backlot-hub" .Values.hub.namespace | append $users }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: backlot-site, namespace: {{ .Release.Namespace }}}
---
# The hub's permissions at this site. They exclude pods, Secrets and deletion.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ .Release.Namespace }}-backlot-site}
rules:
- {apiGroups: [backlot.dev], resources: [databases], verbs: [get, list, watch]}
- {apiGroups: [backlot.dev], resources: [databaseclasses, databaseimages], verbs: [get, list]}
- {apiGroups: [backlot.dev], resources: [backupstores, databaseaccounts, databasebackups, databaseoperations], verbs: [list]}
- {apiGroups: [backlot.dev], resources: [localdatabaselinks], verbs: [get]}
- {apiGroups: [""], resources: [events], verbs: [list]}
{{- if eq .Values.site.access "Edit" }}
- {apiGroups: [backlot.dev], resources: [databases], verbs: [create, patch]}
- {apiGroups: [backlot.dev], resources: [databasebackups, databaseoperations], verbs: [create]}
# To find the BackupStores that select a namespace.
- {apiGroups: [""], resources: [namespaces], verbs: [get]}
# A LocalDatabaseLink has no effect without the owner's LinkGrant.
- {apiGroups: [backlot.dev], resources: [localdatabaselinks], verbs: [create, update]}
# For change previews.
- {apiGroups: [backlot.dev], resources: [databasequotas], verbs: [list]}
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ .Release.Namespace }}-backlot-site}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-backlot-site}
subjects:
{{- range $users }}
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: {{ quote . }}}
{{- end }}
---
# Bind this role in a namespace to show the health and logs of its members in the hub's console. It covers all pods there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ .Release.Namespace }}-backlot-site-logs}
rules:
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [""], resources: [pods/log], verbs: [get]}
{{- if eq .Values.site.access "Edit" }}
---
# With unrestricted `patch`, a compromised hub could delete any Database through a dangling owner reference,
# or expose it publicly.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: {{ .Release.Namespace }}-backlot-site}
spec:
  failurePolicy: Fail
  matchConditions:
    - {name: hubs-account, expression: {{ toJson $users | printf "request.userInfo.username in %s" | quote }}}
  matchConstraints:
    resourceRules:
      - {operations: [CREATE, UPDATE], apiGroups: [backlot.dev], apiVersions: ["*"], resources: [databasebackups, databaseoperations, databases, localdatabaselinks]}
  variables:
    - {name: isDatabase, expression: "request.resource.resource == 'databases'"}
    - {name: isLink, expression: "request.resource.resource == 'localdatabaselinks'"}
    - {name: is, expression: dyn(object)}
    # A new object is compared with the defaults.
    - name: was
      expression: >-
        oldObject != null ? dyn(oldObject) :
          dyn({'metadata': dyn({}), 'spec': dyn({'deletionPolicy': dyn('Retain'), 'paused': dyn(false), 'placement': dyn({})})})
  # With the reason Forbidden, the console shows the YAML of a change that it may not apply.
  validations:
    - message: A hub may create Databases only in namespaces with the label backlot.dev/hub-may-create=true.
      reason: Forbidden
      expression: >-
        !variables.isDatabase || oldObject != null ||
        namespaceObject.metadata.?labels[?'backlot.dev/hub-may-create'].orValue('') == 'true'
    - message: A hub may set only the spec of a LocalDatabaseLink.
      reason: Forbidden
      expression: >-
        !variables.isLink ||
        ['labels', 'ownerReferences'].all(field, variables.is.metadata[?field] == variables.was.metadata[?field]) &&
        variables.is.metadata.?finalizers.orValue([]) == (oldObject == null ? ['backlot.dev/unlink'] : variables.was.metadata.?finalizers.orValue([]))
    - message: A hub may set only version, members, resources, storage and config of a Database.
      reason: Forbidden
      expression: >-
        !variables.isDatabase || [variables.is, variables.was].all(state, state.spec.all(field,
          field in ['className', 'config', 'members', 'resources', 'storage', 'version'] ||
          oldObject == null && field in ['backup', 'durability', 'restoreFrom'] ||
          variables.is.spec[?field] == variables.was.spec[?field])) &&
        ['finalizers', 'labels', 'ownerReferences'].all(field, variables.is.metadata[?field] == variables.was.metadata[?field])
    # A Database that adopts retained volumes would apply its retention policy to their backups.
    - message: A hub may create a Database only with the annotation backlot.dev/forbid-adoption.
      reason: Forbidden
      expression: >-
        !variables.isDatabase || oldObject != null ||
        'backlot.dev/forbid-adoption' in variables.is.metadata.?annotations.orValue({})
    - message: A hub may not mask data or restore from another namespace.
      reason: Forbidden
      expression: >-
        !variables.isDatabase || oldObject != null || !has(variables.is.spec.restoreFrom) ||
        !variables.is.spec.restoreFrom.databaseName.contains('/') &&
        !has(variables.is.spec.restoreFrom.maskName) && !has(variables.is.spec.restoreFrom.maskStatements)
    - message: A hub may request only backups, and restarts and switchovers that lose no data.
      reason: Forbidden
      expression: >-
        variables.isDatabase || variables.isLink ||
        ['finalizers', 'labels', 'ownerReferences'].all(field, !variables.is.metadata[?field].hasValue()) &&
        variables.is.spec.all(field, field in ['databaseName', 'method'] ||
          field in ['restart', 'switchover'] && !variables.is.spec[field].?acceptDataLoss.orValue(false))
    - message: A hub sets only Backlot's own annotations.
      reason: Forbidden
      expression: >-
        [variables.is, variables.was].all(state, state.metadata.?annotations.orValue({}).all(key,
          key in ['backlot.dev/approved', 'backlot.dev/edited-by', 'backlot.dev/rollout'] ||
          oldObject == null && key == 'backlot.dev/forbid-adoption' ||
          variables.is.metadata.?annotations[?key] == variables.was.metadata.?annotations[?key]))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: {{ .Release.Namespace }}-backlot-site}
spec: {policyName: {{ .Release.Namespace }}-backlot-site, validationActions: [Deny]}
{{- end }}
{{- if .Values.site.dialSecret }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backlot-dial
  namespace: {{ .Release.Namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata) | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-dial}
  template:
    {{- include "backlot.pod" (dict "Values" .Values "name" "backlot-dial" "serviceAccount" "backlot-site" "singleton" true) | nindent 4 }}
      volumes: [{name: hub, secret: {secretName: {{ quote .Values.site.dialSecret }}}}]
      containers:
        - name: dial
          image: {{ include "backlot.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/backlot-hub, dial, /hub]
          env: [{name: BACKLOT_LOG, value: {{ .Values.log | quote }}}]
          volumeMounts: [{name: hub, mountPath: /hub}]
          {{ include "backlot.resources" (dict "Values" $.Values "own" .Values.site.resources) }}
          {{ include "backlot.restricted" . }}
{{- end }}
{{- end }}
