package compat;

import static compat.World.bytes;
import static compat.World.equal;
import static compat.World.fails;
import static compat.World.filled;
import static compat.World.read;
import static compat.World.until;
import static compat.World.values;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** Tests the Java consumer's fetching, seeking and metadata calls. */
final class Consumers {
    private static final long TIME = 1_700_000_000_000L;

    @Check
    static void assignSeekAndPosition(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 20);
        try (var consumer = world.assigned(topic, 1, "max.poll.records", "3")) {
            equal(values(read(consumer, 3)), List.of("0", "1", "2"), "from the beginning");
            equal(consumer.position(partition), 3L, "position");
            equal(consumer.currentLag(partition).getAsLong(), 17L, "lag");
            consumer.seek(partition, 17);
            equal(values(read(consumer, 3)), List.of("17", "18", "19"), "after a seek");
            consumer.seekToBeginning(List.of(partition));
            equal(consumer.position(partition), 0L, "position at the beginning");
            equal(values(read(consumer, 1)).get(0), "0", "from the beginning again");
            consumer.seekToEnd(List.of(partition));
            equal(consumer.position(partition), 20L, "position at the end");
        }
    }

    @Check
    static void looksUpOffsets(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        try (var producer = world.producer()) {
            for (int n = 0; n < 10; n++) {
                producer.send(new ProducerRecord<>(topic, 0, TIME + n * 1000, null, bytes("x"))).get();
            }
        }
        try (var consumer = world.assigned(topic, 1)) {
            equal(consumer.beginningOffsets(List.of(partition)).get(partition), 0L, "beginning");
            equal(consumer.endOffsets(List.of(partition)).get(partition), 10L, "end");
            var found = consumer.offsetsForTimes(Map.of(partition, TIME + 3500)).get(partition);
            equal(List.of(found.offset(), found.timestamp()), List.of(4L, TIME + 4000), "by time");
            equal(found.leaderEpoch().isPresent(), true, "a leader epoch");
            equal(consumer.offsetsForTimes(Map.of(partition, TIME + 99_000)).get(partition), null, "past the last");
        }
    }

    @Check
    static void anOutOfRangeOffsetResetsOrRaises(World world) throws Exception {
        String topic = world.topic(1);
        TopicPartition partition = new TopicPartition(topic, 0);
        world.send(topic, 2);
        try (var consumer = world.assigned(topic, 1)) {
            consumer.seek(partition, 99);
            equal(values(read(consumer, 2)), List.of("0", "1"), "reset to the earliest");
        }
        try (var consumer = world.assigned(topic, 1, "auto.offset.reset", "none")) {
            consumer.seek(partition, 99);
            fails(OffsetOutOfRangeException.class, () -> read(consumer, 1));
        }
    }

    @Check
    static void resetsByDuration(World world) throws Exception {
        String topic = world.topic(1);
        long now = System.currentTimeMillis();
        try (var producer = world.producer()) {
            for (int hours = 5; hours >= 0; hours--) {
                producer.send(new ProducerRecord<>(topic, 0, now - hours * 3_600_000L, null, bytes("" + hours))).get();
            }
        }
        try (var consumer = world.assigned(topic, 1, "auto.offset.reset", "by_duration:PT2H30M")) {
            equal(values(read(consumer, 3)), List.of("2", "1", "0"), "records of the last two hours and a half");
        }
    }

    @Check
    static void pausesAndResumes(World world) throws Exception {
        String topic = world.topic(2);
        try (var producer = world.producer()) {
            for (int n = 0; n < 20; n++) {
                producer.send(new ProducerRecord<>(topic, n % 2, null, bytes("" + n % 2)));
            }
        }
        TopicPartition first = new TopicPartition(topic, 0);
        try (var consumer = world.assigned(topic, 2)) {
            consumer.pause(List.of(first));
            equal(Set.copyOf(values(read(consumer, 10))), Set.of("1"), "while partition 0 is paused");
            equal(consumer.paused(), Set.of(first), "paused partitions");
            consumer.resume(List.of(first));
            equal(Set.copyOf(values(read(consumer, 10))), Set.of("0"), "after resuming partition 0");
        }
    }

    @Check
    static void customFetchSizesAndWaitTimes(World world) throws Exception {
        String topic = world.topic(1);
        try (var producer = world.producer("batch.size", "5000")) {
            for (int n = 0; n < 300; n++) {
                producer.send(new ProducerRecord<>(topic, 0, null, filled(1000)));
            }
        }
        String[][] configs = {
            {"fetch.max.bytes", "20000", "max.partition.fetch.bytes", "10000"},
            {"fetch.min.bytes", "100000", "fetch.max.wait.ms", "200"},
            {"max.poll.records", "7"},
        };
        for (String[] config : configs) {
            try (var consumer = world.assigned(topic, 1, config)) {
                equal(read(consumer, 300).size(), 300, "records with " + List.of(config));
            }
        }
    }

    @Check
    static void fetchSessionsOverManyPartitions(World world) throws Exception {
        int count = 40;
        String topic = world.topic(count), late = world.topic(1);
        try (var consumer = world.assigned(topic, count); var producer = world.producer()) {
            // Produce to one partition at a time, so that incremental fetches omit most partitions.
            for (int n = 0; n < 12; n++) {
                int partition = n * 7 % count;
                producer.send(new ProducerRecord<>(topic, partition, null, bytes("" + n))).get();
                var got = read(consumer, 1);
                equal(List.of(values(got).get(0), got.get(0).partition()), List.of("" + n, partition), "record " + n);
            }
            // Add a topic to the fetch session and remove most partitions of the first topic.
            consumer.assign(List.of(new TopicPartition(topic, 5), new TopicPartition(late, 0)));
            consumer.seekToEnd(consumer.assignment());
            consumer.assignment().forEach(consumer::position);
            producer.send(new ProducerRecord<>(late, 0, null, bytes("late"))).get();
            producer.send(new ProducerRecord<>(topic, 6, null, bytes("not asked for"))).get();
            equal(values(read(consumer, 1)), List.of("late"), "after the change");
        }
    }

    @Check
    static void readCommittedReadsAllAcknowledgedRecords(World world) throws Exception {
        String topic = world.topic(1);
        world.send(topic, 50);
        for (String level : List.of("read_committed", "read_uncommitted")) {
            try (var consumer = world.assigned(topic, 1, "isolation.level", level)) {
                equal(read(consumer, 50).size(), 50, level);
                TopicPartition partition = new TopicPartition(topic, 0);
                equal(consumer.endOffsets(List.of(partition)).get(partition), 50L, "end with " + level);
            }
        }
    }

    @Check
    static void aPatternSubscriptionFindsNewTopics(World world) throws Exception {
        String prefix = World.fresh("pattern");
        world.create(prefix + "-a", 1);
        world.send(prefix + "-a", 1);
        try (var consumer = world.consumer("group.id", World.fresh("g"), "metadata.max.age.ms", "300")) {
            consumer.subscribe(Pattern.compile(prefix + "-.*"));
            equal(read(consumer, 1).get(0).topic(), prefix + "-a", "from the first topic");
            consumer.commitSync();
            world.create(prefix + "-b", 1);
            world.send(prefix + "-b", 1);
            equal(read(consumer, 1).get(0).topic(), prefix + "-b", "from the new topic");
        }
    }

    @Check
    static void topicsAreListedWithoutAutoCreation(World world) throws Exception {
        String topic = world.topic(3), absent = World.fresh("absent");
        try (var consumer = world.consumer("allow.auto.create.topics", "false")) {
            until("the listed partitions", () -> consumer.listTopics().getOrDefault(topic, List.of()).size() == 3);
            until("the partitions", () -> consumer.partitionsFor(topic).size() == 3);
            equal(consumer.partitionsFor(absent), List.of(), "partitions of an absent topic");
            equal(consumer.listTopics().containsKey(absent), false, "the absent topic is listed");
        }
    }

    @Check
    static void manySmallBatchesInOrder(World world) throws Exception {
        String topic = world.topic(3);
        int count = 1500;
        try (var producer = world.producer("batch.size", "100")) {
            for (int n = 0; n < count; n++) {
                producer.send(new ProducerRecord<>(topic, n % 3, null, bytes("" + n)));
            }
        }
        try (KafkaConsumer<byte[], byte[]> consumer = world.assigned(topic, 3)) {
            List<Integer> last = new ArrayList<>(List.of(-3, -2, -1));
            for (var record : read(consumer, count)) {
                int value = Integer.parseInt(World.text(record.value()));
                equal(value, last.get(record.partition()) + 3, "the next value of partition " + record.partition());
                last.set(record.partition(), value);
            }
            until("nothing more", () -> consumer.poll(Duration.ofMillis(50)).isEmpty());
        }
    }
}
