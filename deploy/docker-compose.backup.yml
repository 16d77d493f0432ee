# Adds MinIO to the cluster of docker-compose.yml, for tiered storage and a backup every ten seconds:
#
#     ./up.sh -f docker-compose.yml -f docker-compose.backup.yml
#     docker compose exec broker-1 ottla backup list --url s3://ottla/compose
#
# To lose every disk and restore the cluster:
#
#     docker compose down --volumes
#     KAFKA_OTTLA_RESTORE_URL=s3://ottla/compose KAFKA_OTTLA_RESTORE_MODE=takeover \
#         ./up.sh -f docker-compose.yml -f docker-compose.backup.yml
#
# Without this file, `down` spares MinIO and its volume; with it, `down --volumes` deletes the backup too.
# MinIO's port is not published. Set MINIO_PASSWORD before you publish it.

x-backed-up: &backed-up
  environment:
    KAFKA_OTTLA_REMOTE_STORAGE_URL: s3://ottla/compose
    KAFKA_OTTLA_REMOTE_STORAGE_OPTIONS: &options
      endpoint=http://minio:9000,access_key_id=ottla,secret_access_key=${MINIO_PASSWORD:-ottla-compose}
    KAFKA_OTTLA_BACKUP_INTERVAL_MS: 10000
    # Taken from the shell, if they are set there.
    KAFKA_OTTLA_RESTORE_URL:
    KAFKA_OTTLA_RESTORE_MODE:
    KAFKA_OTTLA_RESTORE_TIME:
    # For `ottla backup list` and `verify`.
    OTTLA_REMOTE_STORAGE_OPTIONS: *options
  depends_on:
    minio: {condition: service_healthy}

services:
  minio:
    image: minio/minio:RELEASE.2025-01-20T14-49-07Z
    # MinIO takes a directory as a bucket.
    entrypoint: ["sh", "-c", "mkdir -p /data/ottla && exec minio server /data"]
    restart: unless-stopped
    cap_drop: ["ALL"]
    security_opt: ["no-new-privileges:true"]
    environment:
      MINIO_ROOT_USER: ottla
      MINIO_ROOT_PASSWORD: ${MINIO_PASSWORD:-ottla-compose}
      MINIO_BROWSER: "off"
      MINIO_UPDATE: "off"
    healthcheck:
      test: ["CMD", "mc", "ready", "local"]
      interval: 2s
      timeout: 2s
      retries: 5
      start_period: 20s
    volumes: ["bucket:/data"]

  broker-1: *backed-up
  broker-2: *backed-up
  broker-3: *backed-up

volumes:
  bucket:
