"""Hand-driven members of a streams group (KIP-1071)."""

from typing import Any

from harness import requests
from harness.codec import Client, Message
from harness.waiting import until

#: Tasks as (subtopology id, partition).
Tasks = set[tuple[str, int]]
_UNCHANGED = dict.fromkeys((
    "InstanceId", "RackId", "ActiveTasks", "StandbyTasks", "WarmupTasks", "ProcessId", "ClientTags", "TaskOffsets",
    "TaskEndOffsets",
)) | dict(RebalanceTimeoutMs=-1)


def join_request(group: str, member: str, subtopologies: list[Message]) -> Message:
    """Returns the first heartbeat of a member in its own process. Subtopology ids count from "0"."""
    numbered = [dict(SubtopologyId=str(index)) | fields for index, fields in enumerate(subtopologies)]
    return _UNCHANGED | dict(
        GroupId=group, MemberId=member, ProcessId=member, RebalanceTimeoutMs=60_000, EndpointInformationEpoch=-1,
        Topology=dict(Subtopologies=numbered), ActiveTasks=[], StandbyTasks=[], WarmupTasks=[], ClientTags=[],
    )


def tasks(rows: list[Message], key: str = "SubtopologyId") -> Tasks:
    """Flattens rows that have a name in `key` and a list of partitions."""
    return {(row[key], partition) for row in rows for partition in row["Partitions"]}


def _rows(owned: Tasks) -> list[Message]:
    return [dict(SubtopologyId=name, Partitions=[index for of, index in owned if of == name]) for name in dict(owned)]


class Application:
    """A group that assigns without delay. Its topics are named `GROUP-SUFFIX`."""

    def __init__(self, client: Client, group: str) -> None:
        self.client, self.group = client, group
        self.configure("initial.rebalance.delay.ms", 0)
        self.configure("assignment.interval.ms", 0)
        self.source = self.create("in", 4)
        self.topology = [dict(SourceTopics=[self.source])]

    def configure(self, key: str, value: int) -> None:
        """Sets the group config `streams.KEY`."""
        key = f"streams.{key}"
        self.client.succeed("IncrementalAlterConfigs", 1, **requests.set_config(32, self.group, key, str(value)))
        until(key, 10, lambda: self.config(32, self.group, key) == str(value))

    def config(self, resource_type: int, name: str, key: str) -> str:
        resource = dict(ResourceType=resource_type, ResourceName=name, ConfigurationKeys=[key])
        return self.client.succeed("DescribeConfigs", 4, Resources=[resource])["Results"][0]["Configs"][0]["Value"]

    def create(self, suffix: str, partitions: int) -> str:
        """Creates a topic and returns its name."""
        self.client.succeed("CreateTopics", 7, **requests.create_topic(f"{self.group}-{suffix}", partitions))
        until("the topic", 10, lambda: self.metadata(suffix)["Partitions"])
        return f"{self.group}-{suffix}"

    def metadata(self, suffix: str) -> Message:
        return self.client.call("Metadata", 12, Topics=[dict(Name=f"{self.group}-{suffix}")])["Topics"][0]

    def internal(self, suffix: str, **fields: Any) -> Message:
        """Returns an internal topic for a topology."""
        return dict(Name=f"{self.group}-{suffix}", ReplicationFactor=-1) | fields

    def join(self, name: str, **fields: Any) -> "Member":
        member = Member(self, name)
        member.send(**join_request(self.group, name, self.topology) | fields)
        return member

    def describe(self) -> Message:
        return self.client.call("StreamsGroupDescribe", 0, GroupIds=[self.group])["Groups"][0]

    def settle(self, *members: "Member") -> None:
        """Sends heartbeats until the group is stable, and checks that no task ever has two owners."""

        def is_stable() -> bool:
            for member in members:
                assert not member.beat()["ErrorCode"], member.last
                assert not any(member.active & other.active for other in members if other is not member)
            return not any(member.statuses for member in members) and self.describe()["GroupState"] == "Stable"

        until("a stable group", 20, is_stable)


class Member:
    """A stream thread that adopts each assignment at once. `last` is its latest response."""

    def __init__(self, app: Application, name: str) -> None:
        self.app, self.name, self.epoch = app, name, 0
        self.active: Tasks = set()
        self.standby: Tasks = set()
        self.last: Message = {}

    @property
    def statuses(self) -> dict[int, str]:
        return {row["StatusCode"]: row["StatusDetail"] for row in self.last["Status"]}

    def send(self, **fields: Any) -> Message:
        """Sends a heartbeat with only the given fields."""
        own = dict(GroupId=self.app.group, MemberId=self.name, MemberEpoch=self.epoch)
        self.last = self.app.client.call("StreamsGroupHeartbeat", 0, **_UNCHANGED | own | fields)
        self.epoch = self.last["MemberEpoch"] or self.epoch
        if self.last["ActiveTasks"] is not None:
            self.active, self.standby = tasks(self.last["ActiveTasks"]), tasks(self.last["StandbyTasks"])
        return self.last

    def beat(self, **fields: Any) -> Message:
        """Sends a heartbeat that reports the member's tasks."""
        return self.send(ActiveTasks=_rows(self.active), StandbyTasks=_rows(self.standby), WarmupTasks=[], **fields)

    def await_status(self, code: int, text: str = "") -> None:
        until(f"status {code} with {text!r}", 20, lambda: self.beat() and text in self.statuses.get(code, ()))
