{{- range $name, $spec := .Values.classes }}
---
apiVersion: backlot.dev/v1beta1
kind: DatabaseClass
metadata:
  name: {{ $name }}
{{- $presets := hasKey $spec "presets" | ternary $spec.presets $.Values.defaultPresets }}
spec: {{- toYaml (empty $presets | ternary (omit $spec "presets") (set (deepCopy $spec) "presets" $presets)) | nindent 2 }}
{{- end }}
