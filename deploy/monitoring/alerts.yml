# Alert rules for Prometheus. Every target needs a `kafka_cluster` label, as in prometheus.yml.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{kafka_cluster!=""} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
          runbook: docs/operations/monitoring.md#ottlanodedown

      - alert: OttlaBrokerFenced
        expr: ottla_broker_fenced == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but fenced."
          runbook: docs/operations/monitoring.md#ottlabrokerfenced

      - alert: OttlaNodeImpaired
        expr: >-
          ottla_broker_degraded == 1
          or (ottla_link_round_trip_seconds > 10 and on (kafka_cluster) min by (kafka_cluster) (up) == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ with $labels.kind }}{{ . }}{{ else }}no response from {{ $labels.role }} {{ $labels.peer }}{{ end }}."
          runbook: docs/operations/monitoring.md#ottlanodeimpaired

      - alert: OttlaNoActiveController
        expr: >-
          sum by (kafka_cluster) (kafka_controller_kafkacontroller_activecontrollercount) != 1
          or (count by (kafka_cluster) (up{kafka_cluster!=""}) unless on (kafka_cluster) kafka_controller_kafkacontroller_activecontrollercount)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no single active controller."
          runbook: docs/operations/monitoring.md#ottlanoactivecontroller

      - alert: OttlaStaleMetadata
        expr: ottla_metadata_stale_seconds > 60
        labels: {severity: critical}
        annotations:
          summary: "The metadata of {{ $labels.instance }} is stale."
          runbook: docs/operations/monitoring.md#ottlastalemetadata

      - alert: OttlaOfflinePartitions
        expr: >-
          max by (kafka_cluster) (kafka_controller_kafkacontroller_offlinepartitionscount
          and kafka_controller_kafkacontroller_activecontrollercount == 1) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          runbook: docs/operations/monitoring.md#ottlaofflinepartitions

      - alert: OttlaUnderMinIsr
        expr: sum by (kafka_cluster) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions reject acks=all writes."
          runbook: docs/operations/monitoring.md#ottlaunderminisr

      - alert: OttlaUnderReplicatedPartitions
        expr: sum by (kafka_cluster) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica out of sync."
          runbook: docs/operations/monitoring.md#ottlaunderreplicatedpartitions

      - alert: OttlaPossibleDataLoss
        expr: >-
          max by (kafka_cluster) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[1h])
          + increase(ottla_controller_possible_loss_elections_total[1h])) > 0
          or max by (kafka_cluster) (ottla_broker_possible_loss_strays) > 0
        labels: {severity: critical}
        annotations:
          summary: "A leader was elected that may lack acknowledged records."
          runbook: docs/operations/monitoring.md#ottlapossibledataloss

      - alert: OttlaLogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "The log directory of {{ $labels.instance }} has failed."
          runbook: docs/operations/monitoring.md#ottlalogdirectoryoffline

      - alert: OttlaJournalVolumeDegraded
        expr: ottla_log_dir_journal_volume_degraded > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The journal volume of {{ $labels.instance }} is full or has failed."
          runbook: docs/operations/monitoring.md#ottlajournalvolumedegraded

      - alert: OttlaDiskFilling
        expr: ottla_log_dir_free_bytes / ottla_log_dir_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free."
          runbook: docs/operations/monitoring.md#ottladiskfilling

      - alert: OttlaBalancerBlocked
        expr: max by (kafka_cluster) (ottla_balancer_blocked_partitions) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions need a move that the balancer cannot make."
          runbook: docs/operations/monitoring.md#ottlabalancerblocked

      - alert: OttlaLongMaintenance
        expr: max by (kafka_cluster) (ottla_controller_maintenance_brokers) > 0
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "A broker has been in maintenance for four hours."
          runbook: docs/operations/monitoring.md#ottlalongmaintenance

      - alert: OttlaDamagedReplicas
        expr: ottla_broker_damaged_replicas > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} corrupt replicas."
          runbook: docs/operations/monitoring.md#ottladamagedreplicas

      - alert: OttlaBucketUnusable
        expr: ottla_remote_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a problem with the bucket, the backup or a restore."
          runbook: docs/operations/monitoring.md#ottlabucketunusable

      - alert: OttlaRetentionHeld
        expr: max by (kafka_cluster) (ottla_broker_retention_held) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Retention and compaction are on hold, so the disks fill up."
          runbook: docs/operations/monitoring.md#ottlaretentionheld

      - alert: OttlaBackupStale
        expr: min by (kafka_cluster) (ottla_backup_age_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has no complete restore point of the last ten minutes."
          runbook: docs/operations/monitoring.md#ottlabackupstale

      - alert: OttlaMirrorProblem
        expr: max by (kafka_cluster, mirror) (ottla_mirror_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has a problem."
          runbook: docs/operations/monitoring.md#ottlamirrorproblem

      - alert: OttlaMirrorLagging
        expr: min by (kafka_cluster, mirror) (ottla_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is more than five minutes behind its source."
          runbook: docs/operations/monitoring.md#ottlamirrorlagging

      - alert: OttlaClockSkew
        expr: abs(ottla_broker_clock_skew_seconds) > 30 or ottla_broker_clock_expiry_lag_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster does not confirm the clock of {{ $labels.instance }}."
          runbook: docs/operations/monitoring.md#ottlaclockskew

      - alert: OttlaConsumerGroupStopped
        expr: >-
          max by (kafka_cluster, consumergroup) (ottla_consumergroup_lag_seconds) > 60
          and max by (kafka_cluster, consumergroup) (kafka_consumergroup_members) == 0
          and max by (kafka_cluster, consumergroup) (max_over_time(kafka_consumergroup_members[1h])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has lost all members and is {{ $value | humanizeDuration }} behind."
          runbook: docs/operations/monitoring.md#ottlaconsumergroupstopped

      # The cause is left out of the comparison, so that a change of the cause does not restart the wait.
      - alert: OttlaConsumerGroupStuck
        expr: max by (kafka_cluster, consumergroup) (max_over_time(ottla_consumergroup_diagnosis{status="stuck"}[1m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is stuck. `ottla group describe` says why."
          runbook: docs/operations/monitoring.md#ottlaconsumergroupstuck

      - alert: OttlaConsumerLag
        expr: >-
          max by (kafka_cluster, consumergroup)
          (max_over_time(ottla_consumergroup_lag_seconds{consumergroup!~"ottla-(import|replay|resend)-.*"}[1m])) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind."
          runbook: docs/operations/monitoring.md#ottlaconsumerlag

      - alert: OttlaSlowProduce
        expr: >-
          histogram_quantile(0.99, rate(kafka_network_requestmetrics_totaltime_seconds_bucket{request="Produce"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 produce latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: docs/operations/monitoring.md#ottlaslowproduce

      - alert: OttlaLongTransaction
        expr: ottla_transactions_oldest_open_seconds > 600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}."
          runbook: docs/operations/monitoring.md#ottlalongtransaction

      - alert: OttlaCompactionFailing
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value }} partitions."
          runbook: docs/operations/monitoring.md#ottlacompactionfailing

      - alert: OttlaCertificateExpiring
        expr: ottla_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook: docs/operations/monitoring.md#ottlacertificateexpiring

      - alert: OttlaFileDescriptorsLow
        expr: process_open_fds{kafka_cluster!=""} / process_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors."
          runbook: docs/operations/monitoring.md#ottlafiledescriptorslow

      # A single tenant is refused at 0.75.
      - alert: OttlaStoredStateFilling
        expr: >-
          ottla_budget_used{resource=~"(acl|group|.*_config|quota|registry_stored|scram_user|transactional_id)_bytes|partitions"}
          / ottla_budget_capacity > 0.6
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit on {{ $labels.resource }}."
          runbook: docs/operations/monitoring.md#ottlastoredstatefilling

      - alert: OttlaMetricsDropped
        expr: ottla_metrics_dropped_series > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} omits {{ $value }} series."
          runbook: docs/operations/monitoring.md#ottlametricsdropped
