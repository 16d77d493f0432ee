#!/bin/bash
# Run by the Dockerfile: gives the image the paths of apache/kafka, confluentinc/cp-kafka and bitnami/kafka
# (crates/node/server/src/image.rs).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

link() {
    local target=$1 path && shift
    # Not joined by &&, which would hide a failure of the first command from `set -e`.
    for path in "$@"; do
        mkdir -p "$(dirname "$path")"
        ln -s "$target" "$path"
    done
}

# script PATH LINE...
script() {
    local path=$1 && shift
    printf '%s\n' '#!/bin/sh' "$@" | install -D /dev/stdin "$path"
}

# `ottla chaos --compose` recognizes a node by the command `ottla server`, hence the name.
install -D entrypoint /usr/local/libexec/ottla
install cub kafka-server-start /usr/bin
link /usr/local/libexec/ottla /__cacert_entrypoint.sh /entrypoint.sh /opt/bitnami/scripts/kafka/entrypoint.sh
link /usr/bin/kafka-server-start {/usr,/opt/kafka,/opt/bitnami/kafka}/bin/kafka-server-start.sh \
    /etc/kafka/docker/{run,launch} /etc/confluent/docker/launch /run.sh /opt/bitnami/scripts/kafka/run.sh
for tool in topics console-producer console-consumer consumer-groups configs acls get-offsets broker-api-versions cluster storage; do
    link /usr/local/bin/ottla "/usr/bin/kafka-$tool" {/usr,/opt/kafka,/opt/bitnami/kafka}/bin/"kafka-$tool.sh"
done
script /usr/bin/zookeeper-server-start 'echo "zookeeper-server-start: this image has no ZooKeeper, and Ottla needs none" >&2' 'exit 1'

# Ottla reads the variables itself, so these steps are empty. Testcontainers and many compose files edit and run them.
for path in /etc/confluent/docker/{bash-config,ensure} /opt/bitnami/scripts/kafka/setup.sh; do script "$path"; done
install configure run /etc/confluent/docker
for path in /etc/kafka/{kafka,server,kraft/server,docker/server}.properties /opt/{,bitnami/}kafka/config/{,kraft/}server.properties; do
    install -D --mode=644 /dev/null "$path"
done
mkdir -p /etc/kafka/secrets /mnt/shared/config /etc/ottla/credentials /etc/ottla/hosts/broker-{1,2,3}
chown --recursive --no-dereference ottla:ottla /etc/{kafka,confluent} /opt/{,bitnami/}kafka/config /etc/ottla/{credentials,hosts/*}

# A new volume gets the owner and mode of its mount point. With this mode it suits any `user:`.
install --directory --owner=ottla --group=ottla --mode=1777 /var/lib/ottla{,-journal} /var/lib/kafka{,/data} \
    /bitnami{,/kafka,/kafka/data} /tmp/{kraft-combined-logs,kafka-logs}
# kafka-server-start uses these to become the unprivileged user of the Apache and Confluent images, or that of Bitnami.
for uid in 1000 1001; do install --owner=$uid --group=ottla --mode=4550 "$(command -v setpriv)" /usr/local/libexec/as-$uid; done
# The server looks for volumes only if this file exists.
touch /etc/ottla/image
