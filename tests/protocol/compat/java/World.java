package compat;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The cluster under test, with client factories and assertion helpers for the checks. */
final class World {
    interface Condition {
        boolean holds() throws Exception;
    }

    interface Action {
        void run() throws Exception;
    }

    final String bootstrap;
    /** One admin client for all checks. */
    final Admin admin;

    World(String bootstrap) {
        this.bootstrap = bootstrap;
        this.admin = Admin.create(Map.of("bootstrap.servers", bootstrap, "default.api.timeout.ms", "30000"));
    }

    static String fresh(String prefix) {
        return prefix + "-" + UUID.randomUUID().toString().substring(0, 8);
    }

    static void equal(Object actual, Object expected, String what) {
        if (!Objects.deepEquals(actual, expected)) {
            throw new AssertionError(what + ": expected " + show(expected) + ", got " + show(actual));
        }
    }

    private static String show(Object value) {
        return value instanceof byte[] bytes ? new String(bytes) : String.valueOf(value);
    }

    static void until(String what, Condition condition) throws Exception {
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (!condition.holds()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError(what + ": timed out after 30 s");
            }
            Thread.sleep(20);
        }
    }

    /** Asserts that `action` throws `kind`, directly or wrapped in an ExecutionException. */
    static void fails(Class<? extends Exception> kind, Action action) throws Exception {
        try {
            action.run();
        } catch (Exception thrown) {
            Throwable cause = thrown instanceof ExecutionException ? thrown.getCause() : thrown;
            if (kind.isInstance(cause)) {
                return;
            }
            throw new AssertionError("expected " + kind.getSimpleName() + ", got " + cause, cause);
        }
        throw new AssertionError("no " + kind.getSimpleName());
    }

    static <T> T get(KafkaFuture<T> future) throws Exception {
        return future.get(30, java.util.concurrent.TimeUnit.SECONDS);
    }

    /** Creates a topic with replication factor 3, waits for its leaders and returns its name. */
    String topic(int partitions, String... config) throws Exception {
        String name = fresh("java");
        create(name, partitions, config);
        return name;
    }

    void create(String name, int partitions, String... config) throws Exception {
        get(admin.createTopics(List.of(new NewTopic(name, partitions, (short) 3).configs(pairs(config)))).all());
        until("leaders of " + name, () -> {
            try {
                TopicDescription found = get(admin.describeTopics(List.of(name)).allTopicNames()).get(name);
                return found.partitions().size() == partitions
                    && found.partitions().stream().allMatch(p -> p.leader() != null && !p.leader().isEmpty());
            } catch (ExecutionException notYet) {
                if (notYet.getCause() instanceof UnknownTopicOrPartitionException) {
                    return false;
                }
                throw notYet;
            }
        });
    }

    /** Sets a group's offsets, retrying until the coordinator knows the newly created topic. */
    void setOffsets(String group, Map<TopicPartition, OffsetAndMetadata> offsets) throws Exception {
        until("offsets of " + group, () -> {
            try {
                get(admin.alterConsumerGroupOffsets(group, offsets).all());
                return true;
            } catch (ExecutionException notYet) {
                if (notYet.getCause() instanceof UnknownTopicOrPartitionException) {
                    return false;
                }
                throw notYet;
            }
        });
    }

    static Map<String, String> pairs(String... config) {
        Map<String, String> map = new HashMap<>();
        for (int n = 0; n < config.length; n += 2) {
            map.put(config[n], config[n + 1]);
        }
        return map;
    }

    KafkaProducer<byte[], byte[]> producer(String... config) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.putAll(pairs(config));
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    KafkaConsumer<byte[], byte[]> consumer(String... config) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        settings.put("heartbeat.interval.ms", "500");
        settings.putAll(pairs(config));
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    /** A consumer of every partition of a topic, without a group. */
    KafkaConsumer<byte[], byte[]> assigned(String topic, int partitions, String... config) {
        KafkaConsumer<byte[], byte[]> consumer = consumer(config);
        List<TopicPartition> all = new ArrayList<>();
        for (int n = 0; n < partitions; n++) {
            all.add(new TopicPartition(topic, n));
        }
        consumer.assign(all);
        return consumer;
    }

    /** Sends `count` records "0", "1", … to partition 0. */
    void send(String topic, int count, String... config) throws Exception {
        List<java.util.concurrent.Future<RecordMetadata>> sent = new ArrayList<>();
        try (KafkaProducer<byte[], byte[]> producer = producer(config)) {
            for (int n = 0; n < count; n++) {
                sent.add(producer.send(new ProducerRecord<>(topic, 0, bytes("k"), bytes("" + n))));
            }
        }
        for (var future : sent) {
            future.get();
        }
    }

    /** Polls until at least `count` records have arrived, and returns all of them. */
    static List<ConsumerRecord<byte[], byte[]>> read(KafkaConsumer<byte[], byte[]> consumer, int count)
            throws Exception {
        List<ConsumerRecord<byte[], byte[]>> got = new ArrayList<>();
        until(count + " records", () -> {
            consumer.poll(Duration.ofMillis(200)).forEach(got::add);
            return got.size() >= count;
        });
        return got;
    }

    static List<String> values(List<ConsumerRecord<byte[], byte[]>> records) {
        return records.stream().map(r -> text(r.value())).toList();
    }

    static byte[] bytes(String text) {
        return text.getBytes(java.nio.charset.StandardCharsets.UTF_8);
    }

    static String text(byte[] bytes) {
        return bytes == null ? null : new String(bytes, java.nio.charset.StandardCharsets.UTF_8);
    }

    static byte[] filled(int size) {
        byte[] bytes = new byte[size];
        Arrays.fill(bytes, (byte) 'x');
        return bytes;
    }
}
