import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/** The roles with Kafka's Java client. events.py explains the constants and the output. */
public final class MatrixClients implements Runnable {
    private static final int PARTITIONS = 3;
    private static final String FEED = "feed";
    private static final long ROUND_MS = 500;

    private final Map<String, Object> config = new HashMap<>();
    private final String role;
    private final String name;
    private long rounds;

    private MatrixClients(String bootstrap, String role, String name) {
        this.role = role;
        this.name = name;
        config.put("bootstrap.servers", bootstrap);
        config.put("client.id", name);
    }

    public static void main(String[] arguments) throws IOException {
        for (String client : List.of(arguments).subList(1, arguments.length)) {
            String[] parts = client.split("=");
            new Thread(new MatrixClients(arguments[0], parts[0], parts[1])).start();
        }
        System.in.readAllBytes();
        System.exit(0);
    }

    @Override
    public void run() {
        while (true) {
            try {
                switch (role) {
                    case "default" -> produce();
                    case "transactional" -> transact();
                    case "member" -> consume("classic");
                    case "member-848" -> consume("consumer");
                    default -> throw new AssertionError(role);
                }
            } catch (RuntimeException error) {
                error.printStackTrace();
                report("fatal", -1, -1);
                Utils.sleep(ROUND_MS);
            }
        }
    }

    private void produce() {
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            while (true) {
                long number = rounds++;
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    var record = record(partition, number);
                    producer.send(record, (stored, error) -> report(error == null ? "done" : "failed", record.partition(), number));
                }
                Utils.sleep(ROUND_MS);
            }
        }
    }

    private void transact() {
        config.put("transactional.id", name);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            retry(producer::initTransactions);
            while (true) {
                long number = rounds++;
                String outcome = "done";
                producer.beginTransaction();
                try {
                    for (int partition = 0; partition < PARTITIONS; partition++) {
                        producer.send(record(partition, number));
                    }
                    retry(producer::commitTransaction);
                } catch (KafkaException error) {
                    error.printStackTrace();
                    retry(producer::abortTransaction);
                    outcome = "failed";
                }
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    report(outcome, partition, number);
                }
                Utils.sleep(ROUND_MS);
            }
        }
    }

    private void consume(String protocol) {
        config.putAll(Map.of("group.id", name, "group.protocol", protocol, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(FEED));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    report("done", record.partition(), record.offset());
                }
            }
        }
    }

    private static void retry(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                error.printStackTrace();
            }
        }
    }

    private ProducerRecord<String, String> record(int partition, long number) {
        return new ProducerRecord<>(name, partition, null, Long.toString(number));
    }

    private void report(String kind, int partition, long number) {
        System.out.println(System.nanoTime() + " " + name + " " + kind + " " + partition + " " + number);
    }
}
