"""Permissions and quotas of share groups that the matrix of single requests cannot show."""

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.codec import errors
from harness.protocol.queues import CONSENT, COPY_RECORD, DEAD_LETTERS
from harness.requests import DENIED, Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.full
_ONE_RECORD = dict(MaxRecords=1, MaxBytes=1 << 20)
_TOPIC_DENIED = {DENIED[Kind.TOPIC]}


def test_configuring_a_dead_letter_topic_needs_write_permission_on_it(node: AuthorizedNode) -> None:
    request = requests.set_config(32, "jobs", DEAD_LETTERS, "dlq.jobs")
    for op, expected in (Op.READ, _TOPIC_DENIED), (Op.WRITE, set()):
        node.set_acls(acl("allow", Op.ALTER_CONFIGS, Kind.GROUP, "jobs"), acl("allow", op, Kind.TOPIC, "dlq.jobs"))
        assert errors(node.connect("allow").call("IncrementalAlterConfigs", 1, **request)) == expected


@pytest.mark.parametrize("lost", [Op.READ, Op.WRITE], ids=["read", "write"])
def test_dead_letters_wait_while_their_owner_lacks_a_permission(node: AuthorizedNode, lost: Op) -> None:
    def copies() -> bytes:
        return node.admin.succeed("Fetch", 12, **requests.fetch(dead))["Responses"][0]["Partitions"][0]["Records"]

    name, dead = f"failing-{lost.name}", f"dlq.{lost.name}"
    topic_id, _ = node.ensure_topic(name), node.ensure_topic(dead)
    node.admin.succeed("IncrementalAlterConfigs", 1, **requests.set_config(2, dead, *CONSENT, "true"))
    needed = {Op.READ: acl("allow", Op.READ, Kind.TOPIC, name), Op.WRITE: acl("allow", Op.WRITE, Kind.TOPIC, dead)}
    node.set_acls(acl("allow", Op.ALL, Kind.GROUP, name), *needed.values())
    client, member = node.connect("allow"), dict(GroupId=name, MemberId="m")
    for key, value in (DEAD_LETTERS, dead), (COPY_RECORD, "true"), ("ottla.share.dead.letter.owner", None):
        client.succeed("IncrementalAlterConfigs", 1, **requests.set_config(32, name, key, value))
    node.set_acls(*(granted for op, granted in needed.items() if op != lost))
    node.admin.succeed("Produce", 12, **requests.produce(name))
    node.retry("AlterShareGroupOffsets", 0, dict(GroupId=name, Topics=[dict(TopicName=name, Partitions=[{}])]))
    node.admin.succeed("ShareFetch", 2, **member, **_ONE_RECORD, Topics=[dict(TopicId=topic_id, Partitions=[{}])])
    reject = [dict(TopicId=topic_id, Partitions=[dict(AcknowledgementBatches=[dict(AcknowledgeTypes=[3])])])]
    node.admin.succeed("ShareAcknowledge", 2, **member, ShareSessionEpoch=1, Topics=reject)
    until("a decision", 20, lambda: copies() or f"lacks {lost.name} on topic" in node.log(1))
    assert not copies()
    node.admin.succeed("CreateAcls", 3, Creations=[needed[lost]])
    until("the copy", 20, copies)


def test_a_share_session_is_throttled_and_loses_a_topic_whose_acl_is_revoked(node: AuthorizedNode) -> None:
    topic_id, group = node.ensure_topic("queued"), acl("allow", Op.READ, Kind.GROUP, "queue")
    node.admin.succeed("Produce", 12, **requests.produce("queued", 105_000))
    node.retry("AlterShareGroupOffsets", 0, dict(GroupId="queue", Topics=[dict(TopicName="queued", Partitions=[{}])]))
    node.admin.succeed("AlterClientQuotas", 1, **requests.set_quota({"client-id": "q"}, "consumer_byte_rate", 10_000))
    node.set_acls(group, acl("allow", Op.READ, Kind.TOPIC, "queued"))
    client, member = node.connect("allow", "q"), dict(GroupId="queue", MemberId="m")
    fetched = client.succeed("ShareFetch", 2, **member, **_ONE_RECORD, Topics=[dict(TopicId=topic_id, Partitions=[{}])])
    node.admin.succeed("AlterClientQuotas", 1, **requests.set_quota({"client-id": "q"}, "consumer_byte_rate", None))
    assert fetched["ThrottleTimeMs"] > 0
    assert fetched["Responses"][0]["Partitions"][0]["AcquiredRecords"]
    node.set_acls(group)
    assert errors(client.call("ShareFetch", 2, **member, ShareSessionEpoch=1, MaxRecords=1)) == _TOPIC_DENIED
    accept = [dict(TopicId=topic_id, Partitions=[dict(AcknowledgementBatches=[dict(AcknowledgeTypes=[1])])])]
    assert errors(client.call("ShareAcknowledge", 2, **member, ShareSessionEpoch=2, Topics=accept)) == _TOPIC_DENIED


def test_changing_share_group_offsets_needs_read_permission_on_the_topic(node: AuthorizedNode) -> None:
    node.ensure_topic("reset")
    group, topic = acl("allow", Op.ALL, Kind.GROUP, "reset"), dict(TopicName="reset")
    for op, expected in (Op.DESCRIBE, _TOPIC_DENIED), (Op.READ, set()):
        node.set_acls(group, acl("allow", op, Kind.TOPIC, "reset"))
        for api, entry in ("AlterShareGroupOffsets", topic | dict(Partitions=[{}])), ("DeleteShareGroupOffsets", topic):
            assert errors(node.connect("allow").call(api, 0, GroupId="reset", Topics=[entry])) == expected
