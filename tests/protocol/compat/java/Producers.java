package compat;

import static compat.World.bytes;
import static compat.World.equal;
import static compat.World.fails;
import static compat.World.filled;
import static compat.World.read;
import static compat.World.text;
import static compat.World.values;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.errors.InvalidTimestampException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.record.TimestampType;

/** Tests the Java producer. */
final class Producers {
    private static final long TIME = 1_700_000_000_000L;

    @Check
    static void everyCodecRoundTrips(World world) throws Exception {
        String topic = world.topic(1);
        List<String> expected = new ArrayList<>();
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            try (var producer = world.producer("compression.type", codec, "linger.ms", "20")) {
                for (int n = 0; n < 100; n++) {
                    expected.add((codec + n).repeat(20));
                    producer.send(new ProducerRecord<>(topic, 0, null, bytes((codec + n).repeat(20))));
                }
            }
        }
        try (var consumer = world.assigned(topic, 1, "check.crcs", "true")) {
            equal(values(read(consumer, expected.size())), expected, "values");
        }
    }

    @Check
    static void compressionLevelsRoundTrip(World world) throws Exception {
        String topic = world.topic(1);
        String[][] levels = {{"gzip", "9"}, {"lz4", "17"}, {"zstd", "-5"}, {"zstd", "22"}};
        for (String[] level : levels) {
            String key = "compression." + level[0] + ".level";
            world.send(topic, 50, "compression.type", level[0], key, level[1], "linger.ms", "20");
        }
        try (var consumer = world.assigned(topic, 1)) {
            equal(read(consumer, 50 * levels.length).size(), 50 * levels.length, "records");
        }
    }

    @Check
    static void nullsHeadersAndTimestampsAreKept(World world) throws Exception {
        String topic = world.topic(1);
        var first = new ProducerRecord<byte[], byte[]>(topic, 0, Long.valueOf(TIME), bytes("k"), (byte[]) null);
        first.headers().add("a", bytes("1")).add("a", bytes("2")).add("none", null).add("empty", new byte[0]);
        try (var producer = world.producer()) {
            RecordMetadata sent = producer.send(first).get();
            equal(List.of(sent.offset(), sent.timestamp()), List.of(0L, TIME), "acknowledged offset and timestamp");
            producer.send(new ProducerRecord<>(topic, 0, null, new byte[0])).get();
        }
        try (var consumer = world.assigned(topic, 1)) {
            var got = read(consumer, 2);
            equal(got.get(0).headers(), first.headers(), "headers");
            equal(got.get(0).value(), null, "a null value");
            equal(got.get(0).timestamp(), TIME, "timestamp");
            equal(got.get(0).timestampType(), TimestampType.CREATE_TIME, "type of timestamp");
            equal(got.get(1).key(), null, "a null key");
            equal(got.get(1).value().length, 0, "an empty value");
        }
    }

    @Check
    static void logAppendTimeIsSetByTheBroker(World world) throws Exception {
        String topic = world.topic(1, "message.timestamp.type", "LogAppendTime");
        long now = System.currentTimeMillis();
        try (var producer = world.producer()) {
            long acked = producer.send(new ProducerRecord<>(topic, 0, 1L, null, bytes("x"))).get().timestamp();
            try (var consumer = world.assigned(topic, 1)) {
                var record = read(consumer, 1).get(0);
                equal(record.timestamp(), acked, "stored and acknowledged timestamp");
                equal(record.timestampType(), TimestampType.LOG_APPEND_TIME, "type of timestamp");
                equal(Math.abs(acked - now) < 60_000, true, "a current timestamp");
            }
        }
    }

    @Check
    static void outOfRangeTimestampsAreRejected(World world) throws Exception {
        String topic = world.topic(1, "message.timestamp.after.max.ms", "60000",
            "message.timestamp.before.max.ms", "3600000");
        long now = System.currentTimeMillis();
        try (var producer = world.producer()) {
            for (long bad : new long[] {now + 3_600_000, now - 2 * 3_600_000}) {
                fails(InvalidTimestampException.class,
                    () -> producer.send(new ProducerRecord<>(topic, 0, bad, null, bytes("x"))).get());
            }
            producer.send(new ProducerRecord<>(topic, 0, now, null, bytes("x"))).get();
        }
    }

    @Check
    static void acks0And1AndAll(World world) throws Exception {
        String topic = world.topic(1);
        for (String acks : List.of("0", "1", "all")) {
            world.send(topic, 50, "acks", acks, "enable.idempotence", "false");
        }
        try (var consumer = world.assigned(topic, 1)) {
            equal(read(consumer, 150).size(), 150, "records");
        }
    }

    @Check
    static void idempotenceKeepsOrderWithFiveInFlight(World world) throws Exception {
        String topic = world.topic(1);
        int count = 2000;
        try (var producer = world.producer("batch.size", "200", "linger.ms", "0")) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (int n = 0; n < count; n++) {
                sent.add(producer.send(new ProducerRecord<>(topic, 0, null, bytes("" + n))));
            }
            producer.flush();
            for (int n = 0; n < count; n++) {
                equal(sent.get(n).get().offset(), (long) n, "offset of record " + n);
            }
        }
        try (var consumer = world.assigned(topic, 1)) {
            var got = values(read(consumer, count));
            for (int n = 0; n < count; n++) {
                equal(got.get(n), "" + n, "value at " + n);
            }
        }
    }

    @Check
    static void anOversizedRecordIsRejectedAndAnOversizedBatchIsSplit(World world) throws Exception {
        String topic = world.topic(1, "max.message.bytes", "10000");
        try (var producer = world.producer("batch.size", "200000", "linger.ms", "200")) {
            fails(RecordTooLargeException.class,
                () -> producer.send(new ProducerRecord<>(topic, 0, null, filled(20_000))).get());
            // Each record fits but the batch does not, so the client splits it on MESSAGE_TOO_LARGE.
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (int n = 0; n < 50; n++) {
                sent.add(producer.send(new ProducerRecord<>(topic, 0, null, filled(1000))));
            }
            producer.flush();
            for (int n = 0; n < 50; n++) {
                equal(sent.get(n).get().offset(), (long) n, "offset of record " + n);
            }
        }
    }

    @Check
    static void bigRecordsRoundTrip(World world) throws Exception {
        String topic = world.topic(1, "max.message.bytes", "5000000");
        int[] sizes = {900_000, 4_000_000, 1, 4_000_000};
        try (var producer = world.producer("max.request.size", "5000000")) {
            for (int size : sizes) {
                producer.send(new ProducerRecord<>(topic, 0, null, filled(size)));
            }
        }
        try (var consumer = world.assigned(topic, 1, "max.partition.fetch.bytes", "1000", "fetch.max.bytes", "1000")) {
            var got = read(consumer, sizes.length);
            for (int n = 0; n < sizes.length; n++) {
                equal(got.get(n).value().length, sizes[n], "size of record " + n);
            }
        }
    }

    @Check
    static void keysChooseThePartition(World world) throws Exception {
        String topic = world.topic(7);
        List<Integer> found = new ArrayList<>();
        try (var producer = world.producer()) {
            equal(producer.partitionsFor(topic).size(), 7, "partitions");
            for (String key : List.of("a", "b", "kafka", "21")) {
                found.add(producer.send(new ProducerRecord<>(topic, bytes(key), bytes("x"))).get().partition());
            }
        }
        equal(found, List.of(5, 6, 3, 3), "partitions");
    }

    @Check
    static void theRoundRobinPartitionerUsesAllPartitions(World world) throws Exception {
        String topic = world.topic(3);
        String type = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
        try (var producer = world.producer("partitioner.class", type)) {
            List<Integer> found = new ArrayList<>();
            for (int n = 0; n < 12; n++) {
                found.add(producer.send(new ProducerRecord<>(topic, bytes("x"))).get().partition());
            }
            equal(found.stream().distinct().sorted().toList(), List.of(0, 1, 2), "partitions");
        }
    }

    @Check
    static void anUnknownTopicIsCreated(World world) throws Exception {
        String topic = World.fresh("automatic");
        world.send(topic, 3);
        try (var consumer = world.assigned(topic, 1)) {
            equal(values(read(consumer, 3)), List.of("0", "1", "2"), "values");
        }
    }

    @Check
    static void anInvalidTopicNameIsRejected(World world) throws Exception {
        try (var producer = world.producer("max.block.ms", "5000")) {
            fails(InvalidTopicException.class,
                () -> producer.send(new ProducerRecord<>("no/slashes", bytes("x"))).get());
        }
    }

    @Check
    static void flushAndCloseDeliverEverything(World world) throws Exception {
        String topic = world.topic(6);
        int count = 3000;
        try (var producer = world.producer("linger.ms", "60000", "batch.size", "1000000", "acks", "all")) {
            for (int n = 0; n < count / 2; n++) {
                producer.send(new ProducerRecord<>(topic, n % 6, null, bytes("" + n)));
            }
            producer.flush();
            for (int n = count / 2; n < count; n++) {
                producer.send(new ProducerRecord<>(topic, n % 6, null, bytes("" + n)));
            }
        }
        try (var consumer = world.assigned(topic, 6)) {
            equal(read(consumer, count).stream().map(r -> text(r.value())).distinct().count(), (long) count, "values");
        }
    }
}
