"""Drives a consumer group by sending individual requests to its coordinator."""

import socket
import struct
from typing import Any

from harness.waiting import until
from protocol.contract import codec
from protocol.contract.codec import Api, Record


def subscription(topic: str) -> bytes:
    """Encodes a v0 consumer protocol subscription to one topic, without user data."""
    return struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", -1)


#: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
_NOT_AVAILABLE = 15
_COORDINATOR_NOT_READY = (14, _NOT_AVAILABLE, 16)
_UNKNOWN_MEMBER = 25


class Connection:
    """Sends config requests over one connection to one broker."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._socket = socket.create_connection(address, timeout=30)
        self._waiting: list[tuple[Api, int]] = []

    def send(self, api: Api, version: int, **values: Any) -> None:
        """Sends a request without waiting."""
        self._socket.sendall(codec.encode(api, version, len(self._waiting), values))
        self._waiting.append((api, version))

    def receive(self) -> Record:
        """Returns the response to the oldest pending request."""
        api, version = self._waiting.pop(0)
        (length,) = struct.unpack(">i", self._exactly(4))
        return codec.decode(api, version, self._exactly(length))

    def call(self, api: Api, version: int, **values: Any) -> Record:
        """Sends a request and returns its response."""
        self.send(api, version, **values)
        return self.receive()

    def close(self) -> None:
        """Closes the connection."""
        self._socket.close()

    def _exactly(self, size: int) -> bytes:
        found = b""
        while len(found) < size:
            part = self._socket.recv(size - len(found))
            if not part:
                raise ConnectionError("the broker closed the connection")
            found += part
        return found


class Group:
    """Sends requests for one group to its coordinator."""

    def __init__(self, bootstrap: str, name: str, topic: str) -> None:
        self.name, self.topic = name, topic
        self._bootstrap = bootstrap.split(",")[0].rsplit(":", 1)
        self._address = until(f"a coordinator of {name}", 60, self._find, poll_s=0.1)
        self._connections = [self.connect()]
        until(f"{name} loaded", 60, lambda: self.fetch()["error"] not in _COORDINATOR_NOT_READY, poll_s=0.1)

    def connect(self) -> Connection:
        """Opens another connection to the coordinator, since a pending JoinGroup blocks its connection."""
        return Connection(self._address)

    def call(self, api: Api, version: int, **values: Any) -> Record:
        """Sends a request with this group's id and returns the response."""
        return self._connections[0].call(api, version, group=self.name, **values)

    def join(self, version: int = 9, connection: Connection | None = None, **values: Any) -> Record:
        """Sends JoinGroup with consumer defaults. With `connection`, sends it there and does not wait."""
        defaults = {
            "group": self.name, "session_timeout": 6_000, "rebalance_timeout": 6_000, "member": "",
            "protocol_type": "consumer", "protocols": [{"name": "range", "metadata": subscription(self.topic)}],
        }

        def attempt() -> Record | None:
            response = self._connections[0].call(codec.JOIN, version, **(defaults | values))
            # A client must retry while the expiry of an empty group is being written.
            return None if response["error"] == _NOT_AVAILABLE else response

        if connection is None:
            return until(f"an available coordinator of {self.name}", 10, attempt)
        connection.send(codec.JOIN, version, **(defaults | values))
        return {}

    def new_member(self, version: int = 9, **values: Any) -> str:
        """Sends a first JoinGroup and returns the member id assigned with MEMBER_ID_REQUIRED."""
        response = self.join(version, **values)
        if response["error"] != 79:
            raise AssertionError(f"MEMBER_ID_REQUIRED was expected, not {response['error']}")
        return str(response["member"])

    def stable(self, **values: Any) -> tuple[str, int]:
        """Joins and syncs one member, making the group Stable. Returns the member id and generation."""
        joined = self.admitted(**values)
        member, generation = str(joined["member"]), int(joined["generation"])
        synced = self.sync(member, generation)
        if (joined["error"], synced["error"]) != (0, 0):
            raise AssertionError(f"no stable group: {joined}, {synced}")
        return member, generation

    def admitted(self, version: int = 9, **values: Any) -> Record:
        """Joins as a new dynamic member and returns the final JoinGroup response."""
        for _ in range(5):
            joined = self.join(version, member=self.new_member(version, **values), **values)
            # Retry: Kafka's periodic cleanup may delete a group without offsets, including its pending member id.
            if joined["error"] != _UNKNOWN_MEMBER:
                break
        return joined

    def sync(self, member: str, generation: int, version: int = 5, **values: Any) -> Record:
        """Sends SyncGroup, by default as a leader that gives itself a one-byte assignment."""
        defaults = {
            "generation": generation, "member": member, "protocol_type": "consumer", "protocol": "range",
            "assignments": [{"member": member, "assignment": b"a"}],
        }
        return self.call(codec.SYNC, version, **(defaults | values))

    def heartbeat(self, member: str, generation: int, **values: Any) -> int:
        """Sends Heartbeat and returns the error code."""
        return int(self.call(codec.HEARTBEAT, 4, member=member, generation=generation, **values)["error"])

    def commit(self, version: int = 8, topic: str | None = None, partition: int = 0, **values: Any) -> int:
        """Commits one partition's offset and returns the error code."""
        row = {"index": partition, "offset": 5, "epoch": -1, "metadata": values.pop("metadata", "")}
        defaults = {
            "generation": -1, "member": "", "retention": -1,
            "topics": [{"name": topic or self.topic, "partitions": [row]}],
        }
        response = self.call(codec.COMMIT, version, **(defaults | values))
        return int(response["topics"][0]["partitions"][0]["error"])

    def fetch(self, version: int = 7, partition: int = 0) -> Record:
        """Sends OffsetFetch for one partition and returns its entry in the response."""
        wanted = [{"name": self.topic, "partitions": [partition]}]
        if version < 8:
            response = self.call(codec.FETCH, version, topics=wanted)
        else:
            group = {"group": self.name, "member": None, "member_epoch": -1, "topics": wanted}
            response = self._connections[0].call(codec.FETCH, version, groups=[group])["groups"][0]
        if response.get("error"):
            return {"error": response["error"]}
        row: Record = response["topics"][0]["partitions"][0]
        return row

    def describe(self, version: int = 6) -> Record:
        """Returns the group's entry in a DescribeGroups response."""
        row: Record = self._connections[0].call(codec.DESCRIBE, version, groups=[self.name])["groups"][0]
        return row

    def delete(self) -> int:
        """Deletes the group and returns the error code."""
        return int(self._connections[0].call(codec.DELETE, 2, groups=[self.name])["groups"][0]["error"])

    def delete_offset(self, topic: str | None = None) -> Record:
        """Sends OffsetDelete for partition 0 and returns the response."""
        topics = [{"name": topic or self.topic, "partitions": [{"index": 0}]}]
        return self.call(codec.DELETE_OFFSETS, 0, topics=topics)

    def listed(self, version: int = 5, **filters: Any) -> Record | None:
        """Returns the group's entry in a ListGroups response, or None if it is not listed."""
        groups = self._connections[0].call(codec.LIST, version, **({"states": [], "types": []} | filters))["groups"]
        return next((row for row in groups if row["group"] == self.name), None)

    def leave(self, *members: Record) -> Record:
        """Sends LeaveGroup v5 and returns the response."""
        return self.call(codec.LEAVE, 5, members=list(members))

    def _find(self) -> tuple[str, int] | None:
        connection = Connection((self._bootstrap[0], int(self._bootstrap[1])))
        try:
            found = connection.call(codec.FIND, 1, key=self.name, type=0)
        finally:
            connection.close()
        return (found["host"], found["port"]) if found["error"] == 0 else None
