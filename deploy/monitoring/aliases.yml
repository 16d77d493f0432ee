# Optional: the names that other lag exporters use, for dashboards that were made for them. Add this file to
# `rule_files`. The rules expect the target label `kafka_cluster`.
groups:
  - name: ottla-aliases
    rules:
      # Grafana's Kafka integration.
      - record: kafka_consumergroup_uncommitted_offsets
        expr: kafka_consumergroup_lag
      # kafka-lag-exporter.
      - record: kafka_partition_latest_offset
        expr: label_join(kafka_topic_partition_current_offset, "cluster_name", "", "kafka_cluster")
      - record: kafka_consumergroup_group_offset
        expr: label_join(label_join(kafka_consumergroup_current_offset, "cluster_name", "", "kafka_cluster"), "group", "", "consumergroup")
      - record: kafka_consumergroup_group_lag
        expr: label_join(label_join(kafka_consumergroup_lag, "cluster_name", "", "kafka_cluster"), "group", "", "consumergroup")
      - record: kafka_consumergroup_group_lag_seconds
        expr: label_join(label_join(kafka_consumer_lag_millis / 1000, "cluster_name", "", "kafka_cluster"), "group", "", "consumergroup")
      - record: kafka_consumergroup_group_max_lag
        expr: max by (cluster_name, group) (kafka_consumergroup_group_lag)
      - record: kafka_consumergroup_group_max_lag_seconds
        expr: max by (cluster_name, group) (kafka_consumergroup_group_lag_seconds)
