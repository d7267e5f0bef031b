{{- $image := include "backlot.image" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: backlot-operator}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
  {{- $labels := dict "app.kubernetes.io/name" "backlot-operator" "app.kubernetes.io/version" .Chart.AppVersion }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata (dict "labels" $labels)) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-operator}
  template:
    {{- include "backlot.pod" (dict "Values" .Values "name" "backlot-operator" "serviceAccount" "backlot-operator" "metrics" true) | nindent 4 }}
      {{- include "backlot.spread" "backlot-operator" | nindent 6 }}
      containers:
        - name: operator
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["/backlot-operator"]
          env:
            - {name: BACKLOT_AGENT_IMAGE, value: {{ $image | quote }}}
            - {name: BACKLOT_CLUSTER_DOMAIN, value: {{ .Values.clusterDomain | quote }}}
            - {name: BACKLOT_LOG, value: {{ .Values.log | quote }}}
            {{- with .Values.watchNamespaces }}
            - {name: BACKLOT_NAMESPACES, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: BACKLOT_REPLACE_AFTER, value: {{ .Values.replaceAfterSeconds | quote }}}
            {{- if .Values.controlPlaneNodes }}
            - {name: BACKLOT_CONTROL_PLANE, value: "true"}
            {{- end }}
            # Kubernetes expands $(NAME) and $$ in environment values.
            - {name: BACKLOT_PLATFORM, value: {{ include "backlot.platform" . | replace "$" "$$" | quote }}}
            - {name: BACKLOT_EXPOSURE, value: {{ toJson .Values.exposure | quote }}}
            {{- if .Values.metrics.enabled }}
            - {name: BACKLOT_MONITOR, value: "true"}
            {{- end }}
            # Lets threads reuse memory that other threads freed.
            - {name: MALLOC_ARENA_MAX, value: "1"}
            - name: BACKLOT_OPERATOR_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: BACKLOT_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BACKLOT_POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: http, containerPort: 8080}
          # Avoids restarts when the node is overloaded.
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          {{ include "backlot.resources" (dict "Values" $.Values "own" .Values.resources) }}
          {{ include "backlot.restricted" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-operator}
