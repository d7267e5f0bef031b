# The source of metrics.md. `make docs` checks the names against each component's source file.
# The default type is counter for names that end in _total, and gauge for all others.

- title: Operator metrics
  source: crates/operator/src/runtime/metrics.rs
  prefix: backlot_
  description: |
    The job `backlot-operator` scrapes `/metrics` on port 8080 over HTTP. Every replica reports all
    Databases, so aggregate with `max`. The `database` label has the form `namespace/name`.
  metrics:
    backlot_databases:
      labels: [class, ready, reason]
      description: Number of Databases, by class and by status and reason of the Ready condition.
    backlot_databases_protected:
      labels: [reason]
      description: Number of Databases, by reason of the Protected condition. `BackedUp` is healthy.
    backlot_database_unready:
      labels: [database, reason]
      description: 1 for each Database whose Ready condition is not true.
    backlot_database_unavailable:
      labels: [database, reason]
      description: 1 for each Database that cannot accept writes (Available is false).
    backlot_database_unprotected:
      labels: [database, reason]
      description: 1 for each Database whose configured backups do not work (Protected is false).
    backlot_database_backup_timestamp_seconds:
      labels: [database, field]
      description: Unix time of `lastBackupTime`, `lastVerificationTime`, `earliestRestoreTime` and
        `latestRestoreTime` in `status.backup`.
    backlot_database_certificate_expiration_timestamp_seconds:
      labels: [database, mode]
      description: Unix time at which the server certificate expires. `mode` is the TLS mode.
    backlot_reconciles_total:
      labels: [kind, outcome]
      description: Number of reconciles, by controller and outcome (`ok` or `error`).
    backlot_database_reconcile_seconds:
      type: histogram
      description: Duration of Database reconciles.
    backlot_api_requests_total:
      labels: [method, watch]
      description: Number of requests to the Kubernetes API.
    backlot_leader_epoch:
      description: Leadership epoch of this operator replica, or 0 if it is not the leader.
    backlot_members_watched:
      description: Number of members whose agents this replica watches.

- title: Agent metrics
  source: crates/agent/src/runtime/api/metrics.rs
  prefix: backlot_
  description: |
    The job `backlot-members` scrapes `/metrics` on port 7444 of each member over HTTPS, with the
    client certificate in the Secret `backlot-monitor`. The PodMonitor adds the labels `database`,
    `member`, `engine` and `component`. The job `backlot-engines` scrapes the engine's own metrics
    from `/metrics/engine` on the same port. Their names depend on the engine.
  metrics:
    backlot_engine_up:
      description: 1 if the engine is running.
    backlot_engine_ready:
      description: 1 if the engine is ready to serve in its role.
    backlot_engine_writable:
      description: 1 if the engine accepts writes.
    backlot_engine_position:
      description: Replication position, in an engine-specific unit. Compare members to measure
        replication lag. Absent if the engine reports no position.
    backlot_engine_start_time_seconds:
      description: Unix time at which the running engine started.
    backlot_engine_starts_total:
      description: Number of times the database engine was started.
    backlot_engine_crashes_total:
      description: Number of times the database engine exited unexpectedly.
    backlot_volume_used_bytes:
      labels: [volume]
      description: Disk space used on the volume's file system.
    backlot_volume_size_bytes:
      labels: [volume]
      description: Capacity of the volume that the engine can use.
    backlot_member_cpu_seconds_total:
      description: CPU time that the member's container has used.
    backlot_member_memory_working_set_bytes:
      description: Memory that the member's container uses, without reclaimable page cache.
    backlot_member_blocked:
      description: 1 if the member is blocked. The Database's status shows the reason.
    backlot_verb_calls_total:
      description: Number of calls to the image's verbs (lifecycle hooks).
    backlot_verb_failures_total:
      description: Number of failed verb calls.
    backlot_operations_running:
      description: Number of operations that the agent is running.
    backlot_view_generation:
      description: Generation of the cluster view that the agent last accepted from the operator.
    backlot_agent_supervisor_resident_bytes:
      description: Resident memory of the agent's supervisor process.
    backlot_agent_runtime_resident_bytes:
      description: Resident memory of the agent's runtime process.

- title: Hub metrics
  source: crates/hub/src/metrics.rs
  prefix: backlot_hub_
  description: |
    The job `backlot-hub` scrapes `/metrics` on port 8080 over HTTP.
  metrics:
    backlot_hub_site_connected:
      labels: [site]
      description: 1 if the hub is connected to the site.
    backlot_hub_site_requests_total:
      labels: [site, method]
      description: Number of requests to the site's Kubernetes API.
    backlot_hub_databases:
      labels: [site, health]
      description: Number of Databases, by site and health.
    backlot_hub_rollout_halted:
      labels: [rollout]
      description: 1 if the DatabaseRollout is halted and needs manual intervention.
    backlot_hub_link_ready:
      labels: [link]
      description: 1 if the DatabaseLink is ready.
    backlot_hub_link_lag_seconds:
      labels: [link]
      description: Replication lag of the DatabaseLink. Absent if the lag in seconds is unknown.
    backlot_hub_link_split_brain_risk:
      labels: [link]
      description: 1 if both Databases of the link may be accepting writes (split brain).
