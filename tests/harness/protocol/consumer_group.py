"""Members of consumer groups (KIP-848) that send hand-built requests."""

import uuid
from typing import Any

from harness.codec import Client, Message, errors

#: The heartbeat fields with which a member reports no change.
UNCHANGED = dict(
    InstanceId=None, RackId=None, RebalanceTimeoutMs=-1, SubscribedTopicNames=None, SubscribedTopicRegex=None,
    ServerAssignor=None, TopicPartitions=None,
)
JOIN = UNCHANGED | dict(MemberEpoch=0, RebalanceTimeoutMs=60_000, TopicPartitions=[])


def indexes(topics: list[Message]) -> list[int]:
    """Returns the sorted partition indexes of all topics of an assignment."""
    return sorted(index for topic in topics for index in topic["Partitions"])


class Member:
    """A member that remembers the epoch and assignment of its last successful response."""

    def __init__(self, client: Client, group: str, topics: list[str], **join: Any) -> None:
        self.client, self.group, self.id = client, group, uuid.uuid4().hex
        self.epoch = 0
        self.assignment: list[Message] = []
        self._join = JOIN | dict(SubscribedTopicNames=topics) | join

    @property
    def partitions(self) -> list[int]:
        """The assigned partition indexes."""
        return indexes(self.assignment)

    def beat(self, **fields: Any) -> Message:
        """Sends a heartbeat in which only `fields` have changed."""
        request = UNCHANGED | dict(GroupId=self.group, MemberId=self.id, MemberEpoch=self.epoch) | fields
        response = self.client.call("ConsumerGroupHeartbeat", 1, **request)
        if not response["ErrorCode"]:
            self.epoch = response["MemberEpoch"]
            if response["Assignment"] is not None:
                self.assignment = response["Assignment"]["TopicPartitions"]
        return response

    def join(self, **fields: Any) -> Message:
        """Sends the first heartbeat."""
        return self.beat(**self._join | fields)

    def acknowledge(self) -> list[int]:
        """Joins, or reports that the member owns exactly its assignment. Returns the new partitions."""
        response = self.beat(TopicPartitions=self.assignment) if self.epoch else self.join()
        assert not errors(response), response
        return self.partitions

    def commit(self, topic: str, partitions: list[int], epoch: int | None = None, version: int = 9) -> set[int]:
        """Commits offset 7 and returns the error codes."""
        rows = [dict(PartitionIndex=index, CommittedOffset=7) for index in partitions]
        return errors(self.client.call(
            "OffsetCommit", version, GroupId=self.group, MemberId=self.id, GroupInstanceId=None,
            GenerationIdOrMemberEpoch=epoch or self.epoch, Topics=[dict(Name=topic, Partitions=rows)],
        ))
