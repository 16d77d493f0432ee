# Scrapes the cluster of ../docker-compose.yml. See docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # Public Kafka dashboards expect this job name. Our dashboards and rules need only `kafka_cluster`.
  - job_name: kafka
    static_configs:
      - targets: ["broker-1:8080", "broker-2:8080", "broker-3:8080"]
        labels:
          kafka_cluster: ottla
