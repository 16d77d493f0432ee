# For bitnami/kafka, like a Go tutorial's: three PEM files, and a listener that is not advertised.
services:
  kafka:
    image: ${OTTLA_IMAGE}
    hostname: kafka
    volumes:
      - data:/bitnami
      - ${HOST_DIRECTORY}/node.crt:/opt/bitnami/kafka/config/certs/kafka.keystore.pem:ro
      - ${HOST_DIRECTORY}/node.key:/opt/bitnami/kafka/config/certs/kafka.keystore.key:ro
      - ${HOST_DIRECTORY}/ca.pem:/opt/bitnami/kafka/config/certs/kafka.truststore.pem:ro
    environment:
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_BROKER_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@localhost:9094
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,SECURED://:9093,CONTROLLER://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: SECURED://:9093
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,SECURED:SSL,PLAINTEXT:PLAINTEXT
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: SECURED
      KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_CFG_OFFSETS_TOPIC_NUM_PARTITIONS: 1
      KAFKA_CFG_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_CFG_LOG_FLUSH_INTERVAL_MESSAGES: "9223372036854775807"
      KAFKA_TLS_TYPE: PEM
      KAFKA_TLS_CLIENT_AUTH: none
      KAFKA_CFG_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: ""

volumes:
  data:
