# A Consul server cluster.
# Applications connect with the Secret discovery-binding. See docs/engines/consul.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: discovery
spec:
  className: consul
  members: 3 # 1, 3, 5 or 7
  resources: {limits: {memory: 256Mi}} # The minimum is 160Mi.
  storage: {size: 1Gi}
  config: # Settings of Consul's configuration file, with dots between nested names.
    limits.kv_max_value_size: 1048576
