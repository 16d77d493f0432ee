package compat;

import static compat.World.bytes;
import static compat.World.equal;
import static compat.World.fails;
import static compat.World.read;
import static compat.World.until;
import static compat.World.values;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.FencedInstanceIdException;

/** Tests Java consumer groups with the classic rebalance protocol. */
final class Groups {
    private static final String PACKAGE = "org.apache.kafka.clients.consumer.";

    /** Records a member's rebalance callbacks in order. */
    private static final class Callbacks implements ConsumerRebalanceListener {
        final List<String> lines = new ArrayList<>();

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            note("assigned", partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            note("revoked", partitions);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            note("lost", partitions);
        }

        private void note(String what, Collection<TopicPartition> partitions) {
            if (!partitions.isEmpty()) {
                lines.add(what + " " + partitions.size());
            }
        }
    }

    private static void settled(List<KafkaConsumer<byte[], byte[]>> members, List<Integer> sizes) throws Exception {
        until(sizes + " partitions for the members", () -> {
            for (var member : members) {
                member.poll(Duration.ofMillis(50));
            }
            return members.stream().map(m -> m.assignment().size()).sorted().toList().equals(sizes);
        });
    }

    private static List<String> shares(World world, String assignor) throws Exception {
        String topic = world.topic(6), group = World.fresh("g");
        String[] config = {"group.id", group, "partition.assignment.strategy", PACKAGE + assignor};
        Callbacks events = new Callbacks();
        try (var stays = world.consumer(config)) {
            stays.subscribe(List.of(topic), events);
            settled(List.of(stays), List.of(6));
            try (var leaves = world.consumer(config)) {
                leaves.subscribe(List.of(topic));
                settled(List.of(stays, leaves), List.of(3, 3));
                equal(stays.groupMetadata().groupId(), group, "group");
                equal(stays.groupMetadata().generationId() > 1, true, "a later generation");
            }
            settled(List.of(stays), List.of(6));
        }
        return events.lines;
    }

    private static final List<String> EAGER =
        List.of("assigned 6", "revoked 6", "assigned 3", "revoked 3", "assigned 6", "revoked 6");
    private static final List<String> COOPERATIVE = List.of("assigned 6", "revoked 3", "assigned 3", "revoked 6");

    @Check
    static void rangeAssignorAndRebalanceCallbacks(World world) throws Exception {
        equal(shares(world, "RangeAssignor"), EAGER, "callbacks of the remaining member");
    }

    @Check
    static void roundRobinAssignorAndRebalanceCallbacks(World world) throws Exception {
        equal(shares(world, "RoundRobinAssignor"), EAGER, "callbacks of the remaining member");
    }

    @Check
    static void stickyAssignorAndRebalanceCallbacks(World world) throws Exception {
        equal(shares(world, "StickyAssignor"), EAGER, "callbacks of the remaining member");
    }

    @Check
    static void cooperativeStickyAssignorAndRebalanceCallbacks(World world) throws Exception {
        equal(shares(world, "CooperativeStickyAssignor"), COOPERATIVE, "callbacks of the remaining member");
    }

    @Check
    static void aGroupMovesFromRangeToCooperative(World world) throws Exception {
        String topic = world.topic(4), group = World.fresh("g");
        String both = PACKAGE + "CooperativeStickyAssignor," + PACKAGE + "RangeAssignor";
        String[] old = {"group.id", group, "partition.assignment.strategy", PACKAGE + "RangeAssignor"};
        String[] mixed = {"group.id", group, "partition.assignment.strategy", both};
        try (var first = world.consumer(old); var second = world.consumer(mixed)) {
            first.subscribe(List.of(topic));
            second.subscribe(List.of(topic));
            settled(List.of(first, second), List.of(2, 2));
        }
    }

    @Check
    static void aStaticMemberRejoinsWithoutARebalance(World world) throws Exception {
        String topic = world.topic(4), group = World.fresh("g");
        String[] one = {"group.id", group, "group.instance.id", "one", "session.timeout.ms", "20000"};
        String[] two = {"group.id", group, "group.instance.id", "two", "session.timeout.ms", "20000"};
        Callbacks events = new Callbacks();
        try (var stays = world.consumer(one)) {
            stays.subscribe(List.of(topic), events);
            Set<TopicPartition> before;
            int generation;
            try (var leaves = world.consumer(two)) {
                leaves.subscribe(List.of(topic));
                settled(List.of(stays, leaves), List.of(2, 2));
                before = leaves.assignment();
                generation = stays.groupMetadata().generationId();
            }
            events.lines.clear();
            var back = world.consumer(two);
            back.subscribe(List.of(topic));
            settled(List.of(stays, back), List.of(2, 2));
            equal(back.assignment(), before, "partitions of the restarted member");
            equal(stays.groupMetadata().generationId(), generation, "generation");
            equal(events.lines, List.of(), "callbacks of the remaining member");
            try (var rival = world.consumer(two)) {
                rival.subscribe(List.of(topic));
                settled(List.of(stays, rival), List.of(2, 2));
                fails(FencedInstanceIdException.class,
                    () -> until("the member is fenced", () -> !back.poll(Duration.ofMillis(50)).isEmpty()));
            }
            back.close(CloseOptions.timeout(Duration.ofSeconds(1)));
        }
    }

    @Check
    static void aStaticMemberCanLeavePermanently(World world) throws Exception {
        String topic = world.topic(4), group = World.fresh("g");
        try (var stays = world.consumer("group.id", group)) {
            stays.subscribe(List.of(topic));
            var leaves = world.consumer("group.id", group, "group.instance.id", "two");
            leaves.subscribe(List.of(topic));
            settled(List.of(stays, leaves), List.of(2, 2));
            leaves.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            settled(List.of(stays), List.of(4));
        }
    }

    @Check
    static void commitsSyncAsyncAndWithMetadata(World world) throws Exception {
        String topic = world.topic(2), group = World.fresh("g");
        TopicPartition first = new TopicPartition(topic, 0), second = new TopicPartition(topic, 1);
        world.send(topic, 10);
        try (var consumer = world.consumer("group.id", group)) {
            consumer.subscribe(List.of(topic));
            read(consumer, 10);
            consumer.commitSync();
            equal(consumer.committed(Set.of(first)).get(first).offset(), 10L, "after commitSync");
            equal(consumer.committed(Set.of(first)).get(first).leaderEpoch().isPresent(), true, "a leader epoch");
            consumer.commitSync(Map.of(first, new OffsetAndMetadata(4, "where I was")));
            equal(consumer.committed(Set.of(first)).get(first).metadata(), "where I was", "metadata");
            AtomicReference<Object> events = new AtomicReference<>();
            consumer.commitAsync(Map.of(second, new OffsetAndMetadata(7)),
                (offsets, error) -> events.set(error == null ? offsets : error));
            until("the callback", () -> {
                consumer.poll(Duration.ofMillis(20));
                return events.get() != null;
            });
            equal(events.get(), Map.of(second, new OffsetAndMetadata(7)), "callback arguments");
            equal(consumer.committed(Set.of(second)).get(second).offset(), 7L, "after commitAsync");
        }
    }

    @Check
    static void automaticCommitsOnCloseAndTheNextMemberResumes(World world) throws Exception {
        String topic = world.topic(1), group = World.fresh("g");
        world.send(topic, 20);
        try (var first = world.consumer("group.id", group, "enable.auto.commit", "true", "max.poll.records", "12")) {
            first.subscribe(List.of(topic));
            equal(read(first, 12).size(), 12, "records of the first member");
        }
        try (var second = world.consumer("group.id", group)) {
            second.subscribe(List.of(topic));
            equal(values(read(second, 8)).get(0), "12", "the first record of the second member");
        }
    }

    @Check
    static void anEvictedMemberCannotCommit(World world) throws Exception {
        String topic = world.topic(2), group = World.fresh("g");
        String[] config = {"group.id", group, "max.poll.interval.ms", "2000", "session.timeout.ms", "6000"};
        world.send(topic, 5);
        Callbacks events = new Callbacks();
        try (var slow = world.consumer(config); var quick = world.consumer(config)) {
            slow.subscribe(List.of(topic), events);
            quick.subscribe(List.of(topic));
            settled(List.of(slow, quick), List.of(1, 1));
            settled(List.of(quick), List.of(2)); // The slow member exceeds max.poll.interval.ms.
            TopicPartition its = new TopicPartition(topic, 0);
            fails(CommitFailedException.class, () -> slow.commitSync(Map.of(its, new OffsetAndMetadata(1))));
            settled(List.of(slow, quick), List.of(1, 1));
            equal(events.lines.contains("lost 1"), true, "lost partitions in " + events.lines);
        }
    }

    @Check
    static void aPausedPartitionStaysPausedThroughACooperativeRebalance(World world) throws Exception {
        String topic = world.topic(4), group = World.fresh("g");
        String[] config = {"group.id", group, "partition.assignment.strategy", PACKAGE + "CooperativeStickyAssignor"};
        try (var stays = world.consumer(config)) {
            stays.subscribe(List.of(topic));
            settled(List.of(stays), List.of(4));
            stays.pause(stays.assignment());
            try (var leaves = world.consumer(config)) {
                leaves.subscribe(List.of(topic));
                settled(List.of(stays, leaves), List.of(2, 2));
                equal(stays.paused(), stays.assignment(), "paused partitions");
            }
        }
    }

    @Check
    static void seeksInACallbackAndEnforcesARebalance(World world) throws Exception {
        String topic = world.topic(1), group = World.fresh("g");
        world.send(topic, 10);
        try (var consumer = world.consumer("group.id", group)) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    partitions.forEach(partition -> consumer.seek(partition, 6));
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                }
            });
            equal(values(read(consumer, 4)).get(0), "6", "the first record");
            int generation = consumer.groupMetadata().generationId();
            consumer.enforceRebalance("a test asks");
            until("a later generation", () -> {
                consumer.poll(Duration.ofMillis(50));
                return consumer.groupMetadata().generationId() > generation;
            });
        }
    }

    @Check
    static void aStandaloneConsumerCanCommit(World world) throws Exception {
        String topic = world.topic(1), group = World.fresh("g");
        TopicPartition partition = new TopicPartition(topic, 0);
        try (var producer = world.producer()) {
            producer.send(new ProducerRecord<>(topic, 0, null, bytes("x"))).get();
        }
        try (var consumer = world.assigned(topic, 1, "group.id", group)) {
            read(consumer, 1);
            consumer.commitSync();
            equal(consumer.committed(Set.of(partition)).get(partition).offset(), 1L, "committed");
        }
    }
}
