package compat;

import static compat.World.equal;
import static compat.World.fails;
import static compat.World.fresh;
import static compat.World.get;
import static compat.World.read;
import static compat.World.until;

import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.ListConsumerGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.MemberToRemove;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.GroupSubscribedToTopicException;
import org.apache.kafka.common.errors.UnknownMemberIdException;

/** Tests the Java admin client's calls for groups and their offsets. */
final class GroupAdmins {
    private static Set<String> listed(World world, ListGroupsOptions options) throws Exception {
        return get(world.admin.listGroups(options).all()).stream()
            .map(g -> g.groupId()).collect(java.util.stream.Collectors.toSet());
    }

    @Check
    static void groupsAreListedByStateAndType(World world) throws Exception {
        String topic = world.topic(1), group = fresh("g");
        world.send(topic, 1);
        try (var consumer = world.consumer("group.id", group)) {
            consumer.subscribe(List.of(topic));
            read(consumer, 1);
            equal(listed(world, new ListGroupsOptions()).contains(group), true, "among all");
            equal(listed(world, ListGroupsOptions.forConsumerGroups()).contains(group), true, "among consumer groups");
            var stable = new ListGroupsOptions().inGroupStates(Set.of(GroupState.STABLE));
            equal(listed(world, stable).contains(group), true, "in state Stable");
            var empty = new ListGroupsOptions().inGroupStates(Set.of(GroupState.EMPTY));
            equal(listed(world, empty).contains(group), false, "in state Empty");
            var classic = new ListGroupsOptions().withTypes(Set.of(GroupType.CLASSIC));
            equal(listed(world, classic).contains(group), true, "of type classic");
            var newer = new ListGroupsOptions().withTypes(Set.of(GroupType.CONSUMER));
            equal(listed(world, newer).contains(group), false, "of type consumer");
        }
    }

    @Check
    static void groupsAreDescribed(World world) throws Exception {
        String topic = world.topic(1), group = fresh("g"), absent = fresh("g");
        world.send(topic, 1);
        try (var consumer = world.consumer("group.id", group, "client.id", "someone", "group.instance.id", "one")) {
            consumer.subscribe(List.of(topic));
            read(consumer, 1);
            var found = get(world.admin.describeConsumerGroups(List.of(group)).all()).get(group);
            equal(List.of(found.groupState(), found.type(), found.partitionAssignor()),
                List.of(GroupState.STABLE, GroupType.CLASSIC, "range"), "state, type and assignor");
            var member = found.members().iterator().next();
            equal(List.of(member.clientId(), member.host(), member.groupInstanceId().get()),
                List.of("someone", "/127.0.0.1", "one"), "the member");
            equal(member.assignment().topicPartitions(), Set.of(new TopicPartition(topic, 0)), "its assignment");
            equal(Set.of(1, 2, 3).contains(found.coordinator().id()), true, "the coordinator");
            var classic = get(world.admin.describeClassicGroups(List.of(group)).all()).get(group);
            equal(List.of(classic.protocol(), classic.protocolData()), List.of("consumer", "range"),
                "classic group description");
        }
        fails(GroupIdNotFoundException.class,
            () -> get(world.admin.describeConsumerGroups(List.of(absent)).all()));
    }

    @Check
    static void groupsAreDeleted(World world) throws Exception {
        String topic = world.topic(1), group = fresh("g");
        world.send(topic, 1);
        try (var consumer = world.consumer("group.id", group)) {
            consumer.subscribe(List.of(topic));
            read(consumer, 1);
            fails(GroupNotEmptyException.class,
                () -> get(world.admin.deleteConsumerGroups(List.of(group)).all()));
        }
        get(world.admin.deleteConsumerGroups(List.of(group)).all());
        until("the group is gone", () -> !listed(world, new ListGroupsOptions()).contains(group));
        fails(GroupIdNotFoundException.class, () -> get(world.admin.deleteConsumerGroups(List.of(group)).all()));
    }

    @Check
    static void offsetsAreAlteredListedAndDeleted(World world) throws Exception {
        String topic = world.topic(2), group = fresh("g"), other = fresh("g");
        TopicPartition first = new TopicPartition(topic, 0), second = new TopicPartition(topic, 1);
        world.setOffsets(group, Map.of(first, new OffsetAndMetadata(3, "why"), second, new OffsetAndMetadata(4)));
        world.setOffsets(other, Map.of(first, new OffsetAndMetadata(9)));
        var all = new ListConsumerGroupOffsetsSpec();
        var found = get(world.admin.listConsumerGroupOffsets(Map.of(group, all, other, all)).all());
        equal(found.get(group).get(first), new OffsetAndMetadata(3, "why"), "an offset with metadata");
        equal(found.get(group).get(second).offset(), 4L, "the second offset");
        equal(found.get(other).get(first).offset(), 9L, "the other group's offset");
        get(world.admin.deleteConsumerGroupOffsets(group, Set.of(first)).all());
        var one = new ListConsumerGroupOffsetsSpec().topicPartitions(List.of(first, second));
        var left = get(world.admin.listConsumerGroupOffsets(Map.of(group, one)).all()).get(group);
        equal(left.get(first), null, "a deleted offset");
        equal(left.get(second).offset(), 4L, "the remaining offset");
    }

    @Check
    static void offsetsOfAnActiveGroupAreProtected(World world) throws Exception {
        String topic = world.topic(1), group = fresh("g");
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 1);
        try (var consumer = world.consumer("group.id", group)) {
            consumer.subscribe(List.of(topic));
            read(consumer, 1);
            consumer.commitSync();
            fails(UnknownMemberIdException.class, () -> get(world.admin.alterConsumerGroupOffsets(
                group, Map.of(partition, new OffsetAndMetadata(0))).all()));
            fails(GroupSubscribedToTopicException.class,
                () -> get(world.admin.deleteConsumerGroupOffsets(group, Set.of(partition)).partitionResult(partition)));
        }
    }

    @Check
    static void membersAreRemoved(World world) throws Exception {
        String topic = world.topic(1), group = fresh("g");
        world.send(topic, 1);
        var consumer = world.consumer("group.id", group, "group.instance.id", "one");
        consumer.subscribe(List.of(topic));
        read(consumer, 1);
        var unknown = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("nobody")));
        fails(UnknownMemberIdException.class, () -> get(world.admin.removeMembersFromConsumerGroup(group, unknown)
            .memberResult(new MemberToRemove("nobody"))));
        var known = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("one")));
        get(world.admin.removeMembersFromConsumerGroup(group, known).all());
        equal(get(world.admin.describeConsumerGroups(List.of(group)).all()).get(group).members().size(), 0, "members");
        consumer.close();
    }
}
