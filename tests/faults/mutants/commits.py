"""Scenario: commits offsets, then kills either the coordinator after its followers, or all nodes."""

from faults.mutants.lag import left_alone
from harness import topics
from harness.commits import Committer
from harness.history import History
from harness.ottla import OttlaProcesses
from harness.waiting import until

_TOPIC, _GROUP, _OFFSETS = "commits", "committer", "__consumer_offsets"
_ROUNDS = 4


def play(cluster: OttlaProcesses, history: History) -> None:
    """In each round, commits an offset, kills nodes and fetches the committed offset."""
    topics.create(cluster.bootstrap, _TOPIC, 1)
    client = Committer(cluster.bootstrap, history, _GROUP, _TOPIC)
    until("a first commit", 60, lambda: client.commit(1))
    for number in range(1, _ROUNDS + 1):
        coordinator = topics.wait_in_sync(cluster, _OFFSETS)[0].leader
        until("a commit", 30, client.commit)
        if number % 2:
            with left_alone(cluster, coordinator):
                client.commit()
            _fetch(client)
            cluster.restart(coordinator)
        else:
            cluster.kill(*cluster.node_ids)
            for node in cluster.node_ids:
                cluster.start_node(node)
            _fetch(client)
            for node in cluster.node_ids:
                cluster.wait_ready(node)
        _fetch(client)
    client.close()


def _fetch(client: Committer) -> None:
    until("the committed offset", 60, client.fetch, poll_s=0.2)
