"""Episodes of administrative requests."""

from harness import requests
from harness.codec import Message
from protocol.differential.episode import TIMESTAMP, Episode

TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
#: Valid and invalid values by resource type and key.
_CONFIGS = {
    TOPIC: {
        "retention.ms": ("-1", "9000000000000", "-2", "soon"), "cleanup.policy": ("delete", "compact", "shred"),
        "max.message.bytes": ("100000", " 200000 ", "-1"), "compression.type": ("zstd", "producer", "ZIP"),
        "min.compaction.lag.ms": ("5", "5000"), "max.compaction.lag.ms": ("1000", "0"), "no.such.key": ("1",),
        "max.decompressed.message.bytes": ("1000", "0"), "errors.deadletterqueue.group.enable": ("true", "yes"),
        "min.cleanable.dirty.ratio": ("0.25", "2"), "leader.replication.throttled.replicas": ("0:1", "*", "x"),
    },
    GROUP: {
        "consumer.session.timeout.ms": ("50000", "1", "x"), "consumer.heartbeat.interval.ms": ("6000", "99000"),
        "share.auto.offset.reset": ("earliest", "by_duration:PT1H", "first"), "no.such.key": ("1",),
        "share.isolation.level": ("read_committed", "none"), "share.delivery.count.limit": ("3", "1", "99"),
        "errors.deadletterqueue.topic.name": ("dlq.a", "__a"), "errors.deadletterqueue.copy.record.enable": ("true",),
        "streams.num.standby.replicas": ("1", "9"), "streams.assignor.name": ("sticky", "other"),
    },
    CLIENT_METRICS: {
        "interval.ms": ("1000", "1", "x"), "metrics": ("org.apache.kafka.", "a,b", "*"), "no.such.key": ("1",),
        "match": ("client_id=a.*", "client_id=(", "color=red"),
    },
}


def topics(e: Episode) -> None:
    names = e.names("a", "b", "c")

    def name() -> str:
        return e.one(e.choice(names), e.prefix + "missing", e.prefix + "in valid")

    def partitions() -> list[int]:
        return sorted(e.some([0, 1, 7]))

    def distinct() -> list[str]:
        return sorted({name(), name()})

    def new_topic(topic: str) -> Message:
        rows = [dict(PartitionIndex=e.one(0, 1), BrokerIds=e.one([1], [2], [1, 1], []))]
        size = dict(NumPartitions=e.one(2, 1, 0, -1, -2), ReplicationFactor=e.one(1, 2, 0, -1))
        placed = dict(NumPartitions=e.one(-1, 1), ReplicationFactor=-1, Assignments=rows)
        configs = e.one([], _settings(e, TOPIC), [dict(Name="retention.ms", Value=None)])
        return dict(Name=topic, Configs=configs, **e.one(size, placed))

    def create() -> None:
        rows = [new_topic(name()) for _ in range(e.one(1, 2))]
        e.call("CreateTopics", Topics=rows, timeoutMs=10_000, validateOnly=e.one(False, True))
        for row in e.call("Metadata", 10 + len(e.history) % 4, Topics=None)["Topics"]:
            e.topic_ids[row["Name"]] = row["TopicId"]

    def delete() -> None:
        chosen = e.one([name()], [name(), name()], [])
        rows = [e.one(dict(Name=it), dict(Name=None, TopicId=e.topic_id(it)), dict(Name=None)) for it in chosen]
        e.call("DeleteTopics", TopicNames=chosen, Topics=rows, TimeoutMs=10_000)

    def grow() -> None:
        assignments = e.one(None, [], [dict(BrokerIds=[1])], [dict(BrokerIds=[2])])
        row = dict(Name=name(), Count=e.choice([1, 2, 3, 4]), Assignments=assignments)
        e.call("CreatePartitions", Topics=[row] * e.one(1, 2), TimeoutMs=10_000, ValidateOnly=e.one(False, True))

    def metadata() -> None:
        version, chosen = e.version("Metadata"), distinct()
        by_id = [dict(Name=None, TopicId=e.topic_id(chosen[0]))]
        rows = [dict(Name=it) for it in chosen]
        e.call(
            "Metadata", version, Topics=e.one(rows, by_id, None, []) if version >= 12 else rows,
            IncludeTopicAuthorizedOperations=e.flip(), IncludeClusterAuthorizedOperations=e.flip(),
        )

    def describe() -> None:
        chosen = distinct()
        cursor = e.one(None, dict(TopicName=chosen[-1], PartitionIndex=e.choice([0, 1, 9, -1])))
        rows = [dict(Name=it) for it in chosen]
        e.call("DescribeTopicPartitions", Topics=rows, ResponsePartitionLimit=e.one(100, 1, 3), Cursor=cursor)

    def list_offsets() -> None:
        at = e.choice([-1, -2, -3, -4, -5, -6, 0, TIMESTAMP, TIMESTAMP + 1])
        fields = requests.list_offsets(name(), e.one(0, 1, 7), at, IsolationLevel=e.flip(), TimeoutMs=5000)
        fields["Topics"][0]["Partitions"][0]["CurrentLeaderEpoch"] = e.one(-1, 0, 3)
        e.call("ListOffsets", **fields)

    def fetch() -> None:
        topic = name()
        e.call(
            "Fetch",
            **requests.fetch(topic, e.topic_id(topic), e.one(0, 1, 7), e.choice([0, 2, 99]), IsolationLevel=e.flip()),
        )

    def delete_records() -> None:
        rows = [dict(PartitionIndex=it, Offset=e.choice([-1, 0, 1, 99, -2])) for it in partitions()]
        e.call("DeleteRecords", Topics=[dict(Name=name(), Partitions=rows)], TimeoutMs=5000)

    def epoch_offsets() -> None:
        rows = [
            dict(Partition=it, CurrentLeaderEpoch=e.one(-1, 0, 3), LeaderEpoch=e.one(0, 3, -1)) for it in partitions()
        ]
        e.call("OffsetForLeaderEpoch", ReplicaId=-1, Topics=[dict(Topic=name(), Partitions=rows)])

    def reassign() -> None:
        rows = [dict(PartitionIndex=it, Replicas=e.choice([[1], [2], [1, 1], [], [-1], None])) for it in partitions()]
        e.call(
            "AlterPartitionReassignments", TimeoutMs=5000, AllowReplicationFactorChange=e.flip(),
            Topics=[dict(Name=name(), Partitions=rows)],
        )

    def produce() -> None:
        """Produces a batch, but rarely to an unknown topic, because Ottla first waits for such a topic to appear."""
        existing = sorted(row["Name"] for row in e.ask(0, "Metadata", 1, Topics=None)["Topics"])
        if chosen := names if e.random() < 0.02 else existing:
            e.produce(e.choice(chosen), e.one(0, 0, 0, 1), 3)

    def indexes() -> list[Message]:
        return [dict(Name=name(), PartitionIndexes=partitions())]

    def numbers() -> list[Message]:
        return [dict(Topic=name(), Partitions=partitions())]

    e.create_topic(names[0])
    e.repeat(
        [
            create,
            create,
            delete,
            grow,
            metadata,
            describe,
            list_offsets,
            list_offsets,
            fetch,
            delete_records,
            epoch_offsets,
            reassign,
            produce, produce,
            lambda: e.call("ListPartitionReassignments", TimeoutMs=5000, Topics=e.one(indexes(), None)),
            lambda: e.call("DescribeProducers", Topics=indexes()),
            lambda: e.call("ElectLeaders", ElectionType=e.flip(), TopicPartitions=numbers(), TimeoutMs=5000),
            lambda: e.call("DescribeLogDirs", Topics=numbers()),
            lambda: e.call(
                "AlterReplicaLogDirs", Dirs=[dict(Path="/no/such/dir", Topics=[dict(Name=name(), Partitions=[0])])]
            ),
        ]
    )


def _settings(e: Episode, kind: int) -> list[Message]:
    """Returns one or two configs, of which only the first may be invalid."""
    first, *others = e.some(sorted(_CONFIGS[kind]))
    valid = [dict(Name=key, Value=_CONFIGS[kind][key][0]) for key in others if key != "no.such.key"]
    return [dict(Name=first, Value=e.choice(_CONFIGS[kind][first])), *valid]


def configs(e: Episode) -> None:
    (name,) = e.names("a")

    def resource() -> Message:
        return dict(ResourceType=e.choice(list(_CONFIGS)), ResourceName=e.one(name, name, e.prefix + "other", ""))

    def alter(api: str) -> None:
        row = resource()
        changes = _settings(e, row["ResourceType"])
        if api == "IncrementalAlterConfigs":
            changes[0]["ConfigOperation"] = e.one(0, 1, 2, 3)
        changes = e.one(changes, changes, changes[:1] * 2, [changes[0] | {"Value": None}], [])
        e.call(api, Resources=[row | {"Configs": changes}], ValidateOnly=e.one(False, True))

    def describe() -> None:
        row = resource()
        keys = e.one(e.some(sorted(_CONFIGS[row["ResourceType"]]), 5), None, [])
        e.call("DescribeConfigs", Resources=[row | {"ConfigurationKeys": keys}], IncludeSynonyms=e.flip())

    def describe_broker() -> None:
        row = dict(
            ResourceType=BROKER, ResourceName=e.choice(["1", "", "2", "x"]), ConfigurationKeys=["num.partitions"]
        )
        e.call("DescribeConfigs", Resources=[row], IncludeSynonyms=e.flip())

    e.create_topic(name)
    try:
        e.repeat([
            *[lambda: alter("IncrementalAlterConfigs"), describe] * 3, lambda: alter("AlterConfigs"), describe_broker,
            lambda: e.call("ListConfigResources", ResourceTypes=e.one(e.some([2, 4, 8, 16, 32]), [], [3])),
        ])
    finally:
        rows = [
            dict(ResourceType=kind, ResourceName=it) for kind in (CLIENT_METRICS, GROUP) for it in e.names("a", "other")
        ]
        for side in (0, 1):
            e.ask(side, "AlterConfigs", 2, Resources=rows)


def access(e: Episode) -> None:
    users = e.names("u", "v")

    def binding() -> Message:
        kind = e.choice([2, 2, 3, 4, 5])
        name = requests.CLUSTER if kind == 4 else e.choice(["a", "ab", "*"])
        return dict(
            ResourceType=e.one(kind, kind, 1), ResourceName=e.one(name, name, "", "x"),
            ResourcePatternType=e.one(e.choice([3, 4]), 3, 1, 2), Principal=e.one("User:a", "User:b", "User:*", "a"),
            Host=e.one("*", "10.0.0.1", "10.0.0.0/8", "10.0.0.0/33", "::1/64"), Operation=e.one(3, 2, 4, 1),
            PermissionType=e.one(3, 2, 1),
        )

    def acl_filter() -> Message:
        return dict(
            ResourceTypeFilter=e.one(1, 2, 4), ResourceNameFilter=e.choice([None, "a", "ab", "abc", "*"]),
            PatternTypeFilter=e.choice([1, 2, 3, 4]), PrincipalFilter=e.one(None, "User:a", "User:*"),
            HostFilter=e.one(None, "*", "10.0.0.1"), Operation=e.one(1, 2, 3), PermissionType=e.one(1, 2, 3),
        )

    def entity() -> list[Message]:
        user, client = (dict(EntityType=kind, EntityName=e.choice(users)) for kind in ("user", "client-id"))
        address = dict(EntityType="ip", EntityName="10.0.0.1")
        return e.one(
            e.choice([[user], [user, client]]), [address], [user, address], [], [dict(EntityType="x", EntityName="a")]
        )

    def alter_quotas() -> None:
        keys = ["producer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate", "x"]
        ops = [dict(Key=key, Value=e.one(1000.0, 0.0, -1.0, 1.5), Remove=e.one(False, True)) for key in e.some(keys)]
        entry = dict(Entity=entity(), Ops=e.one(ops, ops[:1] * 2, []))
        e.call("AlterClientQuotas", Entries=[entry], ValidateOnly=e.one(False, True))

    def describe_quotas() -> None:
        user = dict(EntityType="user", MatchType=0, Match=e.choice(users))
        other = dict(
            EntityType=e.one("client-id", "user", "ip", "x"), MatchType=e.choice([1, 2]), Match=e.one(None, "a")
        )
        e.call("DescribeClientQuotas", Components=e.choice([[user], [user, other]]), Strict=e.flip())

    def credential() -> Message:
        return dict(Name=e.one(e.choice(users), users[0], ""), Mechanism=e.one(e.choice([1, 2]), 1, 0))

    def alter_credentials() -> None:
        secret = dict(Iterations=e.one(4096, 100, 99_999), Salt=b"salt", SaltedPassword=bytes(32))
        rows = [credential() | secret for _ in range(e.one(1, 0, 2))]
        rows = [it | {"SaltedPassword": bytes(64)} if it["Mechanism"] == 2 else it for it in rows]
        e.call("AlterUserScramCredentials", Upsertions=rows, Deletions=e.one([], [credential()]))

    # Kafka loses a new credential if the same request deletes the last other one.
    for mechanism in (1, 2):
        secret = dict(Iterations=4096, Salt=b"salt", SaltedPassword=bytes(32 * mechanism))
        e.call("AlterUserScramCredentials", Upsertions=[dict(Name="other", Mechanism=mechanism, **secret)])
    try:
        e.repeat(
            [
                *[lambda: e.call("CreateAcls", Creations=[binding() for _ in range(e.one(1, 2, 0))])] * 2,
                lambda: e.call("DescribeAcls", **acl_filter()),
                lambda: e.call("DeleteAcls", Filters=[acl_filter() for _ in range(e.one(1, 2))]),
                alter_quotas,
                describe_quotas,
                alter_credentials,
                lambda: e.call(
                    "DescribeUserScramCredentials", Users=[dict(Name=e.choice(users)) for _ in range(e.one(1, 2))]
                ),
            ]
        )
    finally:
        for side in (0, 1):
            e.ask(side, "DeleteAcls", 3, Filters=[requests.ALL_ACLS])
        e.systems.await_metadata()


def cluster(e: Episode) -> None:
    def versions() -> None:
        names = dict(ClientSoftwareName=e.one("test", "a b", ""), ClientSoftwareVersion="1")
        e.call("ApiVersions", **names, ClusterId=e.one(None, "another"), NodeId=e.one(-1, 1))

    def find() -> None:
        keys = e.names("a", "b", "a:AAAAAAAAAAAAAAAAAAAAAg:0")
        e.call(
            "FindCoordinator", Key=keys[0], KeyType=e.choice([0, 1, 2]), CoordinatorKeys=e.one(e.some(keys), [], [""])
        )

    def features() -> None:
        row = dict(
            Feature=e.choice(["metadata.version", "group.version", "transaction.version", "no.such.feature"]),
            MaxVersionLevel=e.choice([-1, 1, 2, 33, 99]), UpgradeType=e.one(1, 2, 3, 0),
        )
        version = e.version("UpdateFeatures")
        row = row if version else row | {"MaxVersionLevel": 99}  # Version 0 has no dry run.
        e.call(
            "UpdateFeatures", version, timeoutMs=5000, FeatureUpdates=e.one([row], [row, row], []), ValidateOnly=True
        )

    def quorum() -> None:
        rows = [dict(PartitionIndex=e.one(0, 1))]
        e.call("DescribeQuorum", Topics=[dict(TopicName=e.one("__cluster_metadata", "other"), Partitions=rows)])

    e.repeat([
        versions, find, find, features, quorum, lambda: e.call("UnregisterBroker", BrokerId=7),
        lambda: e.call("UnregisterController", ControllerId=e.choice([1, 7])),
        lambda: e.call(
            "DescribeCluster", IncludeClusterAuthorizedOperations=e.flip(), EndpointType=e.one(1, 2, 3),
            IncludeFencedBrokers=e.flip(),
        ),
    ], 30)
