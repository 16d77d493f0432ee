# The alerts that test_prometheus.py does not provoke in a cluster. One healthy hour, then one with every fault.
rule_files: [../../../deploy/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: ottla_broker_fenced{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: kafka_controller_kafkacontroller_activecontrollercount{kafka_cluster="a"}
        values: 1+0x60 0+0x60
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{kafka_cluster="a"}
        values: 0+0x90 1+0x30
      - series: ottla_metadata_stale_seconds{kafka_cluster="a"}
        values: 60+0x60 61+0x60
      - series: ottla_controller_possible_loss_elections_total{kafka_cluster="a"}
        values: 0+0x120
      - series: kafka_log_logmanager_offlinelogdirectorycount{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_log_dir_journal_volume_degraded{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_log_dir_free_bytes{kafka_cluster="a"}
        values: 16+0x60 14+0x60
      - series: ottla_log_dir_size_bytes{kafka_cluster="a"}
        values: 100+0x120
      - series: ottla_balancer_blocked_partitions{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_broker_damaged_replicas{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_remote_up{kafka_cluster="a"}
        values: 1+0x60 0+0x60
      - series: ottla_broker_retention_held{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_backup_age_seconds{kafka_cluster="a"}
        values: 600+0x60 601+0x60
      - series: ottla_mirror_problems{kafka_cluster="a", mirror="old"}
        values: 0+0x60 1+0x60
      - series: ottla_mirror_lag_seconds{kafka_cluster="a", mirror="old"}
        values: 300+0x60 301+0x60
      - series: ottla_broker_clock_skew_seconds{kafka_cluster="a"}
        values: -30+0x60 -31+0x60
      - series: ottla_transactions_oldest_open_seconds{kafka_cluster="a"}
        values: 60+0x60 601+0x60
      - series: kafka_log_logcleanermanager_uncleanable_partitions_count{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: ottla_tls_certificate_expiry_timestamp_seconds{kafka_cluster="a"}
        values: 1213500+0x120
      - series: ottla_consumergroup_diagnosis{kafka_cluster="a", consumergroup="g", status="warning", cause="idle-members"}
        values: 1+0x60
      - series: ottla_consumergroup_diagnosis{kafka_cluster="a", consumergroup="g", status="stuck", cause="crash-loop"}
        values: _x61 1+0x60
      - series: process_open_fds{kafka_cluster="a"}
        values: 60+0x60 91+0x60
      - series: process_max_fds{kafka_cluster="a"}
        values: 100+0x120
      - series: ottla_budget_used{resource="group_bytes"}
        values: 60+0x60 61+0x60
      - series: ottla_budget_capacity{resource="group_bytes"}
        values: 100+0x120
      - series: ottla_metrics_dropped_series{kafka_cluster="a"}
        values: 0+0x60 1+0x60
      - series: kafka_network_requestmetrics_totaltime_seconds_bucket{request="Produce", le="1"}
        values: 0+1x60 60+0x60
      - series: kafka_network_requestmetrics_totaltime_seconds_bucket{request="Produce", le="2.5"}
        values: 0+1x120
      - series: kafka_network_requestmetrics_totaltime_seconds_bucket{request="Produce", le="+Inf"}
        values: 0+1x120
    promql_expr_test:
      - {expr: ALERTS, eval_time: 59m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 119m
        exp_samples:
          - {labels: '{alertname="OttlaBrokerFenced"}', value: 1}
          - {labels: '{alertname="OttlaNoActiveController"}', value: 1}
          - {labels: '{alertname="OttlaStaleMetadata"}', value: 1}
          - {labels: '{alertname="OttlaPossibleDataLoss"}', value: 1}
          - {labels: '{alertname="OttlaLogDirectoryOffline"}', value: 1}
          - {labels: '{alertname="OttlaJournalVolumeDegraded"}', value: 1}
          - {labels: '{alertname="OttlaDiskFilling"}', value: 1}
          - {labels: '{alertname="OttlaBalancerBlocked"}', value: 1}
          - {labels: '{alertname="OttlaDamagedReplicas"}', value: 1}
          - {labels: '{alertname="OttlaBucketUnusable"}', value: 1}
          - {labels: '{alertname="OttlaRetentionHeld"}', value: 1}
          - {labels: '{alertname="OttlaBackupStale"}', value: 1}
          - {labels: '{alertname="OttlaMirrorProblem"}', value: 1}
          - {labels: '{alertname="OttlaMirrorLagging"}', value: 1}
          - {labels: '{alertname="OttlaClockSkew"}', value: 1}
          - {labels: '{alertname="OttlaConsumerGroupStuck"}', value: 1}
          - {labels: '{alertname="OttlaSlowProduce"}', value: 1}
          - {labels: '{alertname="OttlaLongTransaction"}', value: 1}
          - {labels: '{alertname="OttlaCompactionFailing"}', value: 1}
          - {labels: '{alertname="OttlaCertificateExpiring"}', value: 1}
          - {labels: '{alertname="OttlaFileDescriptorsLow"}', value: 1}
          - {labels: '{alertname="OttlaStoredStateFilling"}', value: 1}
          - {labels: '{alertname="OttlaMetricsDropped"}', value: 1}
  - interval: 1m
    input_series:
      - series: ottla_controller_maintenance_brokers{kafka_cluster="a"}
        values: 0+0x60 1+0x300
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 310m
        exp_samples:
          - {labels: '{alertname="OttlaLongMaintenance"}', value: 1}
  # A demotion, then a cut link, and then a node that is down, which has its own alert.
  - interval: 1m
    input_series:
      - series: ottla_broker_degraded{kafka_cluster="a", instance="n1", kind="demoted"}
        values: 0+0x9 1+0x9 0+0x19
      - series: ottla_link_round_trip_seconds{kafka_cluster="a", instance="n1", role="controller", peer="2"}
        values: 1+0x19 60+60x19
      - series: up{kafka_cluster="a", instance="n2"}
        values: 1+0x29 0+0x9
    alert_rule_test:
      - {alertname: OttlaNodeImpaired, eval_time: 9m, exp_alerts: []}
      - alertname: OttlaNodeImpaired
        eval_time: 19m
        exp_alerts:
          - exp_labels: {kafka_cluster: a, instance: n1, kind: demoted, severity: warning}
            exp_annotations: {summary: "n1: demoted.", runbook: "docs/operations/monitoring.md#ottlanodeimpaired"}
      - alertname: OttlaNodeImpaired
        eval_time: 29m
        exp_alerts:
          - exp_labels: {kafka_cluster: a, instance: n1, role: controller, peer: "2", severity: warning}
            exp_annotations:
              summary: "n1: no response from controller 2."
              runbook: docs/operations/monitoring.md#ottlanodeimpaired
      - {alertname: OttlaNodeImpaired, eval_time: 39m, exp_alerts: []}
