# Rules for Prometheus; what to do is in docs/runbook.md. Every replica of the operator tells all.
groups:
  - name: backlot-service
    rules:
      - alert: BacklotNobodyCanWrite
        expr: max by (database) (backlot_database_unavailable{reason!~"Restoring|Loading"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Nobody can write to {{ $labels.database }}: see its condition Available."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      # It is renewed with a third of its time left: with a duration below 22d this fires for nothing.
      - alert: BacklotCertificateEnds
        expr: max by (database) (backlot_database_certificate_expiration_timestamp_seconds) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.database }} ends within a week, and is not renewed."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotOperatorAway
        expr: absent(backlot_leader_epoch > 0)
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
          predict_linear(backlot_volume_used_bytes[1h], 4 * 3600) > backlot_volume_size_bytes
          and backlot_volume_used_bytes > backlot_volume_size_bytes / 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} of {{ $labels.member }} in {{ $labels.database }} is full within four hours."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      # Positions have a unit of each engine's own; time is the same for all.
      - alert: BacklotMemberBehind
        expr: >-
          backlot_engine_position < on (database, component, history) group_left
          max by (database, component, history) (backlot_engine_position offset 5m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} in {{ $labels.database }} lacks what others had five minutes ago."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotMemberRestartsOften
        expr: >-
          changes(backlot_engine_start_time_seconds[30m]) > 3
          or increase(backlot_engine_crashes_total[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The engine of {{ $labels.member }} in {{ $labels.database }} starts again and again."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotMemberNotReady
        expr: max by (database, member) (backlot_engine_ready or up{job="backlot-members"} == 0) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} in {{ $labels.database }} does not serve, or cannot be scraped."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
  - name: backlot-backups
    rules:
      - alert: BacklotDatabaseNotProtected
        expr: max by (database) (backlot_database_unprotected{reason!="VerificationFailed"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.database }} is not protected: see its condition Protected."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotBackupFailedItsTrial
        expr: max by (database) (backlot_database_unprotected{reason="VerificationFailed"})
        labels: {severity: critical}
        annotations:
          summary: "A backup of {{ $labels.database }} could not be restored."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
      - alert: BacklotLogBehind
        expr: max by (database) (backlot_database_unprotected{reason="LogBehind"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.database }} does not reach its store, and fills volumes."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#alerts
