{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: backlot-operator
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backlot-operator}
  # Ingress only. Kubelet probes come from the pod's node, which is always allowed.
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
      from:
        # Standby replicas check the leader's liveness.
        - podSelector:
            matchLabels: {app.kubernetes.io/name: backlot-operator}
        {{- with .Values.networkPolicy.metricsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
# Lets the operator read image manifests in a namespace that denies ingress by default. Egress is
# denied, because an image can arrange to run its own code in this pod.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: backlot-inspection
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backlot-inspection}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 7443}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: backlot-operator}
---
# A masking image reads unmasked data. It may reach only database members and DNS.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: backlot-mask
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: backlot-mover, app.kubernetes.io/component: mask}
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - namespaceSelector: {}
          podSelector:
            matchExpressions: [{key: backlot.dev/cluster-uid, operator: Exists}]
    # Any address, because a node-local DNS cache is not a pod. OpenShift's DNS uses port 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
{{- end }}
