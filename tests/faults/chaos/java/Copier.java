import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * One instance of the exactly-once copy job, using the Java client (transaction protocol version 2).
 *
 * <p>Usage: {@code Copier BOOTSTRAP INPUT OUTPUT INSTANCE HISTORY}. The process exits on any error that an abort cannot
 * resolve, and {@code chaos.transactions} restarts it.
 */
public final class Copier implements ConsumerRebalanceListener {
    private static final double ABORT_SHARE = 0.1;
    private static final int ERRORS_MAX = 3;

    private final String input;
    private final String output;
    private final String process;
    private final FileOutputStream history;
    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, String> consumer;
    private long attempt;

    public static void main(String[] arguments) {
        try {
            new Copier(arguments[0], arguments[1], arguments[2], arguments[3], Path.of(arguments[4])).run();
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private Copier(String bootstrap, String input, String output, String instance, Path path) throws IOException {
        this.input = input;
        this.output = output;
        process = path.getFileName().toString().replace(".jsonl", "");
        history = new FileOutputStream(path.toFile());
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap, "request.timeout.ms", 3000, "socket.connection.setup.timeout.ms", 1500,
            "socket.connection.setup.timeout.max.ms", 3000, "metric.reporters", "", "transactional.id", instance,
            "transaction.timeout.ms", 10_000, "delivery.timeout.ms", 15_000, "max.block.ms", 15_000));
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        config.putAll(Map.of(
            "group.id", output, "group.instance.id", instance, "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "isolation.level", "read_committed", "session.timeout.ms", 6000,
            "heartbeat.interval.ms", 500, "max.poll.interval.ms", 20_000, "fetch.min.bytes", 1 << 20,
            "fetch.max.wait.ms", 200));
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private void run() throws Exception {
        producer.initTransactions();
        consumer.subscribe(List.of(input), this);
        while (true) {
            ConsumerRecords<String, String> batch = poll();
            int errors = 0;
            boolean done = batch.isEmpty();
            while (!done) {
                try {
                    done = transact(batch);
                } catch (KafkaException | ExecutionException error) {
                    error.printStackTrace();
                    if (++errors == ERRORS_MAX) {
                        throw error;
                    }
                }
                if (!done) {
                    producer.abortTransaction(); // Throws after a fatal error or a commit with an unknown outcome.
                }
            }
        }
    }

    private ConsumerRecords<String, String> poll() {
        record("invoke", "poll", ",'id':0");
        ConsumerRecords<String, String> batch = consumer.poll(Duration.ofSeconds(1));
        List<String> polls = new ArrayList<>();
        for (TopicPartition partition : batch.partitions()) {
            var records = batch.records(partition).stream().map(each -> List.of(each.offset(), number(each.value())));
            polls.add("{'topic':'%s','partition':%d,'records':%s}".formatted(input, partition.partition(), records.toList()));
        }
        record("ok", "poll", ",'id':0,'polls':" + polls);
        return batch;
    }

    /** Writes the batch and its offsets, and commits. Returns false at random to have the caller abort instead. */
    private boolean transact(ConsumerRecords<String, String> batch) throws ExecutionException, InterruptedException {
        attempt++;
        producer.beginTransaction();
        record("info", "begin-transaction", "");
        boolean commits = false;
        try {
            send(batch);
            producer.sendOffsetsToTransaction(batch.nextOffsets(), consumer.groupMetadata());
            commits = Math.random() >= ABORT_SHARE;
        } finally {
            if (!commits) {
                record("info", "abort-transaction", "");
            }
        }
        if (commits) {
            // If the commit throws, the operation stays incomplete, which means that its outcome is unknown.
            record("invoke", "commit-transaction", ",'id':" + attempt);
            producer.commitTransaction();
            record("ok", "commit-transaction", ",'id':" + attempt);
        }
        return commits;
    }

    private void send(ConsumerRecords<String, String> batch) throws ExecutionException, InterruptedException {
        List<ProducerRecord<String, String>> copies = new ArrayList<>();
        for (var each : batch) {
            String value = number(each.value()) + "@" + process + "." + attempt;
            copies.add(new ProducerRecord<>(output, each.partition(), null, value));
        }
        record("invoke", "send", ",'id':" + attempt + ",'sends':" + copies.stream().map(copy -> sent(copy, null)).toList());
        List<Future<RecordMetadata>> results = copies.stream().map(producer::send).toList();
        List<String> acknowledged = new ArrayList<>();
        for (int index = 0; index < copies.size(); index++) {
            RecordMetadata result = results.get(index).get();
            acknowledged.add(sent(copies.get(index), result.hasOffset() ? result.offset() : null));
        }
        record("ok", "send", ",'id':" + attempt + ",'sends':" + acknowledged);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        record("info", "subscribe", ",'topics':['" + input + "']");
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

    private String sent(ProducerRecord<String, String> copy, Long offset) {
        return "{'topic':'%s','partition':%d,'value':'%s','offset':%s}".formatted(output, copy.partition(), copy.value(), offset);
    }

    /** Parses the record number of an input value. */
    private static long number(String value) {
        return Long.parseLong(value.substring(0, 12));
    }

    /** Appends a history line. {@code fields} is JSON with single quotes. On Linux, nanoTime is CLOCK_MONOTONIC. */
    private void record(String kind, String op, String fields) {
        String line = "{'time':%d,'process':'%s','kind':'%s','op':'%s'%s}\n".formatted(System.nanoTime(), process, kind, op, fields);
        try {
            history.write(line.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }
}
