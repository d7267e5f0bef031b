# Image with the operator and the agent.
image:
  repository: localhost/backlot/operator
  tag: ""            # the chart's appVersion when empty
  digest: ""         # sha256:…; wins over the tag
  pullPolicy: IfNotPresent
# Pull Secrets for every pod, as [{name: regcred}]. Create them in the operator's namespace, the hub's
# namespace and every namespace with a Database; Backlot does not copy them.
imagePullSecrets: []
# Defaults for every pod of Backlot (docs/platform.md). Changing them restarts no running database.
podDefaults:
  labels: {}
  annotations: {}
  # Used by pods that have no node selector of their own.
  nodeSelector: {}
  # Added to each pod's own tolerations.
  tolerations: []
  priorityClassName: ""
  # Replaces the ServiceAccount `default`. Create it first, in the operator's namespace and in every
  # namespace with a Database.
  serviceAccountName: ""
  # Requests and limits of inspection, backup, masking and shell pods. Other pods use them only where they
  # have no value of their own, and database members never take the CPU limit.
  resources: {}
  # Leaves runAsUser, runAsGroup and fsGroup unset for the platform to assign, as OpenShift requires.
  omitUserIds: false
# Labels and annotations for the objects that the operator creates, and for the chart's Deployments, pods and
# Services. A Database overrides them in spec.inheritedMetadata.
inheritedMetadata:
  labels: {}
  annotations: {}
  volumeClaimAnnotations: {}
  serviceAnnotations: {}
# Exceptions to Backlot's built-in restrictions.
allow:
  # Restricted label and annotation keys that Databases may set. A trailing * matches any suffix.
  metadataKeys: []
  # system-* PriorityClasses that Databases may use.
  priorityClasses: []
  # Changing podDefaults.omitUserIds while Databases exist. Some engines do not start with another user ID.
  userIdChange: false
  # The remaining values relax the admission policy for webhooks that modify the operator's pods.
  # Volume types and projected volume sources, such as configMap, downwardAPI or csi.
  volumeTypes: []
  # Audiences of projected ServiceAccount tokens, such as istio-ca.
  tokenAudiences: []
  # Linux capabilities, such as NET_ADMIN.
  capabilities: []
  # Containers that do not set allowPrivilegeEscalation: false.
  privilegeEscalation: false
# Two replicas: one decides, both keep the Services of databases pointing at their leaders.
replicas: 2
# Namespaces whose Databases are looked after; all when empty. They must exist: the operator's rights
# to pods and Secrets are given in each of them, and nowhere else.
watchNamespaces: []
# ClusterRoles for people: backlot-view and backlot-edit, which become part of Kubernetes' own roles
# view, edit and admin; and everybody who can log in may read the database classes. One installation
# in a cluster creates them: set this to false in any further one.
userRoles: true
# A ValidatingAdmissionPolicy holds the operator's own account to what it needs: it changes only
# objects that Backlot made, and makes no pod that could take over a node or use another account.
# If it rejects something that a webhook injects, add an exception under `allow`.
admissionPolicy: true
# Whether databases may run on the nodes of Kubernetes itself: otherwise a Database that tolerates their
# taint is refused, since who may create one need not be trusted with them.
controlPlaneNodes: false
# A node that was deleted, or tainted node.kubernetes.io/out-of-service, is gone for good; one that is
# silent is not. So many seconds later a member whose volume lies on that node's own disk is replaced by
# one elsewhere, if all others are well and each has all data, not only a part of it.
replaceAfterSeconds: 300
# A DaemonSet that aborts client connections to a former leader (docs/failover.md#connection-reaper).
# Recommended: without it, clients that set no timeouts hang after a node loss. It runs as root with NET_ADMIN
# and SYS_ADMIN. It serves all namespaces, so enable it in only one installation per cluster.
connectionReaper:
  enabled: false
  # An existing namespace with the Pod Security level `privileged` and the imagePullSecrets.
  namespace: kube-system
  # Where the container runtime mounts the pods' network namespaces. The default fits containerd and CRI-O.
  netnsDirectory: /var/run/netns
  # Must match every node that runs clients.
  nodeSelector: {kubernetes.io/os: linux}
  # Additional environment variables, such as KUBERNETES_SERVICE_HOST.
  env: []
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 128Mi}
networkPolicy:
  # Only the other replica and `metricsFrom` reach the operator's port 8080. What the operator itself
  # connects to is not limited: the API server, and the agents of members on port 7443.
  enabled: true
  # Who reads /metrics, as `from` of a NetworkPolicy, for example:
  #   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  metricsFrom: []
# Whether Databases may name an issuer of cert-manager (docs/tls.md). The operator can then ask every issuer for any
# certificate, and so for those of a Database's own names can whoever may write one.
certManager: false
# How Databases may be reached from outside (docs/exposure.md). What is taken away here is closed.
exposure:
  # Their names are NAME.NAMESPACE.DOMAIN; external-dns makes the records. Without a domain nothing is exposed.
  domain: ""
  # Of LoadBalancer, NodePort, PodAddress and TLSRoute.
  types: [LoadBalancer]
  # external-dns before 0.22 reads external-dns.alpha.kubernetes.io/.
  annotationPrefix: external-dns.kubernetes.io/
  # For each Service of type LoadBalancer, such as what makes it an internal one in your cloud.
  annotations: {}
  # For TLSRoute: a Gateway, and the port of its listener that passes TLS through.
  gateway: {namespace: "", name: "", port: 443}
# Members serve their own metrics and their engine's with TLS, to who has the Secret backlot-monitor (docs/monitoring.md).
# Their network policies then close the engines' own ports for metrics.
metrics:
  enabled: false
  # PodMonitors for members and the operator; they need the CRDs of the Prometheus operator.
  podMonitors: true
  # What your Prometheus selects them by.
  labels: {}
# A PrometheusRule with alerts on writes, members, certificates and backups; it needs the CRDs of the Prometheus operator.
alerts:
  enabled: false
  # What your Prometheus selects rules by.
  labels: {}
# The view of all sites, rollouts and the page, in one cluster of the fleet (docs/hub.md).
hub:
  enabled: false
  # Who may write Secrets or pods there has all that the hub may do. It needs the imagePullSecrets, too.
  namespace: backlot-hub
  createNamespace: true
  # Name under which this cluster is a site itself; that needs site.access.
  localSite: ""
  # The Services backlot-page and backlot-dial-in, both HTTPS; each also takes a nodePort.
  page: {enabled: true, type: ClusterIP, annotations: {}}
  dialIn: {enabled: false, type: LoadBalancer, annotations: {}}
  clusterProfiles:
    # Namespace whose ClusterProfiles are sites.
    namespace: ""
    # As in KEP-4322: {name, execConfig: {apiVersion, command, args, env, provideClusterInfo}}.
    providers: []
  # Static programs for exec credentials: {image, command} of containers that copy them to /plugins.
  plugins: []
  # For the plugins' workload identity.
  serviceAccountAnnotations: {}
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 512Mi}
# What a hub may do with the Databases of all namespaces of this cluster.
site:
  # None, View, or Edit for rollouts and the page's forms.
  access: None
  # Names under which the hub logs in here, beside the ServiceAccount backlot-site.
  users: []
  # A Secret with url, site, token, ca.crt and serverName: this cluster dials in to the hub.
  dialSecret: ""
  # Of the pod that connects to the hub.
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 128Mi}
# DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Log filter, e.g. info or backlot_operator=debug.
log: info,kube_client=warn,tower=warn
# Each replica keeps all Databases in memory: 13 MiB, and 0.3 MiB for each Database of three members
# (measured with 1,000), so that the limit fits about 1,500. A CPU limit would only delay routes.
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 512Mi}
# For the operator, hub and site pods only; see also podDefaults.
nodeSelector: {}
tolerations: []
# Database classes to create, by name. Each value is a DatabaseClass spec: `versions` (a list of
# {version, image, deprecated}) and optionally `defaultVersion` and `imagePullSecrets`. New Databases get
# `defaultVersion`, or else the last version that is not deprecated. `make push` fills this in.
classes: {}
