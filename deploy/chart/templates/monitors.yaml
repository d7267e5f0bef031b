{{- if and .Values.metrics.enabled .Values.metrics.podMonitors }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: backlot-members
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson .Values.metrics.labels }}
spec:
  namespaceSelector: {{ toJson (ternary (dict "any" true) (dict "matchNames" .Values.watchNamespaces) (empty .Values.watchNamespaces)) }}
  selector:
    matchLabels: {app.kubernetes.io/managed-by: backlot}
  # Prevents a database with many tables or queues from overloading a shared Prometheus.
  sampleLimit: 50000
  podMetricsEndpoints:
    {{- range $job, $path := dict "backlot-members" "/metrics" "backlot-engines" "/metrics/engine" }}
    - port: agent-metrics
      path: {{ $path }}
      scheme: https
      followRedirects: false
      tlsConfig:
        # Each Database has its own CA (ADR 22).
        insecureSkipVerify: true
        cert: {secret: {name: backlot-monitor, key: tls.crt}}
        keySecret: {name: backlot-monitor, key: tls.key}
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}}
        - {targetLabel: database, sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_backlot_dev_database], separator: /}
        - {targetLabel: member, sourceLabels: [__meta_kubernetes_pod_name]}
        # The address is not used, because it changes when the pod is replaced.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        - {targetLabel: engine, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]}
        - {targetLabel: component, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]}
    {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson .Values.metrics.labels }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-operator}
  podMetricsEndpoints:
    - port: http
      relabelings:
        - {targetLabel: job, replacement: backlot-operator}
{{- if .Values.hub.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: backlot-hub
  namespace: {{ .Values.hub.namespace }}
  labels: {{ toJson .Values.metrics.labels }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-hub}
  podMetricsEndpoints: [{port: http, relabelings: [{targetLabel: job, replacement: backlot-hub}]}]
{{- end }}
{{- end }}
