# Rules for Prometheus; what to do is in docs/runbook.md. Every replica of the operator tells all.
# Jobs are named, since an engine can serve metrics of any name.
groups:
  - name: backlot-service
    rules:
      - alert: BacklotNobodyCanWrite
        expr: max by (database) (backlot_database_unavailable{job="backlot-operator", reason!~"Restoring|Loading"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Nobody can write to {{ $labels.database }}: see its condition Available."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotDatabaseNotReady
        expr: max by (database) (backlot_database_unready{job="backlot-operator", reason!~"Stopped|WaitingForApproval|Restoring|Loading"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.database }} has not been ready for an hour: see its condition Ready."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      # It is renewed with a third of its time left: with a duration below 22d this fires for nothing.
      - alert: BacklotCertificateEnds
        expr: max by (database) (backlot_database_certificate_expiration_timestamp_seconds{job="backlot-operator"}) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.database }} ends within a week, and is not renewed."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotOperatorAway
        expr: absent(backlot_leader_epoch{job="backlot-operator"} > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No operator of Backlot leads, or none is scraped. Databases serve, but nothing is healed or backed up."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
  # These need the value metrics.enabled.
  - name: backlot-members
    rules:
      - alert: BacklotVolumeFillsUp
        expr: >-
          (predict_linear(backlot_volume_used_bytes{job="backlot-members"}[1h], 4 * 3600) > backlot_volume_size_bytes
          and backlot_volume_used_bytes > 0.5 * backlot_volume_size_bytes)
          or backlot_volume_used_bytes{job="backlot-members"} > 0.95 * backlot_volume_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} of {{ $labels.member }} in {{ $labels.database }} is full, or will be within four hours."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      # Positions have a unit of each engine's own; time is the same for all. Some engines begin a term at a multiple of 2^32,
      # of which followers hear only with the next write.
      - alert: BacklotMemberBehind
        expr: >-
          backlot_engine_position{job="backlot-members"} < on (database, component) group_left
          max by (database, component) (
            backlot_engine_position{job="backlot-members"} offset 5m
            and backlot_engine_writable offset 5m == 1
            and backlot_engine_position offset 5m % 2^32 != 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} in {{ $labels.database }} lacks what was written five minutes ago."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotMemberRestartsOften
        expr: >-
          changes(backlot_engine_start_time_seconds{job="backlot-members"}[30m]) > 3
          or increase(backlot_engine_crashes_total{job="backlot-members"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The engine of {{ $labels.member }} in {{ $labels.database }} starts again and again."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotMemberNotScraped
        expr: max by (database, member, job) (up{job=~"backlot-(members|engines)"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} in {{ $labels.database }} gives the job {{ $labels.job }} no metrics."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
  - name: backlot-backups
    rules:
      - alert: BacklotDatabaseNotProtected
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason!="VerificationFailed"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.database }} is not protected: see its condition Protected."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotBackupFailedItsTrial
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason="VerificationFailed"})
        labels: {severity: critical}
        annotations:
          summary: "A backup of {{ $labels.database }} could not be restored."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotLogArchiveLagging
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason="LogArchiveLagging"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.database }} does not reach its store, and fills volumes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
  - name: backlot-hub
    rules:
      - alert: BacklotSiteUnreachable
        expr: max by (site) (backlot_hub_site_connected{job="backlot-hub"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The hub does not reach the site {{ $labels.site }}."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotRolloutHalted
        expr: max by (rollout) (backlot_hub_rollout_halted{job="backlot-hub"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "The DatabaseRollout {{ $labels.rollout }} needs a person."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotLinkNotReady
        expr: max by (link) (backlot_hub_link_ready{job="backlot-hub"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The link {{ $labels.link }} is not ready."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotLinkLags
        expr: max by (link) (backlot_hub_link_lag_seconds{job="backlot-hub"}) > 60
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The mirror of the link {{ $labels.link }} is over a minute behind."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotSplitBrainRisk
        expr: max by (link) (backlot_hub_link_split_brain_risk{job="backlot-hub"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Both Databases of the link {{ $labels.link }} may take writes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
