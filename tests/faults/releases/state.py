"""Everything that clients can read from a cluster, as JSON values that are the same in every release."""

import hashlib
from typing import Any

from kafka.record.default_records import DefaultRecord
from kafka.sasl.scram import ScramClient

from faults.releases.archive import ReleaseCluster
from harness import requests
from harness.bucket.mirror import contents
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.clients.rest import RegistryError, Rest
from harness.codec import Address, Client, Message, errors
from harness.codes import Code
from harness.protocol.brokers import GROUP, TRANSACTION
from harness.protocol.partition import EARLIEST

State = dict[str, Any]
#: Types of config resources.
TOPIC_CONFIG, BROKER_CONFIG, GROUP_CONFIG = 2, 4, 32
#: The mechanisms by their numbers in requests.
MECHANISMS = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}


def observe(site: Site) -> State:
    """Reads the whole state. It changes nothing."""
    metadata = ask(site, "Metadata", 12, Topics=None)
    topics = sorted(metadata["Topics"], key=lambda topic: topic["Name"])
    own = [topic for topic in topics if not topic["Name"].startswith("_")]
    return {
        "cluster id": metadata["ClusterId"],
        "topics": {topic["Name"]: _topic(site, topic) for topic in own},
        "partitions": {
            f"{topic['Name']}-{index}": partition_state(Topic(site, topic=topic["Name"], index=index))
            for topic in own for index in range(len(topic["Partitions"]))
        },
        "groups": groups(site),
        "transactions": transactions(site),
        "broker configs": {
            name or "all": _configs(site, BROKER_CONFIG, name) for name in ("", *map(str, site.addresses))
        },
        "acls": _acls(site),
        "quotas": _quotas(site),
        "users": _users(site),
        "schemas": schemas(site),
    }


def flatten(state: State, prefix: str = "") -> State:
    """Returns the state without nested objects, so that a failed comparison shows only what differs."""
    flat = {}
    for key, value in state.items():
        flat |= flatten(value, f"{prefix}{key}: ") if isinstance(value, dict) else {prefix + key: value}
    return flat


def ask(site: Site, api: str, version: int, node: int = 1, **fields: Any) -> Message:
    """Sends a request that must succeed."""
    response = site.call(lambda: node, api, version, **fields)
    assert not errors(response), f"{api}: {response}"
    return response


def line(offset: int, timestamp: int, key: bytes, value: bytes | None, headers: list[tuple[str, bytes]]) -> str:
    """Returns a record as the state lists it."""
    words = [key.decode(), "(tombstone)" if value is None else value.decode()]
    return " ".join([str(offset), str(timestamp), *words, *(f"{name}={data.decode()}" for name, data in headers)])


def partition_state(partition: Topic) -> State:
    """Returns a partition's offsets, its records at both isolation levels, and its producers."""
    stable, end, stored = contents(partition)
    is_compacted = partition.configs()["cleanup.policy"] == "compact"
    records = list(partition.records(committed=False))
    committed = {record.offset for record in partition.records()}
    return {
        "log start offset": partition.offset(EARLIEST), "last stable offset": stable, "high watermark": end,
        "read_uncommitted": list(map(_line, records)),
        "hidden from read_committed": [record.offset for record in records if record.offset not in committed],
        # Each replica compacts by itself, and stamps its own time into a batch with a tombstone.
        "sha256 of the batches": None if is_compacted else hashlib.sha256(b"".join(stored)).hexdigest()[:16],
        "offsets by time": " ".join(str(partition.offset(record.timestamp, False)) for record in records[::5]),
        "producers": sorted(
            "id {ProducerId}, epoch {ProducerEpoch}, sequence {LastSequence}, open at {CurrentTxnStartOffset}"
            .format(**producer) for producer in partition.producers()
        ),
    }


def groups(site: Site) -> State:
    """Returns each group's type, configs and offsets, and the members of classic groups."""
    listed = [group for node in site.addresses for group in ask(site, "ListGroups", 5, node)["Groups"]]
    return {name: _group(site, name, kind) for name, kind in sorted((it["GroupId"], it["GroupType"]) for it in listed)}


def transactions(site: Site) -> State:
    """Returns the state of each transactional id."""
    listed = (ask(site, "ListTransactions", 0, node)["TransactionStates"] for node in site.addresses)
    found = {}
    for name in sorted(row["TransactionalId"] for rows in listed for row in rows):
        node = site.coordinator(name, TRANSACTION)
        (row,) = ask(site, "DescribeTransactions", 0, node, TransactionalIds=[name])["TransactionStates"]
        text = "{TransactionState}, id {ProducerId}, epoch {ProducerEpoch}, timeout {TransactionTimeoutMs}"
        found[name] = " ".join([text.format(**row), *sorted(topic["Topic"] for topic in row["Topics"])])
    return found


def schemas(site: Site) -> State:
    """Returns the registry's subjects with all their versions, and its compatibility levels."""
    rest = registry(site)
    live, found = rest("GET /subjects"), {"compatibility": rest("GET /config")["compatibilityLevel"]}
    for subject in sorted(rest("GET /subjects?deleted=true")):
        level = rest(f"GET /config/{subject}?defaultToGlobal=true")["compatibilityLevel"]
        found[subject] = [level if subject in live else "deleted"]
        for version in rest(f"GET /subjects/{subject}/versions?deleted=true"):
            row = rest(f"GET /subjects/{subject}/versions/{version}?deleted=true")
            found[subject].append(f"version {version}, id {row['id']}: {row['schema']}")
    return found


def registry(site: Site) -> Rest:
    """Returns the first node's registry, once it has loaded its topic."""
    rest = Rest(site.cluster.nodes[1].registry)

    def responds() -> bool:
        try:
            return rest("GET /subjects") is not None
        except OSError:
            return False
        except RegistryError as error:
            assert str(error.args[0]).startswith("5"), error
            return False

    until("the schema registry", responds)
    return rest


def logins(cluster: ReleaseCluster, attempts: list[str]) -> dict[str, str]:
    """Tries each "USER PASSWORD MECHANISM" at the last node. Returns "refused", or the topics that it may list."""
    address = cluster.login_addresses[cluster.node_ids[-1]]
    return {attempt: _login(address, *attempt.split()) for attempt in attempts}


def _login(address: Address, user: str, password: str, mechanism: str) -> str:
    scram = ScramClient(user, password, mechanism)
    with Client(address) as client:
        client.succeed("SaslHandshake", 1, Mechanism=mechanism)
        response = client.call("SaslAuthenticate", 1, AuthBytes=scram.first_message())
        if not response["ErrorCode"]:
            scram.process_server_first_message(response["AuthBytes"])
            response = client.call("SaslAuthenticate", 1, AuthBytes=scram.final_message())
        if response["ErrorCode"]:
            assert response["ErrorCode"] == Code.SASL_AUTHENTICATION_FAILED, response
            return "refused"
        scram.process_server_final_message(response["AuthBytes"])
        return " ".join(["sees", *sorted(topic["Name"] for topic in client.call("Metadata", 4, Topics=None)["Topics"])])


def _line(record: DefaultRecord) -> str:
    return line(record.offset, record.timestamp, record.key, record.value, record.headers)


def _topic(site: Site, topic: Message) -> State:
    partitions = sorted(topic["Partitions"], key=lambda partition: partition["PartitionIndex"])
    return {
        "id": topic["TopicId"].hex(),
        "replicas": " ".join(",".join(map(str, partition["ReplicaNodes"])) for partition in partitions),
        "configs": _configs(site, TOPIC_CONFIG, topic["Name"]),
    }


def _configs(site: Site, kind: int, name: str) -> list[str]:
    node = int(name) if kind == BROKER_CONFIG and name else 1
    resource = dict(ResourceType=kind, ResourceName=name, ConfigurationKeys=None)
    (result,) = ask(site, "DescribeConfigs", 4, node, Resources=[resource])["Results"]
    # The `ConfigSource` of what was set for this very resource. Defaults may differ between releases.
    own = {TOPIC_CONFIG: 1, BROKER_CONFIG: 2 if name else 3, GROUP_CONFIG: 8}[kind]
    return sorted(f"{row['Name']}={row['Value']}" for row in result["Configs"] if row["ConfigSource"] == own)


def _group(site: Site, name: str, kind: str) -> State:
    node = site.coordinator(name, GROUP)
    found: State = {"type": kind.lower(), "configs": _configs(site, GROUP_CONFIG, name)}
    if found["type"] == "share":
        (group,) = ask(site, "DescribeShareGroupOffsets", 0, node, Groups=[dict(GroupId=name, Topics=None)])["Groups"]
        text, topics = "{TopicName}-{PartitionIndex} {StartOffset}", group["Topics"]
    else:
        text = "{Name}-{PartitionIndex} {CommittedOffset} {Metadata!r}"
        topics = ask(site, "OffsetFetch", 7, node, GroupId=name, Topics=None)["Topics"]
    found["offsets"] = sorted(text.format(**topic, **row) for topic in topics for row in topic["Partitions"])
    if found["type"] == "classic":
        (group,) = ask(site, "DescribeGroups", 5, node, Groups=[name])["Groups"]
        found["members"] = [f"{row['MemberId']} {row['MemberAssignment'].hex()}" for row in group["Members"]]
    return found


def _acls(site: Site) -> list[str]:
    text = "{Principal} {Host} permission {PermissionType} operation {Operation} on {ResourceType} {PatternType}"
    return sorted(
        f"{text.format(**resource, **acl)} {resource['ResourceName']}"
        for resource in ask(site, "DescribeAcls", 3, **requests.ALL_ACLS)["Resources"] for acl in resource["Acls"]
    )


def _quotas(site: Site) -> list[str]:
    return sorted(
        " ".join(sorted("{EntityType}={EntityName}".format(**part) for part in entry["Entity"]))
        + " {Key}={Value}".format(**value)
        for entry in ask(site, "DescribeClientQuotas", 1)["Entries"] for value in entry["Values"]
    )


def _users(site: Site) -> list[str]:
    return sorted(
        f"{user['User']} {MECHANISMS[info['Mechanism']]} {info['Iterations']}"
        for user in ask(site, "DescribeUserScramCredentials", 0, Users=None)["Results"]
        for info in user["CredentialInfos"]
    )
