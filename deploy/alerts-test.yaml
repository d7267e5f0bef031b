# promtool test rules deploy/alerts-test.yaml: each alert is silent at first, then fires for who is ill and for nobody else.
rule_files: [chart/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unavailable{database="a/ill", reason="NoLeader"}', values: 1x10}
      - {series: 'backlot_database_unavailable{database="a/new", reason="Restoring"}', values: 1x10}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 3m
        expr: count by (alertname, database) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotNobodyCanWrite", database="a/ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_database_certificate_expiration_timestamp_seconds{database="a/ill"}', values: 600000x90}
      - {series: 'backlot_database_certificate_expiration_timestamp_seconds{database="a/well"}', values: 700000x90}
    promql_expr_test:
      - {eval_time: 50m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 70m
        expr: count by (alertname, database) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotCertificateEnds", database="a/ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_volume_used_bytes{member="ill"}', values: 500+2x60}
      - {series: 'backlot_volume_size_bytes{member="ill"}', values: 1000x60}
      - {series: 'backlot_volume_used_bytes{member="slow"}', values: 500+1x60}
      - {series: 'backlot_volume_size_bytes{member="slow"}', values: 1000x60}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 30m
        expr: count by (alertname, member) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotVolumeFillsUp", member="ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_engine_position{database="a/b", history="1", member="leader"}', values: 100+10x30}
      - {series: 'backlot_engine_position{database="a/b", history="1", member="near"}', values: 80+10x30}
      - {series: 'backlot_engine_position{database="a/b", history="1", member="ill"}', values: 100x30}
      - {series: 'backlot_engine_position{database="a/b", history="2", member="other"}', values: 1x30}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 12m
        expr: count by (alertname, member) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotMemberBehind", member="ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_engine_start_time_seconds{member="ill"}', values: 1+1x10}
      - {series: 'backlot_engine_start_time_seconds{member="rolled"}', values: 1 1 2x8}
    promql_expr_test:
      - {eval_time: 2m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 5m
        expr: count by (alertname, member) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotMemberRestartsOften", member="ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'up{job="backlot-members", member="ill"}', values: 0x20}
      - {series: 'up{job="backlot-members", member="well"}', values: 1x20}
      - {series: 'backlot_engine_ready{member="well"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 16m
        expr: count by (alertname, member) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotMemberNotReady", member="ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{database="a/ill", reason="BackupOverdue"}', values: 1x70}
    promql_expr_test:
      - {eval_time: 50m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 61m
        expr: count by (alertname, database) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotDatabaseNotProtected", database="a/ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{database="a/ill", reason="VerificationFailed"}', values: _ _ 1x5}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 3m
        expr: count by (alertname, database) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotBackupFailedItsTrial", database="a/ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{database="a/ill", reason="LogBehind"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})', exp_samples: []}
      - eval_time: 11m
        expr: count by (alertname, database) (ALERTS{alertstate="firing", alertname!="BacklotOperatorAway"})
        exp_samples: [{labels: '{alertname="BacklotLogBehind", database="a/ill"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: backlot_leader_epoch, values: 3x15 0x20}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: []}
      - {eval_time: 30m, expr: 'count(ALERTS{alertstate="firing", alertname="BacklotOperatorAway"})', exp_samples: [{value: 1}]}
