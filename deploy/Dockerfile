# Builds an image that runs Ottla as an unprivileged user, in one of two ways:
#
#     docker build -f deploy/Dockerfile -t ottla .    compiles in the Rust image
#     deploy/build-image.sh path/to/ottla             uses a binary built on the host
#
# This file also works without BuildKit. The classic builder builds all stages before the target, so `runtime-host` must
# come before the compile stage.
ARG BASE_IMAGE=debian:bookworm-slim
ARG RUST_IMAGE=rust:1-bookworm

FROM ${BASE_IMAGE} AS base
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

# A binary built on the host; its path is relative to the build context.
FROM base AS runtime-host
ARG OTTLA_BINARY=ottla
COPY ${OTTLA_BINARY} /usr/local/bin/ottla

FROM ${RUST_IMAGE} AS build
RUN apt-get update && apt-get install --yes --no-install-recommends clang libclang-dev
WORKDIR /src
COPY . .
RUN cargo build --locked --release --package ottla --target-dir /target

FROM base AS runtime
COPY --from=build /target/release/ottla /usr/local/bin/ottla
