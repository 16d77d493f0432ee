# An image that runs Ottla as an unprivileged user, and stands in for Kafka's images (docs/guide/from-kafka.md).
# From the root of a clone, this compiles Ottla: docker build --file deploy/Dockerfile --tag ottla .
# deploy/build-image.sh uses only the first stage, and adds a binary of the host.
ARG BASE_IMAGE=debian:bookworm-slim
# Its C library must not be newer than that of BASE_IMAGE.
ARG RUST_IMAGE=rust:1.100-bookworm

FROM ${BASE_IMAGE} AS runtime
# Identity providers have public certificates, and many health checks call nc.
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] && command -v nc || { apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates netcat-openbsd && rm -rf /var/lib/apt/lists/*; }
COPY deploy/image /tmp/image
RUN groupadd --system --gid 10001 ottla \
    && useradd --system --uid 10001 --gid ottla --home-dir /var/lib/ottla --no-create-home \
        --shell /usr/sbin/nologin ottla \
    && bash /tmp/image/install.sh && rm -r /tmp/image
VOLUME /var/lib/ottla
EXPOSE 9092 9093 8080 8081
USER ottla
# SIGTERM starts a graceful shutdown. Set the stop timeout higher than ottla.shutdown.timeout.ms.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/libexec/ottla"]
CMD ["server"]

FROM ${RUST_IMAGE} AS builder
WORKDIR /src
COPY . .
RUN bash deploy/cargo.sh build --locked --release --package ottla \
    && bash -c '. deploy/prepare.sh && install --strip "$CARGO_TARGET_DIR/release/ottla" /ottla'

FROM runtime
COPY --from=builder /ottla /usr/local/bin/ottla
