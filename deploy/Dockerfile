# Two ways to an image, both small, both as an unprivileged user:
#
#   docker build -f deploy/Dockerfile -t ottla .
#       compiles inside (needs a registry for the Rust image);
#   deploy/build-image.sh path/to/ottla
#       takes a binary built on the host (stage `runtime-host`).
#
# No BuildKit syntax: the classic builder reads it too. It builds every stage above the one it is
# asked for, so the stage that takes the host's binary stands above the one that compiles.
ARG BASE_IMAGE=debian:bookworm-slim
ARG RUST_IMAGE=rust:1-bookworm

FROM ${BASE_IMAGE} AS base
RUN groupadd --system --gid 10001 ottla \
    && useradd --system --uid 10001 --gid ottla --home-dir /var/lib/ottla --no-create-home \
        --shell /usr/sbin/nologin ottla \
    && mkdir -p /var/lib/ottla /etc/ottla \
    && chown ottla:ottla /var/lib/ottla
ENV KAFKA_LOG_DIRS=/var/lib/ottla
VOLUME /var/lib/ottla
EXPOSE 9092 9093 8080
USER ottla
# SIGTERM hands leadership over first: give it longer than ottla.shutdown.timeout.ms.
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
