package compat;

import static compat.World.bytes;
import static compat.World.equal;
import static compat.World.fails;
import static compat.World.fresh;
import static compat.World.get;
import static compat.World.read;
import static compat.World.until;
import static compat.World.values;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.InvalidTxnStateException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RecordTooLargeException;

/** Tests transactions with the Java clients, which use transaction protocol version 2. */
final class Transactions {
    @Check
    static void onlyCommittedRecordsAreRead(World world) throws Exception {
        String topic = world.topic(3), id = fresh("txn");
        try (var producer = start(world, id); var consumer = committed(world, topic, 3)) {
            for (String value : List.of("a", "aborted", "b")) {
                producer.beginTransaction();
                for (int partition = 0; partition < 3; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, bytes(value)));
                }
                producer.flush();
                if (value.equals("aborted")) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
            equal(values(read(consumer, 6)).stream().sorted().toList(), List.of("a", "a", "a", "b", "b", "b"), "values");
            equal(describe(world, id).producerEpoch(), 3, "the epoch after three transactions");
        }
    }

    @Check
    static void offsetsCommitWithTheTransaction(World world) throws Exception {
        String input = world.topic(1), output = world.topic(1);
        world.send(input, 2);
        var offsets = Map.of(new TopicPartition(input, 0), new OffsetAndMetadata(2));
        try (var producer = start(world, fresh("txn")); var consumer = world.consumer("group.id", fresh("group"))) {
            consumer.subscribe(List.of(input));
            read(consumer, 2);
            var membership = consumer.groupMetadata();
            begin(producer, output, "aborted");
            producer.sendOffsetsToTransaction(offsets, membership);
            producer.abortTransaction();
            equal(consumer.committed(offsets.keySet()).get(new TopicPartition(input, 0)), null, "the aborted offset");
            begin(producer, output, "a");
            producer.sendOffsetsToTransaction(offsets, membership);
            producer.commitTransaction();
            equal(consumer.committed(offsets.keySet()), offsets, "the committed offset");

            consumer.close();
            producer.beginTransaction();
            fails(CommitFailedException.class, () -> producer.sendOffsetsToTransaction(offsets, membership));
            producer.abortTransaction();
        }
    }

    @Check
    static void aNewInstanceFencesTheOldOne(World world) throws Exception {
        String topic = world.topic(1), id = fresh("txn");
        try (var old = start(world, id)) {
            begin(old, topic, "aborted");
            try (var successor = start(world, id)) {
                fails(ProducerFencedException.class, old::commitTransaction);
                commitAndReadFirst(world, successor, topic);
            }
        }
    }

    @Check
    static void aTimeoutFailsTheCommitButASendCanRecover(World world) throws Exception {
        String topic = world.topic(1), first = fresh("txn"), second = fresh("txn");
        try (var committing = start(world, first, 3000); var sending = start(world, second, 3000)) {
            begin(committing, topic, "aborted");
            begin(sending, topic, "aborted");
            for (String id : List.of(first, second)) {
                until("the timeout", () -> describe(world, id).state() == TransactionState.COMPLETE_ABORT);
            }
            fails(InvalidTxnStateException.class, committing::commitTransaction);
            fails(InvalidProducerEpochException.class, () -> sending.send(new ProducerRecord<>(topic, bytes("x"))).get());
            sending.abortTransaction();
            commitAndReadFirst(world, sending, topic);
        }
    }

    @Check
    static void aProducerContinuesAfterARejectedRecord(World world) throws Exception {
        String topic = world.topic(1, "max.message.bytes", "1000");
        try (var producer = start(world, fresh("txn"))) {
            fails(RecordTooLargeException.class, () -> begin(producer, topic, "x".repeat(2000)));
            producer.abortTransaction();
            commitAndReadFirst(world, producer, topic);
        }
    }

    @Check
    static void endOffsetsAndPositionFollowTheLastStableOffset(World world) throws Exception {
        String topic = world.topic(1);
        var partition = new TopicPartition(topic, 0);
        world.send(topic, 1);
        try (var producer = start(world, fresh("txn")); var consumer = committed(world, topic, 1)) {
            begin(producer, topic, "a");
            equal(consumer.endOffsets(List.of(partition)).get(partition), 1L, "the end offset");
            producer.commitTransaction();
            until("a position after the marker", () -> {
                consumer.poll(Duration.ofMillis(50));
                return consumer.position(partition) == 3;
            });
        }
    }

    private static KafkaProducer<byte[], byte[]> start(World world, String id) {
        return start(world, id, 60_000);
    }

    private static KafkaProducer<byte[], byte[]> start(World world, String id, int timeoutMs) {
        var producer = world.producer("transactional.id", id, "transaction.timeout.ms", "" + timeoutMs);
        producer.initTransactions();
        return producer;
    }

    private static void begin(KafkaProducer<byte[], byte[]> producer, String topic, String value) throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, bytes(value))).get();
    }

    /** Commits a record and checks that no earlier record of the topic is visible. */
    private static void commitAndReadFirst(World world, KafkaProducer<byte[], byte[]> producer, String topic)
            throws Exception {
        begin(producer, topic, "a");
        producer.commitTransaction();
        try (var consumer = committed(world, topic, 1)) {
            equal(values(read(consumer, 1)), List.of("a"), "values");
        }
    }

    private static KafkaConsumer<byte[], byte[]> committed(World world, String topic, int partitions) {
        return world.assigned(topic, partitions, "isolation.level", "read_committed");
    }

    private static TransactionDescription describe(World world, String id) throws Exception {
        return get(world.admin.describeTransactions(List.of(id)).description(id));
    }
}
