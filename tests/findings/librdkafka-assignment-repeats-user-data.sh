#!/usr/bin/env bash
# confluent-kafka 2.16.1 (librdkafka 2.16.0): the leader of a classic group copies the user data of each member's subscription
# into that member's assignment. The cooperative-sticky assignor has none in a member's first rebalance, and its previous
# partitions in every later one. So the same partitions take more bytes the second time. Apache Kafka 4.3.1 takes that user data
# for a custom assignor's, and refuses to move the running group to the consumer protocol (KIP-848).
# The script checks only librdkafka's part: it reads the sizes from the debug log, on the mock cluster.
# Output seen: "bytes of the same assignment: range [38, 38], cooperative-sticky [38, 74]". It fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.1
"$directory/bin/python" - <<'PYTHON'
import logging
import re
import time

from confluent_kafka import Consumer, Producer

producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
for topic in ("orders", "other"):
    producer.produce(topic, "x")
producer.flush()
(broker,) = producer.list_topics().brokers.values()


def assignment_sizes(assignor):
    sizes = []
    log = logging.Logger(assignor)
    log.handle = lambda line: sizes.extend(map(int, re.findall(r"Success \((\d+) bytes of MemberState", line.getMessage())))
    config = {"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": assignor, "session.timeout.ms": 6000,
              "partition.assignment.strategy": assignor}
    members = []
    # The second member wants another topic, so it causes a rebalance that leaves the first one its partitions.
    for topic, extra in (("orders", {"debug": "cgrp", "logger": log}), ("other", {})):
        members.append(Consumer(config | extra))
        members[-1].subscribe([topic])
        deadline = time.monotonic() + 60
        while len(sizes) < len(members) and time.monotonic() < deadline:
            for member in members:
                member.poll(0.1)
    for member in members:
        member.close()
    return sizes[:2]


eager, sticky = assignment_sizes("range"), assignment_sizes("cooperative-sticky")
print(f"bytes of the same assignment: range {eager}, cooperative-sticky {sticky}")
assert (eager, sticky) == ([38, 38], [38, 74])
PYTHON
