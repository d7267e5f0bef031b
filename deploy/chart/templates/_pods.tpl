{{- /* The image shared by the operator, agent, mover and hub. */ -}}
{{- define "backlot.image" -}}
{{ .Values.image.repository }}{{ with .Values.image.digest }}@{{ . }}{{ else }}:{{ default .Chart.AppVersion .Values.image.tag }}{{ end }}
{{- end -}}

{{- /* The settings that the operator and the CLI apply to the objects they create, as JSON. */ -}}
{{- define "backlot.platform" -}}
{{- $names := list }}
{{- range .Values.imagePullSecrets }}{{ $names = append $names .name }}{{ end }}
{{- $allow := pick .Values.allow "metadataKeys" "priorityClasses" "importSources" }}
{{- dict "podDefaults" .Values.podDefaults "inheritedMetadata" .Values.inheritedMetadata "allow" $allow "imagePullSecrets" $names | toJson }}
{{- end -}}

{{- /* Merges a list of {labels, annotations}. Later entries take precedence. */ -}}
{{- define "backlot.metadata" -}}
{{- $merged := dict "labels" dict "annotations" dict }}
{{- range compact . }}{{ $merged = pick . "labels" "annotations" | deepCopy | mergeOverwrite $merged }}{{ end }}
{{- toYaml $merged }}
{{- end -}}

{{- /*
The metadata and the beginning of the spec of every pod in the chart, with podDefaults applied.
Arguments: Values, name, serviceAccount, metrics (serves them on port 8080), singleton (has no second replica).
*/ -}}
{{- define "backlot.pod" -}}
{{- $defaults := .Values.podDefaults }}
{{- $own := dict "labels" (dict "app.kubernetes.io/name" .name) }}
{{- /* Istio's ambient mode delivers traffic to a port that the NetworkPolicies do not open. */}}
{{- $outsideMesh := dict "labels" (dict "istio.io/dataplane-mode" "none") }}
{{- if .metrics }}
{{- $own = set $own "annotations" (dict "prometheus.io/scrape" "true" "prometheus.io/port" "8080") }}
{{- end -}}
metadata:
  {{- include "backlot.metadata" (list $outsideMesh .Values.inheritedMetadata $defaults $own) | nindent 2 }}
spec:
  serviceAccountName: {{ .serviceAccount }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: 10
  securityContext:
    runAsNonRoot: true
    {{- if not $defaults.omitUserIds }}
    runAsUser: 65532
    {{- end }}
    seccompProfile: {type: RuntimeDefault}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  {{- with .Values.nodeSelector | default $defaults.nodeSelector }}
  nodeSelector: {{ toJson . }}
  {{- end }}
  {{- with $defaults.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- $tolerations := concat (default list .Values.tolerations) (default list $defaults.tolerations) }}
  {{- if .singleton }}
  {{- /* Leave a failed node after 30 seconds instead of five minutes. */}}
  {{- range list "node.kubernetes.io/unreachable" "node.kubernetes.io/not-ready" }}
  {{- $tolerations = append $tolerations (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) }}
  {{- end }}
  {{- end }}
  {{- with $tolerations }}
  tolerations: {{ uniq . | toJson }}
  {{- end }}
{{- end -}}

{{- /* Prefers a different node for each replica of the named Deployment. */ -}}
{{- define "backlot.spread" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ . }}}
{{- end -}}

{{- /* A container's resources: its `own` values, completed by podDefaults. */ -}}
{{- define "backlot.resources" -}}
resources: {{ mergeOverwrite (default dict .Values.podDefaults.resources | deepCopy) (default dict .own) | toJson }}
{{- end -}}

{{- define "backlot.restricted" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end -}}
