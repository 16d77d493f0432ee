"""Measures the memory of transactional ids that are used once, as by Flink's sink, before and after a restart.

Flink takes a new id for each subtask and checkpoint. A coordinator keeps an id for a week and a partition keeps its
producer for a day, so every seventh id commits a record here, and the others are only initialized. One node is enough:
every replica holds the same state.
"""

import argparse
import struct
import sys
from collections.abc import Sequence
from contextlib import ExitStack

from features.transactions.brokers import TRANSACTION, Brokers
from features.transactions.partition import batch
from features.transactions.protocol import V2
from harness import http, requests, target
from harness.codec import Client, Message, errors, framed, header
from harness.console import Console
from harness.ottla import OttlaProcesses
from harness.waiting import until

_NODE = 1
#: Gives ids of about 50 characters.
_PREFIX = "orders-enrichment-exactly-once-kafka-sink"
_SUBTASKS = 20
#: A connection's requests to a coordinator are served one at a time, so only many connections share a write.
_CONNECTIONS = 140
_LIMIT_S = 600
_HEADER = ("state", "resident, MiB", "anonymous, MiB", "anonymous bytes per id")


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.transactional_ids", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--ids", type=int, default=1_200_000, help="default: %(default)s")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    ids = [f"{_PREFIX}-{n % _SUBTASKS}-{n // _SUBTASKS}" for n in range(arguments.ids)]
    with OttlaProcesses(arguments.binary, brokers=1) as cluster:
        brokers = Brokers(cluster)
        topic = brokers.create_topic([_NODE], {})
        brokers.coordinator(ids[0], TRANSACTION)
        memory = {"empty": _memory(cluster, 0)}
        with ExitStack() as stack:
            clients = [stack.enter_context(Client(brokers.addresses[_NODE])) for _ in range(_CONNECTIONS)]
            for at in range(0, len(ids), _CONNECTIONS):
                _use(clients, ids[at : at + _CONNECTIONS], topic)
        memory[f"{len(ids):,} ids"] = _memory(cluster, len(ids))
        for state, stop in (("after SIGKILL", cluster.kill), ("after a clean restart", cluster.stop)):
            stop(_NODE)
            cluster.start_node(_NODE)
            cluster.wait_ready(_NODE, _LIMIT_S)
            memory[state] = _memory(cluster, len(ids))
    Console().table(_HEADER, [
        (state, f"{resident / 2**20:.0f}", f"{own / 2**20:.0f}", f"{(own - memory['empty'][1]) / len(ids):.0f}")
        for state, (resident, own) in memory.items()
    ])
    return 0


def _use(clients: Sequence[Client], ids: Sequence[str], topic: str) -> None:
    """Initializes the ids, and commits a record with every seventh."""
    # InitProducerId v1 is encoded by hand, because the generic codec would take most of the run.
    pairs = list(zip(clients, ids, strict=False))
    for client, name in pairs:
        client.socket.sendall(framed(header(22, 1) + len(name).to_bytes(2) + name.encode() + (60_000).to_bytes(4)))
    producers = [(name, *_granted(client, name)) for client, name in pairs][::7]
    _call_all(clients, "Produce", V2.produce, [
        requests.produce_batches(topic, {0: batch(["value"], producer, epoch, 0, True)}, TransactionalId=name)
        for name, producer, epoch in producers
    ])
    _call_all(clients, "EndTxn", V2.end, [
        dict(TransactionalId=name, ProducerId=producer, ProducerEpoch=epoch, Committed=True)
        for name, producer, epoch in producers
    ])


def _granted(client: Client, name: str) -> tuple[int, int]:
    """Returns the producer id and epoch of the connection's InitProducerId response."""
    error, producer, epoch = struct.unpack(">8xhqh", client.receive_frame())
    if not error:
        return producer, epoch
    response = _repeat(client, "InitProducerId", 1, requests.init_producer(name))
    return response["ProducerId"], response["ProducerEpoch"]


def _call_all(clients: Sequence[Client], api: str, version: int, messages: Sequence[Message]) -> None:
    """Sends each request on its own connection, and waits until all have succeeded."""
    calls = list(zip(clients, messages, strict=False))
    for client, fields in calls:
        client.send(api, version, **fields)
    for client, fields in calls:
        if errors(client.receive()):
            _repeat(client, api, version, fields)


def _repeat(client: Client, api: str, version: int, fields: Message) -> Message:
    """Repeats a request until it succeeds, as it does once the coordinator has loaded and has producer ids."""
    return until(f"a successful {api}", 60, lambda: not errors(it := client.call(api, version, **fields)) and it)


def _memory(cluster: OttlaProcesses, ids: int) -> tuple[int, int]:
    """Returns the node's resident and anonymous bytes, once it holds that many ids."""
    address = cluster.nodes[_NODE].http
    until(f"{ids} ids", _LIMIT_S, lambda: (http.metric(address, "ottla_transactions_ids") or 0) == ids, poll_s=0.5)
    return cluster.rss_bytes(_NODE), cluster.process(_NODE).anonymous_bytes()


if __name__ == "__main__":
    sys.exit(main())
