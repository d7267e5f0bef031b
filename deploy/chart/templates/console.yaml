{{- if .Values.console.enabled }}
{{- $console := .Values.console }}
{{- $subjects := dict "kind" "ServiceAccount" "name" "backlot-console" "namespace" .Release.Namespace | list | toJson }}
{{- $role := printf "%s-backlot-console" .Release.Namespace }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: backlot-console, namespace: {{ .Release.Namespace }}}
---
# The console's only permission. It sends all other requests with the user's token.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules:
- {apiGroups: [backlot.dev], resources: [databases], verbs: [list, watch]}
{{- range .Values.watchNamespaces | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ empty . | ternary "ClusterRoleBinding" "RoleBinding" }}
metadata: {name: {{ $role }}{{ with . }}, namespace: {{ quote . }}{{ end }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: {{ $subjects }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backlot-console
  namespace: {{ .Release.Namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata (dict "labels" (dict "app.kubernetes.io/name" "backlot-console"))) | nindent 2 }}
spec:
  # Sessions are kept in memory.
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-console}
  template:
    {{- include "backlot.pod" (dict "Values" .Values "name" "backlot-console" "serviceAccount" "backlot-console" "singleton" true) | nindent 4 }}
      {{- with $console.tlsSecretName }}
      volumes: [{name: tls, secret: {secretName: {{ quote . }}}}]
      {{- end }}
      containers:
        - name: console
          image: {{ include "backlot.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /backlot-hub
            - console
            {{- range .Values.watchNamespaces }}
            - --namespace={{ . }}
            {{- end }}
            {{- with $console.prometheusUrl }}
            - {{ printf "--prometheus-url=%s" . | quote }}
            {{- end }}
            {{- if $console.tlsSecretName }}
            - --tls-directory=/tls
          volumeMounts: [{name: tls, mountPath: /tls, readOnly: true}]
            {{- end }}
          env:
            - {name: BACKLOT_LOG, value: {{ .Values.log | quote }}}
            - {name: MALLOC_ARENA_MAX, value: "1"}
          ports:
            - {name: console, containerPort: 8443}
            - {name: http, containerPort: 8080}
          readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 12}
          {{ include "backlot.resources" (dict "Values" $.Values "own" $console.resources) }}
          {{ include "backlot.restricted" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: backlot-console
  namespace: {{ .Release.Namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata (dict "annotations" (default dict $.Values.inheritedMetadata.serviceAnnotations)) $console.service) | nindent 2 }}
spec:
  type: {{ $console.service.type }}
  selector: {app.kubernetes.io/name: backlot-console}
  ports: [{name: https, port: 443, targetPort: console{{ with $console.service.nodePort }}, nodePort: {{ . }}{{ end }}}]
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: backlot-console, namespace: {{ .Release.Namespace }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backlot-console}
  policyTypes: [Ingress]
  ingress: [{ports: [{port: console}]}]
{{- end }}
{{- end }}
