# Prometheus alerting rules. The runbooks are in docs/troubleshooting/alerts.md.
# Every operator replica exports the same database series, so the rules aggregate with max.
# The rules filter by job, because an engine can export metrics with any name.
groups:
  - name: backlot-service
    rules:
      - alert: BacklotDatabaseUnavailable
        expr: max by (database) (backlot_database_unavailable{job="backlot-operator", reason!~"Restoring|Loading"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Database {{ $labels.database }} cannot accept writes. Check its Available condition."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotdatabaseunavailable
      - alert: BacklotDatabaseNotReady
        expr: max by (database) (backlot_database_unready{job="backlot-operator", reason!~"Stopped|WaitingForApproval|Restoring|Loading"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} has not been ready for an hour. Check its Ready condition."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotdatabasenotready
      # Renewal starts with a third of the lifetime left, so a duration below 22d causes false alerts.
      - alert: BacklotCertificateExpiring
        expr: max by (database) (backlot_database_certificate_expiration_timestamp_seconds{job="backlot-operator"}) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate of database {{ $labels.database }} expires within 7 days and has not been renewed."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotcertificateexpiring
      - alert: BacklotOperatorDown
        expr: absent(backlot_leader_epoch{job="backlot-operator"} > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The Backlot operator is down or cannot be scraped. Without it, databases keep serving but are not repaired or backed up."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotoperatordown
  # These rules require the Helm value metrics.enabled.
  - name: backlot-members
    rules:
      - alert: BacklotVolumeFillingUp
        expr: >-
          (predict_linear(backlot_volume_used_bytes{job="backlot-members"}[1h], 4 * 3600) > backlot_volume_size_bytes
          and backlot_volume_used_bytes > 0.5 * backlot_volume_size_bytes)
          or backlot_volume_used_bytes{job="backlot-members"} > 0.95 * backlot_volume_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} of member {{ $labels.member }} in database {{ $labels.database }} is nearly full or predicted to fill within 4 hours."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotvolumefillingup
      # Position units differ by engine, so compare with the leader's position 5 minutes ago. Ignore multiples
      # of 2^32: some engines start a term there, and followers only advance with the next write.
      - alert: BacklotMemberReplicationLagHigh
        expr: >-
          backlot_engine_position{job="backlot-members"} < on (database, component) group_left
          max by (database, component) (
            backlot_engine_position{job="backlot-members"} offset 5m
            and backlot_engine_writable offset 5m == 1
            and backlot_engine_position offset 5m % 2^32 != 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} of database {{ $labels.database }} is more than 5 minutes behind the leader."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotmemberreplicationlaghigh
      - alert: BacklotMemberCrashLooping
        expr: >-
          changes(backlot_engine_start_time_seconds{job="backlot-members"}[30m]) > 3
          or increase(backlot_engine_crashes_total{job="backlot-members"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The engine of member {{ $labels.member }} in database {{ $labels.database }} restarted more than 3 times in 30 minutes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotmembercrashlooping
      - alert: BacklotMemberScrapeFailing
        expr: max by (database, member, job) (up{job=~"backlot-(members|engines)"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.job }} cannot scrape member {{ $labels.member }} of database {{ $labels.database }}."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotmemberscrapefailing
  - name: backlot-backups
    rules:
      - alert: BacklotDatabaseNotProtected
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason!="VerificationFailed"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} is not fully protected by backups. Check its Protected condition."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotdatabasenotprotected
      - alert: BacklotBackupVerificationFailed
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason="VerificationFailed"})
        labels: {severity: critical}
        annotations:
          summary: "A backup of database {{ $labels.database }} failed restore verification."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotbackupverificationfailed
      - alert: BacklotLogArchiveLagging
        expr: max by (database) (backlot_database_unprotected{job="backlot-operator", reason="LogArchiveLagging"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Log archiving for database {{ $labels.database }} is lagging. Unarchived segments are accumulating on its volumes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotlogarchivelagging
  - name: backlot-hub
    rules:
      - alert: BacklotSiteUnreachable
        expr: max by (site) (backlot_hub_site_connected{job="backlot-hub"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The hub cannot reach site {{ $labels.site }}."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotsiteunreachable
      - alert: BacklotRolloutHalted
        expr: max by (rollout) (backlot_hub_rollout_halted{job="backlot-hub"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "DatabaseRollout {{ $labels.rollout }} is halted and requires intervention."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotrollouthalted
      - alert: BacklotLinkNotReady
        expr: max by (link) (backlot_hub_link_ready{job="backlot-hub"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "DatabaseLink {{ $labels.link }} has not been ready for 15 minutes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotlinknotready
      - alert: BacklotLinkReplicationLagHigh
        expr: max by (link) (backlot_hub_link_lag_seconds{job="backlot-hub"}) > 60
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The replication lag of DatabaseLink {{ $labels.link }} exceeds 60 seconds."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotlinkreplicationlaghigh
      - alert: BacklotSplitBrainRisk
        expr: max by (link) (backlot_hub_link_split_brain_risk{job="backlot-hub"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Both databases of DatabaseLink {{ $labels.link }} may be accepting writes (split brain)."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/troubleshooting/alerts.md#backlotsplitbrainrisk
