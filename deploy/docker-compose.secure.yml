# The cluster of docker-compose.yml with TLS, SCRAM and ACLs on every port:
#
#     ./up.sh -f docker-compose.secure.yml
#     (umask 077 && docker compose -f docker-compose.secure.yml run --rm -T credentials > client.properties)
#     ottla topic list --command-config client.properties
#
# The `credentials` service generates a certificate authority and passwords once. Each of its runs prints the client
# settings and renews the nodes' certificate, which they reload without a restart. Only that service mounts the
# authority's key and the administrator's password; each broker mounts a volume with its own files.

x-secured: &secured
  command: ["server", "--config", "/etc/ottla/credentials/server.properties"]
  environment:
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:SASL_SSL,DOCKER:SASL_SSL,CONTROLLER:SSL
  depends_on:
    credentials: {condition: service_completed_successfully}
  healthcheck:
    test:
      - CMD
      - /usr/local/bin/ottla
      - healthcheck
      - --url=https://127.0.0.1:8080/readyz
      - --command-config=/etc/ottla/credentials/healthcheck.properties

services:
  credentials:
    image: ${OTTLA_IMAGE:-ottla:latest}
    command:
      - dev-credentials
      - /etc/ottla/credentials
      - --listeners=HOST,DOCKER
      - --hosts=broker-1,broker-2,broker-3
      - --per-host=/etc/ottla/hosts
    volumes:
      - credentials:/etc/ottla/credentials
      - secrets-1:/etc/ottla/hosts/broker-1
      - secrets-2:/etc/ottla/hosts/broker-2
      - secrets-3:/etc/ottla/hosts/broker-3
    # The output contains the administrator's password.
    logging: {driver: none}
    network_mode: none
    read_only: true
    cap_drop: ["ALL"]
    security_opt: ["no-new-privileges:true"]

  broker-1:
    <<: *secured
    extends: {file: docker-compose.yml, service: broker-1}
    volumes: ["secrets-1:/etc/ottla/credentials:ro"]

  broker-2:
    <<: *secured
    extends: {file: docker-compose.yml, service: broker-2}
    volumes: ["secrets-2:/etc/ottla/credentials:ro"]

  broker-3:
    <<: *secured
    extends: {file: docker-compose.yml, service: broker-3}
    volumes: ["secrets-3:/etc/ottla/credentials:ro"]

volumes:
  credentials:
  secrets-1:
  secrets-2:
  secrets-3:
  data-1:
  data-2:
  data-3:
