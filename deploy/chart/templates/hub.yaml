{{- if .Values.hub.enabled }}
{{- $hub := .Values.hub }}
{{- if eq $hub.namespace .Release.Namespace }}
{{- fail "hub.namespace must differ from the operator's namespace. The hub can read all Secrets in its namespace, and must not have access to backup keys" }}
{{- end }}
{{- if and $hub.localSite (eq .Values.site.access "None") }}
{{- fail "hub.localSite needs site.access View or Edit" }}
{{- end }}
{{- /* An APIService without a running server blocks the deletion of every namespace. Without a cluster, lookup finds neither Secret. */}}
{{- range .Values.imagePullSecrets }}
{{- if and (not (lookup "apps/v1" "Deployment" $hub.namespace "backlot-hub")) (lookup "v1" "Secret" $.Release.Namespace .name) (not (lookup "v1" "Secret" $hub.namespace .name)) }}
{{- fail (printf "imagePullSecrets: Secret %s is missing in the hub's namespace %s, so the hub could not start. Create it there first. If you create the namespace for that, set hub.createNamespace=false (docs/how-to/fleet/install-hub.md)" .name $hub.namespace) }}
{{- end }}
{{- end }}
{{- if $hub.createNamespace }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $hub.namespace }}
  labels: {pod-security.kubernetes.io/enforce: restricted}
  # Contains the site registrations and a year of usage records.
  annotations: {helm.sh/resource-policy: keep}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: backlot-hub
  namespace: {{ $hub.namespace }}
  annotations: {{ toJson $hub.serviceAccountAnnotations }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: backlot-hub, namespace: {{ $hub.namespace }}}
data:
  providers.json: {{ dict "providers" $hub.clusterProfiles.providers | toJson | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backlot-hub
  namespace: {{ $hub.namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata (dict "labels" (dict "app.kubernetes.io/name" "backlot-hub"))) | nindent 2 }}
spec:
  # One replica leads, and the others forward connections to it (docs/adr/0082).
  replicas: {{ $hub.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-hub}
  template:
    {{- include "backlot.pod" (dict "Values" .Values "name" "backlot-hub" "serviceAccount" "backlot-hub" "metrics" true "singleton" (eq (int $hub.replicas) 1)) | nindent 4 }}
      {{- include "backlot.spread" "backlot-hub" | nindent 6 }}
      volumes:
        - {name: plugins, emptyDir: {}}
        - {name: settings, configMap: {name: backlot-hub}}
      initContainers:
        {{- range $index, $plugin := $hub.plugins }}
        - name: plugin-{{ $index }}
          image: {{ $plugin.image }}
          command: {{ toJson $plugin.command }}
          volumeMounts: [{name: plugins, mountPath: /plugins}]
          {{ include "backlot.resources" (dict "Values" $.Values "own" $hub.resources) }}
          {{ include "backlot.restricted" $ }}
        {{- end }}
      containers:
        - name: hub
          image: {{ include "backlot.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /backlot-hub
            - serve
            {{- with $hub.localSite }}
            - --local-site={{ . }}
            {{- end }}
            {{- with $hub.clusterProfiles.namespace }}
            - --clusterprofile-namespace={{ . }}
            - --clusterprofile-provider-file=/settings/providers.json
            {{- end }}
            {{- range $hub.operatorNamespaces | default (list .Release.Namespace) }}
            - --operator-namespace={{ . }}
            {{- end }}
            {{- if $hub.console.enabled }}
            - --console
            {{- end }}
            {{- with $hub.prometheus.url }}
            - {{ printf "--prometheus-url=%s" . | quote }}
            - --prometheus-site-label={{ $hub.prometheus.siteLabel }}
            {{- end }}
          env:
            - {name: BACKLOT_LOG, value: {{ .Values.log | quote }}}
            - {name: MALLOC_ARENA_MAX, value: "1"}
            - {name: BACKLOT_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: BACKLOT_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: api, containerPort: 6443}
            - {name: dial-in, containerPort: 7443}
            - {name: console, containerPort: 8443}
            - {name: http, containerPort: 8080}
          volumeMounts:
            - {name: plugins, mountPath: /plugins, readOnly: true}
            - {name: settings, mountPath: /settings}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 12}
          {{ include "backlot.resources" (dict "Values" $.Values "own" $hub.resources) }}
          {{ include "backlot.restricted" . }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: backlot-hub, namespace: {{ $hub.namespace }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: backlot-hub}
{{- range $port, $service := dict "api" (dict "enabled" true "type" "ClusterIP") "dial-in" $hub.dialIn "console" $hub.console }}
{{- if $service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: backlot-{{ eq $port "api" | ternary "hub" $port }}
  namespace: {{ $hub.namespace }}
  {{- include "backlot.metadata" (list $.Values.inheritedMetadata (dict "annotations" (default dict $.Values.inheritedMetadata.serviceAnnotations)) $service) | nindent 2 }}
spec:
  type: {{ $service.type }}
  selector: {app.kubernetes.io/name: backlot-hub}
  # At startup, the hub waits for its sites.
  publishNotReadyAddresses: {{ eq $port "dial-in" }}
  ports: [{name: https, port: 443, targetPort: {{ $port }}{{ with $service.nodePort }}, nodePort: {{ . }}{{ end }}}]
{{- end }}
{{- end }}
---
# The hub writes caBundle.
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.fleet.backlot.dev}
spec:
  group: fleet.backlot.dev
  version: v1beta1
  groupPriorityMinimum: 1000
  versionPriority: 10
  service: {name: backlot-hub, namespace: {{ $hub.namespace }}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: backlot-hub, namespace: {{ $hub.namespace }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backlot-hub}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: api}{{ if $hub.console.enabled }}, {port: console}{{ end }}{{ if $hub.dialIn.enabled }}, {port: dial-in}{{ end }}]
    # Standby replicas check the leader's liveness.
    - {ports: [{port: http}], from: [{podSelector: {matchLabels: {app.kubernetes.io/name: backlot-hub}}}]}
    {{- with .Values.networkPolicy.metricsFrom }}
    - {ports: [{port: http}], from: {{ toJson . }}}
    {{- end }}
{{- end }}
{{- end }}
