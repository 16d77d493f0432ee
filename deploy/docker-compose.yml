# Three combined nodes (broker and controller each). From the host: localhost:9092, :19092, :29092;
# from other containers on the same network: broker-1:19091, broker-2:19091, broker-3:19091.
# Console, metrics, health and readiness: localhost:8080, :18080, :28080.
# Schema registry: localhost:8081, :18081, :28081.
# Nothing is encrypted or authenticated, so the ports are published on loopback only: see docker-compose.secure.yml.
# `docker compose up` compiles the image if it is missing, and again with --build. up.sh makes it from a binary of the host.

x-node: &node
  image: ${OTTLA_IMAGE:-ottla:latest}
  command: ["server"]
  restart: unless-stopped
  # Nothing is written outside the volume, and nothing needs a capability (guarantee access-control).
  read_only: true
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]
  # Longer than ottla.shutdown.timeout.ms, so that the graceful shutdown can finish.
  stop_grace_period: 45s
  healthcheck:
    test: ["CMD", "/usr/local/bin/ottla", "healthcheck", "--url", "http://127.0.0.1:8080/readyz"]
    interval: 2s
    timeout: 2s
    retries: 5
    start_period: 20s

x-environment: &environment
  CLUSTER_ID: ${CLUSTER_ID:-ottla-compose}
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker-1:9093,2@broker-2:9093,3@broker-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,DOCKER:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_HTTP_LISTENER: 0.0.0.0:8080
  # The console has no login here. Remove this before you publish its port beyond 127.0.0.1.
  KAFKA_OTTLA_CONSOLE_ANONYMOUS_FULL_ACCESS: "true"
  KAFKA_OTTLA_SCHEMA_REGISTRY_LISTENER: 0.0.0.0:8081
  KAFKA_LOG_DIRS: /var/lib/ottla
  # For `docker compose exec broker-2 ottla topic list`.
  OTTLA_BOOTSTRAP: broker-1:19091,broker-2:19091,broker-3:19091

services:
  broker-1:
    <<: *node
    # Only one service builds the image, because concurrent builds of one tag can fail.
    build: {context: .., dockerfile: deploy/Dockerfile}
    hostname: broker-1
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: HOST://0.0.0.0:9092,DOCKER://0.0.0.0:19091,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,DOCKER://broker-1:19091
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8080:8080", "127.0.0.1:8081:8081"]
    volumes: ["data-1:/var/lib/ottla"]

  broker-2:
    <<: *node
    hostname: broker-2
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: HOST://0.0.0.0:19092,DOCKER://0.0.0.0:19091,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:19092,DOCKER://broker-2:19091
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:18080:8080", "127.0.0.1:18081:8081"]
    volumes: ["data-2:/var/lib/ottla"]

  broker-3:
    <<: *node
    hostname: broker-3
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: HOST://0.0.0.0:29092,DOCKER://0.0.0.0:19091,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29092,DOCKER://broker-3:19091
    ports: ["127.0.0.1:29092:29092", "127.0.0.1:28080:8080", "127.0.0.1:28081:8081"]
    volumes: ["data-3:/var/lib/ottla"]

  # `deploy/up.sh --profile monitoring` adds Prometheus on localhost:9090 and Grafana on localhost:3000.
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: ["monitoring"]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./monitoring:/etc/prometheus:ro"]

  grafana:
    image: grafana/grafana:12.1.0
    profiles: ["monitoring"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/ottla/dashboards/cluster.json
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./monitoring/grafana:/etc/grafana/provisioning:ro", "./monitoring/dashboards:/etc/ottla/dashboards:ro"]

volumes:
  data-1:
  data-2:
  data-3:
