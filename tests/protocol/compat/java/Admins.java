package compat;

import static compat.World.equal;
import static compat.World.fails;
import static compat.World.fresh;
import static compat.World.get;
import static compat.World.read;
import static compat.World.until;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.clients.admin.AlterConfigsOptions;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConfigEntry.ConfigSource;
import org.apache.kafka.clients.admin.CreatePartitionsOptions;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeConfigsOptions;
import org.apache.kafka.clients.admin.DescribeTopicsOptions;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionReplica;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.BrokerIdNotRegisteredException;
import org.apache.kafka.common.errors.ElectionNotNeededException;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.errors.InvalidPartitionsException;
import org.apache.kafka.common.errors.InvalidReplicaAssignmentException;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.OffsetOutOfRangeException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownTopicIdException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;

/** Tests the Java admin client's topic, config, partition and cluster calls. Groups are in GroupAdmins. */
final class Admins {
    private static ConfigResource ofTopic(String topic) {
        return new ConfigResource(ConfigResource.Type.TOPIC, topic);
    }

    private static ConfigEntry config(World world, ConfigResource resource, String key) throws Exception {
        return get(world.admin.describeConfigs(List.of(resource)).all()).get(resource).get(key);
    }

    private static TopicDescription describe(World world, String topic) throws Exception {
        return get(world.admin.describeTopics(List.of(topic)).allTopicNames()).get(topic);
    }

    private static List<Integer> ids(Collection<Node> nodes) {
        return nodes.stream().map(Node::id).toList();
    }

    @Check
    static void createTopicsReturnsTheTopicMetadata(World world) throws Exception {
        String topic = fresh("java");
        var created = world.admin.createTopics(List.of(new NewTopic(topic, Optional.of(2), Optional.empty())
            .configs(Map.of("retention.ms", "86400123"))));
        equal(get(created.numPartitions(topic)), 2, "partitions");
        equal(get(created.replicationFactor(topic)), 3, "the default replication factor");
        equal(get(created.config(topic)).get("retention.ms").value(), "86400123", "retention.ms");
        until("the topic id", () -> describe(world, topic).topicId().equals(get(created.topicId(topic))));
    }

    @Check
    static void createTopicsRejectsInvalidRequests(World world) throws Exception {
        String topic = world.topic(1);
        Map<NewTopic, Class<? extends Exception>> bad = Map.of(
            new NewTopic(topic, 1, (short) 1), TopicExistsException.class,
            new NewTopic(fresh("bad"), 1, (short) 9), InvalidReplicationFactorException.class,
            new NewTopic(fresh("bad"), 0, (short) 1), InvalidPartitionsException.class,
            new NewTopic("no/slashes", 1, (short) 1), InvalidTopicException.class,
            new NewTopic(fresh("bad"), Map.of(0, List.of(1, 1))), InvalidReplicaAssignmentException.class,
            new NewTopic(fresh("bad"), Map.of(0, List.of(77))), InvalidReplicaAssignmentException.class,
            new NewTopic(fresh("bad"), 1, (short) 1).configs(Map.of("retention.ms", "soon")),
            InvalidConfigurationException.class,
            new NewTopic(fresh("bad"), 1, (short) 1).configs(Map.of("no.such.key", "1")),
            InvalidConfigurationException.class);
        for (var entry : bad.entrySet()) {
            fails(entry.getValue(), () -> get(world.admin.createTopics(List.of(entry.getKey())).all()));
            fails(entry.getValue(), () -> get(world.admin.createTopics(
                List.of(entry.getKey()), new CreateTopicsOptions().validateOnly(true)).all()));
        }
    }

    @Check
    static void createTopicsSupportsValidateOnly(World world) throws Exception {
        String topic = fresh("java");
        get(world.admin.createTopics(List.of(new NewTopic(topic, 1, (short) 3)),
            new CreateTopicsOptions().validateOnly(true)).all());
        fails(UnknownTopicOrPartitionException.class, () -> describe(world, topic));
    }

    @Check
    static void topicsAreListedDescribedAndDeletedByNameAndId(World world) throws Exception {
        String topic = world.topic(3), other = world.topic(1);
        TopicDescription byName = describe(world, topic);
        equal(byName.partitions().size(), 3, "partitions");
        equal(byName.partitions().get(0).isr().size(), 3, "isr");
        equal(byName.partitions().get(0).elr(), List.of(), "eligible leader replicas");
        equal(byName.isInternal(), false, "internal");
        Uuid id = byName.topicId();
        var byId = get(world.admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds());
        equal(byId.get(id).name(), topic, "the name by id");
        fails(UnknownTopicIdException.class, () -> get(world.admin.describeTopics(
            TopicCollection.ofTopicIds(List.of(Uuid.randomUuid()))).allTopicIds()));
        var options = new DescribeTopicsOptions().includeAuthorizedOperations(true).partitionSizeLimitPerResponse(2);
        var paged = get(world.admin.describeTopics(List.of(topic, other), options).allTopicNames());
        equal(List.of(paged.get(topic).partitions().size(), paged.get(other).partitions().size()), List.of(3, 1),
            "partitions over several pages");
        equal(paged.get(topic).authorizedOperations().isEmpty(), false, "authorized operations");
        equal(get(world.admin.listTopics().names()).contains(topic), true, "the topic is listed");
        get(world.admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all());
        until("the topic is gone", () -> !get(world.admin.listTopics().names()).contains(topic));
        get(world.admin.deleteTopics(List.of(other)).all());
        until("the other is gone", () -> !get(world.admin.listTopics().names()).contains(other));
        fails(UnknownTopicOrPartitionException.class, () -> get(world.admin.deleteTopics(List.of(topic)).all()));
        fails(UnknownTopicIdException.class,
            () -> get(world.admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all()));
    }

    @Check
    static void internalTopicsAreListedOnRequest(World world) throws Exception {
        var offset = new org.apache.kafka.clients.consumer.OffsetAndMetadata(0);
        world.setOffsets(fresh("g"), Map.of(new TopicPartition(world.topic(1), 0), offset)); // Creates the offsets topic.
        String internal = "__consumer_offsets";
        equal(get(world.admin.listTopics().names()).contains(internal), false, "listed by default");
        var all = get(world.admin.listTopics(new ListTopicsOptions().listInternal(true)).namesToListings());
        equal(all.get(internal).isInternal(), true, "listed as internal");
        equal(config(world, ofTopic(internal), "cleanup.policy").value(), "compact", "its cleanup policy");
    }

    @Check
    static void createPartitionsAddsPartitions(World world) throws Exception {
        String topic = world.topic(1);
        var validate = new CreatePartitionsOptions().validateOnly(true);
        get(world.admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(2)), validate).all());
        equal(describe(world, topic).partitions().size(), 1, "partitions after a validation");
        get(world.admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(2))).all());
        get(world.admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3, List.of(List.of(3, 1, 2))))).all());
        until("three partitions", () -> describe(world, topic).partitions().size() == 3);
        equal(ids(describe(world, topic).partitions().get(2).replicas()), List.of(3, 1, 2), "replicas as assigned");
        fails(InvalidPartitionsException.class,
            () -> get(world.admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3))).all()));
        fails(InvalidReplicaAssignmentException.class, () -> get(world.admin.createPartitions(
            Map.of(topic, NewPartitions.increaseTo(4, List.of(List.of(1))))).all()));
        fails(UnknownTopicOrPartitionException.class,
            () -> get(world.admin.createPartitions(Map.of(fresh("no"), NewPartitions.increaseTo(3))).all()));
    }

    @Check
    static void topicConfigsAreDescribedWithSourceTypeAndSynonyms(World world) throws Exception {
        String topic = world.topic(1, "retention.ms", "86400123");
        var options = new DescribeConfigsOptions().includeSynonyms(true).includeDocumentation(true);
        Config all = get(world.admin.describeConfigs(List.of(ofTopic(topic)), options).all()).get(ofTopic(topic));
        ConfigEntry set = all.get("retention.ms");
        equal(List.of(set.value(), set.source(), set.type()),
            List.of("86400123", ConfigSource.DYNAMIC_TOPIC_CONFIG, ConfigEntry.ConfigType.LONG), "retention.ms");
        equal(set.synonyms().get(0).value(), "86400123", "its first synonym");
        equal(set.documentation().isEmpty(), false, "its documentation");
        ConfigEntry unset = all.get("segment.bytes");
        equal(List.of(unset.source(), unset.isDefault()), List.of(ConfigSource.DEFAULT_CONFIG, true), "segment.bytes");
        equal(all.get("cleanup.policy").type(), ConfigEntry.ConfigType.LIST, "type of cleanup.policy");
        fails(UnknownTopicOrPartitionException.class,
            () -> get(world.admin.describeConfigs(List.of(ofTopic(fresh("no")))).all()));
    }

    @Check
    static void topicConfigsAreAlteredIncrementally(World world) throws Exception {
        String topic = world.topic(1, "retention.ms", "86400123");
        alter(world, ofTopic(topic), "max.message.bytes", "2000123", OpType.SET);
        alter(world, ofTopic(topic), "retention.ms", null, OpType.DELETE);
        until("the new values", () -> config(world, ofTopic(topic), "max.message.bytes").value().equals("2000123")
            && config(world, ofTopic(topic), "retention.ms").isDefault());
        alter(world, ofTopic(topic), "follower.replication.throttled.replicas", "0:1", OpType.SET);
        alter(world, ofTopic(topic), "follower.replication.throttled.replicas", "0:2", OpType.APPEND);
        alter(world, ofTopic(topic), "follower.replication.throttled.replicas", "0:1", OpType.SUBTRACT);
        until("the list", () -> config(world, ofTopic(topic), "follower.replication.throttled.replicas")
            .value().equals("0:2"));
        fails(InvalidConfigurationException.class,
            () -> alter(world, ofTopic(topic), "retention.ms", "soon", OpType.SET));
        fails(InvalidConfigurationException.class,
            () -> alter(world, ofTopic(topic), "retention.ms", "1", OpType.APPEND));
        fails(UnknownTopicOrPartitionException.class,
            () -> alter(world, ofTopic(fresh("no")), "retention.ms", "1", OpType.SET));
        var validated = world.admin.incrementalAlterConfigs(
            Map.of(ofTopic(topic), List.of(new AlterConfigOp(new ConfigEntry("retention.ms", "5"), OpType.SET))),
            new AlterConfigsOptions().validateOnly(true));
        get(validated.all());
        equal(config(world, ofTopic(topic), "retention.ms").isDefault(), true, "a value only validated");
    }

    private static void alter(World world, ConfigResource resource, String key, String value, OpType type)
            throws Exception {
        var op = new AlterConfigOp(new ConfigEntry(key, value), type);
        get(world.admin.incrementalAlterConfigs(Map.of(resource, List.of(op))).all());
    }

    @Check
    static void brokerConfigsAreDescribed(World world) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.BROKER, "1");
        equal(config(world, resource, "node.id").value(), "1", "node.id");
        equal(config(world, resource, "node.id").isReadOnly(), true, "node.id is read only");
        equal(config(world, resource, "log.segment.bytes").value(), "1073741824", "log.segment.bytes");
        equal(config(world, resource, "log.segment.bytes").isReadOnly(), false, "log.segment.bytes is read only");
    }

    @Check(needs = "ListConfigResources")
    static void configResourcesAreListed(World world) throws Exception {
        String topic = world.topic(1);
        var found = get(world.admin.listConfigResources().all());
        equal(found.contains(ofTopic(topic)), true, "the topic");
        equal(found.contains(new ConfigResource(ConfigResource.Type.BROKER, "1")), true, "a broker");
        var topics = get(world.admin.listConfigResources(
            Set.of(ConfigResource.Type.TOPIC), new org.apache.kafka.clients.admin.ListConfigResourcesOptions()).all());
        equal(topics.stream().allMatch(r -> r.type() == ConfigResource.Type.TOPIC), true, "only topics");
    }

    @Check(needs = "DeleteRecords")
    static void recordsAreDeleted(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 10);
        var deleted = world.admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(4)));
        equal(get(deleted.lowWatermarks().get(partition)).lowWatermark(), 4L, "the low watermark");
        equal(offset(world, partition, OffsetSpec.earliest()), 4L, "the earliest offset");
        fails(OffsetOutOfRangeException.class,
            () -> get(world.admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(99))).all()));
        get(world.admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(-1))).all());
        equal(offset(world, partition, OffsetSpec.earliest()), 10L, "the earliest offset after all are deleted");
        try (var consumer = world.assigned(topic, 1)) {
            world.send(topic, 1);
            equal(read(consumer, 1).get(0).offset(), 10L, "the next record");
        }
    }

    private static long offset(World world, TopicPartition partition, OffsetSpec spec) throws Exception {
        return get(world.admin.listOffsets(Map.of(partition, spec)).all()).get(partition).offset();
    }

    @Check
    static void offsetsAreListedForEveryOffsetSpec(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        try (var producer = world.producer()) {
            for (long time : new long[] {3000, 9000, 5000}) {
                producer.send(new org.apache.kafka.clients.producer.ProducerRecord<>(
                    topic, 0, 1_700_000_000_000L + time, null, World.bytes("x"))).get();
            }
        }
        Map<OffsetSpec, Long> expected = Map.of(OffsetSpec.earliest(), 0L, OffsetSpec.latest(), 3L,
            OffsetSpec.maxTimestamp(), 1L, OffsetSpec.forTimestamp(1_700_000_004_000L), 1L,
            OffsetSpec.forTimestamp(1_800_000_000_000L), -1L, OffsetSpec.earliestLocal(), 0L,
            OffsetSpec.latestTiered(), -1L);
        for (var entry : expected.entrySet()) {
            equal(offset(world, partition, entry.getKey()), entry.getValue(), "offset at " + entry.getKey());
        }
    }

    @Check
    static void theClusterIsDescribed(World world) throws Exception {
        var found = world.admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
        equal(ids(get(found.nodes())).stream().sorted().toList(), List.of(1, 2, 3), "nodes");
        equal(get(found.clusterId()).isEmpty(), false, "the cluster id");
        equal(Set.of(1, 2, 3).contains(get(found.controller()).id()), true, "a controller");
        equal(get(found.authorizedOperations()).isEmpty(), false, "authorized operations");
        var fenced = world.admin.describeCluster(new DescribeClusterOptions().includeFencedBrokers(true));
        equal(get(fenced.nodes()).size(), 3, "nodes with the fenced ones");
    }

    @Check
    static void logDirsAreDescribed(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 100);
        var all = get(world.admin.describeLogDirs(List.of(1, 2, 3)).allDescriptions());
        equal(all.keySet(), Set.of(1, 2, 3), "brokers");
        for (var broker : all.entrySet()) {
            var dir = broker.getValue().values().iterator().next();
            equal(dir.replicaInfos().get(partition).size() > 0, true, "size on broker " + broker.getKey());
            equal(dir.totalBytes().orElse(0) > 0 && dir.usableBytes().orElse(0) > 0, true, "total and usable bytes");
        }
        var replica = new TopicPartitionReplica(topic, 0, 1);
        var where = get(world.admin.describeReplicaLogDirs(List.of(replica)).all()).get(replica);
        equal(where.getCurrentReplicaLogDir() != null, true, "a replica's log dir");
    }

    @Check
    static void theQuorumAndFeaturesAreDescribed(World world) throws Exception {
        var quorum = get(world.admin.describeMetadataQuorum().quorumInfo());
        equal(quorum.voters().stream().map(v -> v.replicaId()).sorted().toList(), List.of(1, 2, 3), "voters");
        equal(Set.of(1, 2, 3).contains(quorum.leaderId()), true, "a leader");
        equal(quorum.leaderEpoch() > 0 && quorum.highWatermark() > 0, true, "epoch and high watermark");
        var features = get(world.admin.describeFeatures().featureMetadata());
        var level = features.finalizedFeatures().get("metadata.version").maxVersionLevel();
        var supported = features.supportedFeatures().get("metadata.version");
        equal(supported.minVersion() <= level && level <= supported.maxVersion(), true, "metadata.version " + level);
        equal(features.finalizedFeaturesEpoch().isPresent(), true, "an epoch");
    }

    @Check(needs = "UpdateFeatures")
    static void featuresAreUpdated(World world) throws Exception {
        var features = get(world.admin.describeFeatures().featureMetadata());
        short level = features.finalizedFeatures().get("metadata.version").maxVersionLevel();
        var same = Map.of("metadata.version", new FeatureUpdate(level, FeatureUpdate.UpgradeType.UPGRADE));
        get(world.admin.updateFeatures(same, new UpdateFeaturesOptions().validateOnly(true)).all());
        var tooHigh = Map.of("metadata.version", new FeatureUpdate((short) 9999, FeatureUpdate.UpgradeType.UPGRADE));
        fails(org.apache.kafka.common.errors.InvalidUpdateVersionException.class,
            () -> get(world.admin.updateFeatures(tooHigh, new UpdateFeaturesOptions()).all()));
    }

    @Check(needs = "UnregisterBroker")
    static void anUnknownBrokerIsNotUnregistered(World world) throws Exception {
        fails(BrokerIdNotRegisteredException.class, () -> get(world.admin.unregisterBroker(77).all()));
    }

    @Check(needs = "ElectLeaders")
    static void leadersAreElected(World world) throws Exception {
        String topic = world.topic(2);
        TopicPartition partition = new TopicPartition(topic, 0), none = new TopicPartition(topic, 9);
        for (ElectionType type : ElectionType.values()) {
            var found = get(world.admin.electLeaders(type, Set.of(partition, none)).partitions());
            equal(found.get(partition).get() instanceof ElectionNotNeededException, true, type + " not needed");
            equal(found.get(none).get() instanceof UnknownTopicOrPartitionException, true, "an unknown partition");
        }
        get(world.admin.electLeaders(ElectionType.PREFERRED, null).partitions());
    }

    @Check(needs = "AlterPartitionReassignments")
    static void partitionsAreReassigned(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 50);
        for (List<Integer> target : List.of(List.of(2, 1), List.of(3, 2, 1))) {
            get(world.admin.alterPartitionReassignments(
                Map.of(partition, Optional.of(new NewPartitionReassignment(target)))).all());
            until("replicas " + target, () -> {
                var found = describe(world, topic).partitions().get(0);
                return ids(found.replicas()).equals(target) && new HashSet<>(ids(found.isr())).containsAll(target)
                    && get(world.admin.listPartitionReassignments().reassignments()).isEmpty();
            });
        }
        fails(org.apache.kafka.common.errors.NoReassignmentInProgressException.class,
            () -> get(world.admin.alterPartitionReassignments(Map.of(partition, Optional.empty())).all()));
        fails(InvalidReplicaAssignmentException.class, () -> get(world.admin.alterPartitionReassignments(
            Map.of(partition, Optional.of(new NewPartitionReassignment(List.of(1, 77))))).all()));
        try (var consumer = world.assigned(topic, 1)) {
            equal(read(consumer, 50).size(), 50, "records after the moves");
        }
    }

    @Check
    static void noReassignmentsAreListedWhenIdle(World world) throws Exception {
        var partition = new TopicPartition(world.topic(1), 0);
        equal(get(world.admin.listPartitionReassignments(Set.of(partition)).reassignments()), Map.of(), "one topic");
        equal(get(world.admin.listPartitionReassignments().reassignments()), Map.of(), "all topics");
    }

    @Check(needs = "DescribeProducers")
    static void producersAreDescribed(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 5);
        var states = get(world.admin.describeProducers(List.of(partition)).all()).get(partition).activeProducers();
        equal(states.size(), 1, "producers");
        var state = states.get(0);
        equal(List.of(state.producerEpoch(), state.lastSequence(), state.currentTransactionStartOffset().isPresent()),
            List.of(0, 4, false), "its epoch, last sequence and open transaction");
    }
}
