{{- if .Values.connectionReaper.enabled }}
{{- $reaper := .Values.connectionReaper }}
{{- $labels := dict "app.kubernetes.io/name" "backlot-reaper" }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: backlot-reaper, namespace: {{ quote $reaper.namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: backlot-reaper}
rules:
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: backlot-reaper}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: backlot-reaper}
subjects:
  - {kind: ServiceAccount, name: backlot-reaper, namespace: {{ quote $reaper.namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: backlot-reaper
  namespace: {{ quote $reaper.namespace }}
  {{- include "backlot.metadata" (list .Values.inheritedMetadata (dict "labels" $labels)) | nindent 2 }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 50%}
  template:
    metadata:
      {{- include "backlot.metadata" (list .Values.inheritedMetadata .Values.podDefaults (dict "labels" $labels)) | nindent 6 }}
    spec:
      serviceAccountName: backlot-reaper
      enableServiceLinks: false
      terminationGracePeriodSeconds: 1
      # Covers clients in the node's network, too.
      hostNetwork: true
      # It must run where the applications do, so the placement in podDefaults does not apply.
      nodeSelector: {{ toJson $reaper.nodeSelector }}
      tolerations: [{operator: Exists}]
      {{- with .Values.podDefaults.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: reaper
          image: {{ include "backlot.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["/backlot-reaper"]
          env: {{ toJson $reaper.env }}
          {{ include "backlot.resources" (dict "Values" .Values "own" $reaper.resources) }}
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
            # SYS_ADMIN enters a pod's network namespace, and NET_ADMIN aborts a socket.
            capabilities: {drop: [ALL], add: [NET_ADMIN, SYS_ADMIN]}
          volumeMounts:
            - {name: netns, mountPath: /netns, readOnly: true, mountPropagation: HostToContainer}
      volumes:
        - name: netns
          hostPath: {path: {{ quote $reaper.netnsDirectory }}, type: Directory}
{{- end }}
