"""Drives a classic group by sending individual requests to its coordinator."""

import struct
from collections.abc import Sequence
from typing import Any

from harness import raw
from harness.codec import Address, Client, Message
from harness.codes import Code
from harness.requests import only_partition
from harness.waiting import until

_NOT_READY = (Code.COORDINATOR_LOAD_IN_PROGRESS, Code.COORDINATOR_NOT_AVAILABLE, Code.NOT_COORDINATOR)


def subscription(topic: str) -> bytes:
    """Encodes a v0 consumer protocol subscription to one topic, without user data."""
    return struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", -1)


class Group:
    """Sends requests for one group to its coordinator. `fields` override the defaults of a request."""

    def __init__(self, bootstrap: str, name: str, topic: str) -> None:
        self.name, self.topic = name, topic
        host, port = bootstrap.split(",")[0].rsplit(":", 1)
        self._address = until(f"a coordinator of {name}", 60, lambda: self._find((host, int(port))), poll_s=0.1)
        self._client = self.connect()
        until(f"{name} loaded", 60, lambda: self.fetch()["ErrorCode"] not in _NOT_READY, poll_s=0.1)

    def connect(self) -> Client:
        """Opens another connection to the coordinator, since a pending JoinGroup blocks its connection."""
        return Client(self._address, "contract")

    def call(self, api: str, version: int, **fields: Any) -> Message:
        """Sends a request with this group's id and returns the response."""
        return self._client.call(api, version, **{"GroupId": self.name} | fields)

    def join(
        self, version: int = 9, connection: Client | None = None, member: str = "", instance: str | None = None,
        **fields: Any,
    ) -> Message:
        """Sends JoinGroup with consumer defaults. With `connection`, sends it there and does not wait."""
        request = dict(
            GroupId=self.name, SessionTimeoutMs=6_000, RebalanceTimeoutMs=6_000, MemberId=member,
            GroupInstanceId=instance, ProtocolType="consumer", Reason=None,
            Protocols=[dict(Name="range", Metadata=subscription(self.topic))],
        ) | fields

        def attempt() -> Message | None:
            response = self.call("JoinGroup", version, **request)
            # A client must retry while the expiry of an empty group is being written.
            return None if response["ErrorCode"] == Code.COORDINATOR_NOT_AVAILABLE else response

        if connection is None:
            return until(f"an available coordinator of {self.name}", 10, attempt)
        connection.send("JoinGroup", version, **request)
        return {}

    def new_member(self, version: int = 9, **fields: Any) -> str:
        """Sends a first JoinGroup and returns the member id assigned with MEMBER_ID_REQUIRED."""
        response = self.join(version, **fields)
        assert response["ErrorCode"] == Code.MEMBER_ID_REQUIRED, response
        return response["MemberId"]

    def stable(self, **fields: Any) -> tuple[str, int]:
        """Joins and syncs one member, making the group Stable. Returns the member id and generation."""
        joined = self.admitted(**fields)
        member, generation = joined["MemberId"], joined["GenerationId"]
        synced = self.sync(member, generation)
        assert (joined["ErrorCode"], synced["ErrorCode"]) == (0, 0), f"no stable group: {joined}, {synced}"
        return member, generation

    def admitted(self, version: int = 9, **fields: Any) -> Message:
        """Joins as a new dynamic member and returns the final JoinGroup response."""
        for _ in range(5):
            joined = self.join(version, member=self.new_member(version, **fields), **fields)
            # Retry: Kafka's periodic cleanup may delete a group without offsets, including its pending member id.
            if joined["ErrorCode"] != Code.UNKNOWN_MEMBER_ID:
                break
        return joined

    def sync(
        self, member: str, generation: int, version: int = 5, instance: str | None = None, **fields: Any
    ) -> Message:
        """Sends SyncGroup, by default as a leader that gives itself a one-byte assignment."""
        request = dict(
            GenerationId=generation, MemberId=member, GroupInstanceId=instance, ProtocolType="consumer",
            ProtocolName="range", Assignments=[dict(MemberId=member, Assignment=b"a")],
        )
        return self.call("SyncGroup", version, **request | fields)

    def heartbeat(self, member: str, generation: int, instance: str | None = None, version: int = 4) -> int:
        """Sends Heartbeat and returns the error code."""
        request = dict(MemberId=member, GenerationId=generation, GroupInstanceId=instance)
        return self.call("Heartbeat", version, **request)["ErrorCode"]

    def commit(
        self, version: int = 8, topic: str | None = None, partition: int = 0, member: str = "", generation: int = -1,
        instance: str | None = None, metadata: str = "", retention: int = -1,
    ) -> int:
        """Commits offset 5 of one partition and returns the error code."""
        row = dict(PartitionIndex=partition, CommittedOffset=5, CommittedLeaderEpoch=-1, CommittedMetadata=metadata)
        response = self.call(
            "OffsetCommit", version, GenerationIdOrMemberEpoch=generation, MemberId=member, GroupInstanceId=instance,
            RetentionTimeMs=retention, Topics=[dict(Name=topic or self.topic, Partitions=[row])],
        )
        return only_partition(response)["ErrorCode"]

    def fetch(self, version: int = 7, partition: int = 0) -> Message:
        """Sends OffsetFetch for one partition and returns its entry in the response."""
        wanted = [dict(Name=self.topic, PartitionIndexes=[partition])]
        group = dict(GroupId=self.name, MemberId=None, MemberEpoch=-1, Topics=wanted)
        response = self.call("OffsetFetch", version, Topics=wanted, Groups=[group])
        (response,) = response.get("Groups", [response])
        return response if response.get("ErrorCode") else only_partition(response)

    def describe(self, version: int = 6) -> Message:
        """Returns the group's entry in a DescribeGroups response."""
        return self._client.call("DescribeGroups", version, Groups=[self.name])["Groups"][0]

    def delete(self) -> int:
        """Deletes the group and returns the error code."""
        return self._client.call("DeleteGroups", 2, GroupsNames=[self.name])["Results"][0]["ErrorCode"]

    def delete_offset(self, topic: str | None = None) -> Message:
        """Sends OffsetDelete for partition 0 and returns the response."""
        return self.call("OffsetDelete", 0, Topics=[dict(Name=topic or self.topic, Partitions=[{}])])

    def listed(self, version: int = 5, states: Sequence[str] = (), types: Sequence[str] = ()) -> Message | None:
        """Returns the group's entry in a ListGroups response, or None if it is not listed."""
        groups = self._client.call("ListGroups", version, StatesFilter=states, TypesFilter=types)["Groups"]
        return next((row for row in groups if row["GroupId"] == self.name), None)

    def leave(self, *members: Message, version: int = 5) -> Message:
        """Sends LeaveGroup and returns the response. Before version 3 only the first member leaves."""
        rows = [dict(GroupInstanceId=None, Reason=None) | member for member in members]
        return self.call("LeaveGroup", version, MemberId=members[0]["MemberId"], Members=rows)

    def _find(self, bootstrap: Address) -> Address | None:
        found = raw.call(bootstrap, "FindCoordinator", 1, 30, Key=self.name)
        return None if found["ErrorCode"] else (found["Host"], found["Port"])
