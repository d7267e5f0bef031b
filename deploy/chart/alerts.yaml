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
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#conditions
      # It is renewed with a third of its time left: with a duration below 22d this fires for nothing.
      - alert: BacklotCertificateEnds
        expr: max by (database) (backlot_database_certificate_expiration_timestamp_seconds) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.database }} ends within a week, and is not renewed."
          runbook_url: https://github.com/backlot-dev/backlot/blob/main/docs/runbook.md#tls-and-accounts
  - name: backlot-backups
    rules:
      - alert: BacklotDatabaseNotProtected
        expr: max by (database) (backlot_database_unprotected{reason!="VerificationFailed"})
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.database }} is not protected: see its condition Protected."}
      - alert: BacklotBackupFailedItsTrial
        expr: max by (database) (backlot_database_unprotected{reason="VerificationFailed"})
        labels: {severity: critical}
        annotations: {summary: "A backup of {{ $labels.database }} could not be restored."}
      - alert: BacklotLogBehind
        expr: max by (database) (backlot_database_unprotected{reason="LogBehind"})
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "The log of {{ $labels.database }} does not reach its store, and fills volumes."}
