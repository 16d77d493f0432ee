# An image that runs Ottla as an unprivileged user. It compiles nothing: deploy/build-image.sh passes a context with the
# binary, and a base image whose C library can run it.
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BASE_IMAGE}
# Identity providers have public certificates, and the slim image has no roots.
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] \
    || { apt-get update && apt-get install --yes --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
# A new volume gets the owner of its mount point; those in /etc/ottla are for docker-compose.secure.yml.
RUN groupadd --system --gid 10001 ottla \
    && useradd --system --uid 10001 --gid ottla --home-dir /var/lib/ottla --no-create-home \
        --shell /usr/sbin/nologin ottla \
    && mkdir -p /var/lib/ottla /etc/ottla/credentials \
        /etc/ottla/hosts/broker-1 /etc/ottla/hosts/broker-2 /etc/ottla/hosts/broker-3 \
    && chown ottla:ottla /var/lib/ottla /etc/ottla/credentials /etc/ottla/hosts/*
ENV KAFKA_LOG_DIRS=/var/lib/ottla
VOLUME /var/lib/ottla
EXPOSE 9092 9093 8080 8081
USER ottla
# SIGTERM starts a graceful shutdown. Set the stop timeout higher than ottla.shutdown.timeout.ms.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/ottla"]
CMD ["server"]
COPY ottla /usr/local/bin/ottla
