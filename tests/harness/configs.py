"""Config requests in their latest versions, which can also carry input that tools would reject."""

from collections.abc import Sequence
from dataclasses import dataclass

from harness.codec import Client, Message

TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = 0, 1, 2, 3
DYNAMIC_TOPIC, DYNAMIC_BROKER, DYNAMIC_DEFAULT, STATIC, DEFAULT, DYNAMIC_LOGGER = 1, 2, 3, 4, 5, 6

#: Resource type and name.
Resource = tuple[int, str]


@dataclass(frozen=True)
class Entry:
    """One config entry of a DescribeConfigs response."""

    name: str
    value: str | None
    read_only: bool
    source: int
    sensitive: bool
    #: The (name, value, source) of each config synonym.
    synonyms: tuple[tuple[str, str | None, int], ...]
    type: int
    documentation: str | None


class ConfigRequests(Client):
    """Sends config requests over one connection to one broker."""

    def alter(
        self, changes: Sequence[tuple[Resource, Sequence[tuple[str, str | None]]]], validate_only: bool = False
    ) -> list[int]:
        """Sends AlterConfigs and returns the error code of each resource."""
        return self._alter("AlterConfigs", 2, ("Name", "Value"), changes, validate_only)

    def alter_incrementally(
        self, changes: Sequence[tuple[Resource, Sequence[tuple[str, int, str | None]]]], validate_only: bool = False
    ) -> list[int]:
        """Sends IncrementalAlterConfigs and returns the error code of each resource."""
        return self._alter("IncrementalAlterConfigs", 1, ("Name", "ConfigOperation", "Value"), changes, validate_only)

    def list_resources(self, version: int, kinds: Sequence[int] = ()) -> tuple[int, list[Resource]]:
        """Sends ListConfigResources and returns the error code and resources. In v0, each resource type is -1."""
        response = self.call("ListConfigResources", version, ResourceTypes=kinds)
        rows = response["ConfigResources"]
        return response["ErrorCode"], [(row.get("ResourceType", -1), row["ResourceName"]) for row in rows]

    def describe(self, resource: Resource, keys: Sequence[str] | None = None) -> tuple[int, dict[str, Entry]]:
        """Sends DescribeConfigs with synonyms and documentation. Returns the error code and the entries by name."""
        wanted = [dict(ResourceType=resource[0], ResourceName=resource[1], ConfigurationKeys=keys)]
        response = self.call("DescribeConfigs", 4, Resources=wanted, IncludeSynonyms=True, IncludeDocumentation=True)
        (result,) = response["Results"]
        return result["ErrorCode"], {row["Name"]: _entry(row) for row in result["Configs"]}

    def value(self, resource: Resource, key: str) -> tuple[str | None, int]:
        """Returns the value and source of one config."""
        _, entries = self.describe(resource, [key])
        return entries[key].value, entries[key].source

    def _alter(self, api: str, version: int, names: Sequence[str], changes: Sequence, validate_only: bool) -> list[int]:
        resources = [
            dict(ResourceType=kind, ResourceName=name, Configs=[dict(zip(names, row, strict=True)) for row in configs])
            for (kind, name), configs in changes
        ]
        response = self.call(api, version, Resources=resources, ValidateOnly=validate_only)
        return [row["ErrorCode"] for row in response["Responses"]]


def _entry(row: Message) -> Entry:
    synonyms = tuple((synonym["Name"], synonym["Value"], synonym["Source"]) for synonym in row["Synonyms"])
    return Entry(
        row["Name"], row["Value"], row["ReadOnly"], row["ConfigSource"], row["IsSensitive"], synonyms,
        row["ConfigType"], row["Documentation"],
    )
