# promtool test rules deploy/alerts-test.yaml
# Each test checks that an alert is inactive at first, and then fires only for the unhealthy target.
rule_files: [chart/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unavailable{job="backlot-operator", database="a/unhealthy", reason="NoWritableLeader"}', values: 1x10}
      - {series: 'backlot_database_unavailable{job="backlot-operator", database="a/new", reason="Restoring"}', values: 1x10}
    promql_expr_test:
      - {eval_time: 1m, expr: &all 'count by (alertname, database, member) (ALERTS{alertstate="firing", alertname!="BacklotOperatorDown"})', exp_samples: []}
      - {eval_time: 3m, expr: *all, exp_samples: [{labels: '{alertname="BacklotDatabaseUnavailable", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unready{job="backlot-operator", database="a/unhealthy", reason="PodNotStarting"}', values: 1x70}
      - {series: 'backlot_database_unready{job="backlot-operator", database="a/stopped", reason="Stopped"}', values: 1x70}
    promql_expr_test:
      - {eval_time: 50m, expr: *all, exp_samples: []}
      - {eval_time: 61m, expr: *all, exp_samples: [{labels: '{alertname="BacklotDatabaseNotReady", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_database_certificate_expiration_timestamp_seconds{job="backlot-operator", database="a/unhealthy"}', values: 600000x90}
      - {series: 'backlot_database_certificate_expiration_timestamp_seconds{job="backlot-operator", database="a/healthy"}', values: 700000x90}
    promql_expr_test:
      - {eval_time: 50m, expr: *all, exp_samples: []}
      - {eval_time: 70m, expr: *all, exp_samples: [{labels: '{alertname="BacklotCertificateExpiring", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_volume_used_bytes{job="backlot-members", member="unhealthy"}', values: 500+2x60}
      - {series: 'backlot_volume_size_bytes{job="backlot-members", member="unhealthy"}', values: 1000x60}
      - {series: 'backlot_volume_used_bytes{job="backlot-members", member="slow"}', values: 500+1x60}
      - {series: 'backlot_volume_size_bytes{job="backlot-members", member="slow"}', values: 1000x60}
    promql_expr_test:
      - {eval_time: 10m, expr: *all, exp_samples: []}
      - {eval_time: 30m, expr: *all, exp_samples: [{labels: '{alertname="BacklotVolumeFillingUp", member="unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_volume_used_bytes{job="backlot-members", member="unhealthy"}', values: 990x60}
      - {series: 'backlot_volume_size_bytes{job="backlot-members", member="unhealthy"}', values: 1000x60}
    promql_expr_test:
      - {eval_time: 10m, expr: *all, exp_samples: []}
      - {eval_time: 30m, expr: *all, exp_samples: [{labels: '{alertname="BacklotVolumeFillingUp", member="unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_engine_position{job="backlot-members", member="leader"}', values: 100+10x30}
      - {series: 'backlot_engine_writable{job="backlot-members", member="leader"}', values: 1x30}
      - {series: 'backlot_engine_position{job="backlot-members", member="near"}', values: 80+10x30}
      - {series: 'backlot_engine_position{job="backlot-members", member="unhealthy"}', values: 100x30}
    promql_expr_test:
      - {eval_time: 14m, expr: *all, exp_samples: []}
      - {eval_time: 17m, expr: *all, exp_samples: [{labels: '{alertname="BacklotMemberReplicationLagHigh", member="unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_engine_start_time_seconds{job="backlot-members", member="unhealthy"}', values: 1+1x10}
      - {series: 'backlot_engine_start_time_seconds{job="backlot-members", member="rolled"}', values: 1 1 2x8}
    promql_expr_test:
      - {eval_time: 2m, expr: *all, exp_samples: []}
      - {eval_time: 5m, expr: *all, exp_samples: [{labels: '{alertname="BacklotMemberCrashLooping", member="unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="backlot-engines", member="unhealthy"}', values: 0x40}
      - {series: 'up{job="backlot-members", member="healthy"}', values: 1x40}
    promql_expr_test:
      - {eval_time: 20m, expr: *all, exp_samples: []}
      - {eval_time: 31m, expr: *all, exp_samples: [{labels: '{alertname="BacklotMemberScrapeFailing", member="unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{job="backlot-operator", database="a/unhealthy", reason="BackupOverdue"}', values: 1x70}
    promql_expr_test:
      - {eval_time: 50m, expr: *all, exp_samples: []}
      - {eval_time: 61m, expr: *all, exp_samples: [{labels: '{alertname="BacklotDatabaseNotProtected", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{job="backlot-operator", database="a/unhealthy", reason="VerificationFailed"}', values: _ _ 1x5}
    promql_expr_test:
      - {eval_time: 1m, expr: *all, exp_samples: []}
      - {eval_time: 3m, expr: *all, exp_samples: [{labels: '{alertname="BacklotBackupVerificationFailed", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_database_unprotected{job="backlot-operator", database="a/unhealthy", reason="LogArchiveLagging"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 5m, expr: *all, exp_samples: []}
      - {eval_time: 11m, expr: *all, exp_samples: [{labels: '{alertname="BacklotLogArchiveLagging", database="a/unhealthy"}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_leader_epoch{job="backlot-operator"}', values: 3x15 0x20}
      - {series: 'backlot_leader_epoch{job="backlot-engines"}', values: 1x40}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: []}
      - {eval_time: 30m, expr: 'count(ALERTS{alertstate="firing", alertname="BacklotOperatorDown"})', exp_samples: [{value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_hub_site_connected{job="backlot-hub", site="west"}', values: 0x20}
      - {series: 'backlot_hub_rollout_halted{job="backlot-hub", rollout="patch"}', values: 0x10 1x10}
    promql_expr_test:
      - {eval_time: 5m, expr: &hub 'count(ALERTS{alertstate="firing", alertname=~"BacklotSiteUnreachable|BacklotRolloutHalted"})', exp_samples: []}
      - {eval_time: 15m, expr: *hub, exp_samples: [{value: 2}]}
  - interval: 1m
    input_series:
      - {series: 'backlot_hub_link_ready{job="backlot-hub", link="geo"}', values: 0x20}
      - {series: 'backlot_hub_link_lag_seconds{job="backlot-hub", link="geo"}', values: 61x20}
      - {series: 'backlot_hub_link_split_brain_risk{job="backlot-hub", link="geo"}', values: 0x10 1x10}
    promql_expr_test:
      - {eval_time: 5m, expr: &links 'count(ALERTS{alertstate="firing", alertname=~"BacklotLinkNotReady|BacklotLinkReplicationLagHigh|BacklotSplitBrainRisk"})', exp_samples: []}
      - {eval_time: 16m, expr: *links, exp_samples: [{value: 3}]}
