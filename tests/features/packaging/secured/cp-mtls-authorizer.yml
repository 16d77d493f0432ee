# For cp-kafka, like a public exercise's: three nodes with client certificates, a mapping rule and an authorizer.
x-shared: &shared
  CLUSTER_ID: b3R0bGEtZml4dHVyZS0wMQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 2
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SSL,SSL:SSL,SSL_HOST:SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: SSL
  KAFKA_SSL_KEYSTORE_FILENAME: kafka.keystore.jks
  KAFKA_SSL_TRUSTSTORE_FILENAME: kafka.truststore.jks
  KAFKA_SSL_KEY_CREDENTIALS: password
  KAFKA_SSL_KEYSTORE_CREDENTIALS: password
  KAFKA_SSL_TRUSTSTORE_CREDENTIALS: password
  KAFKA_SSL_CLIENT_AUTH: required
  KAFKA_SSL_PRINCIPAL_MAPPING_RULES: RULE:^CN=([a-zA-Z0-9.-]*).*$$/$$1/,DEFAULT
  KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND: "false"
  KAFKA_SUPER_USERS: User:node;User:admin

services:
  kafka-1:
    image: ${OTTLA_IMAGE}
    hostname: kafka-1
    volumes: ["${HOST_DIRECTORY}:/etc/kafka/secrets:ro"]
    environment:
      <<: *shared
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: SSL://0.0.0.0:9092,SSL_HOST://0.0.0.0:19092,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: SSL://kafka-1:9092,SSL_HOST://localhost:19092

  kafka-2:
    image: ${OTTLA_IMAGE}
    hostname: kafka-2
    volumes: ["${HOST_DIRECTORY}:/etc/kafka/secrets:ro"]
    environment:
      <<: *shared
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: SSL://0.0.0.0:9092,SSL_HOST://0.0.0.0:29092,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: SSL://kafka-2:9092,SSL_HOST://localhost:29092

  kafka-3:
    image: ${OTTLA_IMAGE}
    hostname: kafka-3
    volumes: ["${HOST_DIRECTORY}:/etc/kafka/secrets:ro"]
    environment:
      <<: *shared
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: SSL://0.0.0.0:9092,SSL_HOST://0.0.0.0:39092,CONTROLLER://0.0.0.0:9093
      KAFKA_ADVERTISED_LISTENERS: SSL://kafka-3:9092,SSL_HOST://localhost:39092
