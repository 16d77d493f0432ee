"""The memory of transactional ids that are used once, as by Flink's sink."""

import struct
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from bench.clients.pipelined import call_all, repeat
from bench.measurement import Measurement
from bench.run import Run
from harness import http, requests
from harness.codec import Client, framed, header
from harness.ottla import OttlaProcesses
from harness.protocol.brokers import TRANSACTION, Brokers
from harness.protocol.partition import batch
from harness.protocol.versions import V2
from harness.waiting import until

_NODE = 1
#: Gives ids of about 50 characters.
_PREFIX = "orders-enrichment-exactly-once-kafka-sink"
_SUBTASKS = 20
#: A connection's requests to a coordinator are served one at a time, so only many connections share a write.
_CONNECTIONS = 140
_LIMIT_S = 600


def measure(run: Run, *, ids: int = 1_200_000) -> Iterator[Measurement]:
    """Measures one node's memory per transactional id, before and after restarts. Every replica holds the same state.

    Flink takes a new id for each subtask and checkpoint. A coordinator keeps an id for a week and a partition keeps its
    producer for a day, so every seventh id commits a record here, and the others are only initialized.
    """
    names = [f"{_PREFIX}-{n % _SUBTASKS}-{n // _SUBTASKS}" for n in range(ids)]
    cluster = run.start(brokers=1)
    brokers = Brokers(cluster)
    topic = brokers.create_topic([_NODE], {})
    brokers.coordinator(names[0], TRANSACTION)
    empty = _anonymous_bytes(cluster, 0)
    with ExitStack() as stack:
        clients = [stack.enter_context(Client(brokers.addresses[_NODE])) for _ in range(_CONNECTIONS)]
        for at in range(0, ids, _CONNECTIONS):
            _use(clients, names[at : at + _CONNECTIONS], topic)
    for state, stop in (("after use", None), ("after SIGKILL", cluster.kill), ("after a clean restart", cluster.stop)):
        if stop:
            stop(_NODE)
            cluster.start_node(_NODE)
            cluster.wait_ready(_NODE, _LIMIT_S)
        yield Measurement(f"{state}: anonymous bytes per id", (_anonymous_bytes(cluster, ids) - empty) / ids)
        yield Measurement(f"{state}: resident MiB", cluster.rss_bytes(_NODE) / 2**20)


def _use(clients: Sequence[Client], ids: Sequence[str], topic: str) -> None:
    """Initializes the ids, and commits a record with every seventh."""
    # InitProducerId v1 is encoded by hand, because the generic codec would take most of the run.
    pairs = list(zip(clients, ids, strict=False))
    for client, name in pairs:
        client.socket.sendall(framed(header(22, 1) + len(name).to_bytes(2) + name.encode() + (60_000).to_bytes(4)))
    producers = [(name, *_granted(client, name)) for client, name in pairs][::7]
    call_all(clients, "Produce", V2.produce, [
        requests.produce_batches(topic, {0: batch(["value"], producer, epoch, 0, True)}, TransactionalId=name)
        for name, producer, epoch in producers
    ])
    call_all(clients, "EndTxn", V2.end, [
        dict(TransactionalId=name, ProducerId=producer, ProducerEpoch=epoch, Committed=True)
        for name, producer, epoch in producers
    ])


def _granted(client: Client, name: str) -> tuple[int, int]:
    """Returns the producer id and epoch of the connection's InitProducerId response."""
    error, producer, epoch = struct.unpack(">8xhqh", client.receive_frame())
    if not error:
        return producer, epoch
    response = repeat(client, "InitProducerId", 1, requests.init_producer(name))
    return response["ProducerId"], response["ProducerEpoch"]


def _anonymous_bytes(cluster: OttlaProcesses, ids: int) -> int:
    """Returns the node's anonymous memory, once it holds that many ids."""
    address = cluster.nodes[_NODE].http
    until(f"{ids} ids", _LIMIT_S, lambda: (http.metric(address, "ottla_transactions_ids") or 0) == ids, poll_s=0.5)
    return cluster.process(_NODE).anonymous_bytes()
