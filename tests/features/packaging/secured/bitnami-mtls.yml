# For bitnami/kafka, like Shotover's: client certificates on both listeners, and a subject as the super user.
services:
  kafka:
    image: ${OTTLA_IMAGE}
    volumes:
      - {type: tmpfs, target: /bitnami/kafka}
      - ${HOST_DIRECTORY}:/opt/bitnami/kafka/config/certs
    environment:
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_LISTENERS: BROKER://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: BROKER://127.0.0.1:9092
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: BROKER
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SSL,BROKER:SSL
      KAFKA_CERTIFICATE_PASSWORD: store-pass
      KAFKA_TLS_CLIENT_AUTH: required
      KAFKA_CFG_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_CFG_SUPER_USERS: User:CN=node,O=test
