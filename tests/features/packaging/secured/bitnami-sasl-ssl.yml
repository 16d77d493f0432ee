# For bitnami/kafka, like Jaeger's: no KAFKA_TLS_CLIENT_AUTH, whose default does not apply to SASL_SSL.
services:
  kafka:
    image: ${OTTLA_IMAGE}
    user: "0:0"
    volumes: ["data:/bitnami", "${HOST_DIRECTORY}:/bitnami/kafka/config/certs"]
    environment:
      KAFKA_CFG_NODE_ID: 1
      KAFKA_CFG_PROCESS_ROLES: broker,controller
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 1@localhost:9096
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9096,SASL_SSL://:9093,SASL_PLAINTEXT://:9095
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9092,SASL_SSL://127.0.0.1:9093,SASL_PLAINTEXT://127.0.0.1:9095
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: PLAINTEXT
      KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE: "true"
      KAFKA_KRAFT_CLUSTER_ID: b3R0bGEtZml4dHVyZS0wMQ
      KAFKA_SKIP_KRAFT_STORAGE_INITIALIZATION: "yes"
      BITNAMI_DEBUG: "true"
      ALLOW_PLAINTEXT_LISTENER: "yes"
      KAFKA_CFG_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_CLIENT_USERS: app
      KAFKA_CLIENT_PASSWORDS: app-pass
      KAFKA_TLS_TYPE: JKS
      KAFKA_CFG_SSL_KEYSTORE_LOCATION: /bitnami/kafka/config/certs/kafka.keystore.jks
      KAFKA_CFG_SSL_TRUSTSTORE_LOCATION: /bitnami/kafka/config/certs/kafka.truststore.jks
      KAFKA_CFG_SSL_KEY_PASSWORD: store-pass
      KAFKA_CFG_SSL_KEYSTORE_PASSWORD: store-pass
      KAFKA_CFG_SSL_TRUSTSTORE_PASSWORD: store-pass
    healthcheck:
      test: kafka-topics.sh --list --bootstrap-server localhost:9092
      interval: 2s
      retries: 60

volumes:
  data:
