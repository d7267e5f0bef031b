{{- range $name, $spec := .Values.classes }}
---
apiVersion: backlot.dev/v1beta1
kind: DatabaseClass
metadata:
  name: {{ $name }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
