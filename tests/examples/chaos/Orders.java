// Produces and consumes orders until SIGTERM, correctly or with one common mistake.
//
//   ottla chaos --topic orders -- java -cp "$KAFKA_HOME/libs/*" Orders.java [correct|acks-1|no-idempotence]

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Orders {
    static volatile boolean stopped;

    public static void main(String[] arguments) throws InterruptedException {
        String mode = arguments.length > 0 ? arguments[0] : "correct";
        Map<String, Object> producer = switch (mode) {
            case "correct" -> Map.of(); // The defaults are acks=all and idempotence.
            case "acks-1" -> Map.of("acks", "1", "retries", "0"); // Loses records on Kafka, or without fsync.
            case "no-idempotence" -> Map.of("enable.idempotence", false); // A retry can duplicate or reorder records.
            default -> throw new IllegalArgumentException("unknown mode " + mode);
        };
        var closed = new CountDownLatch(1);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopped = true;
            try {
                closed.await();
            } catch (InterruptedException ignored) {
            }
        }));
        var producing = new Thread(() -> produce(producer));
        producing.start();
        try {
            consume();
        } finally {
            stopped = true;
            producing.join();
            closed.countDown();
        }
    }

    static Map<String, Object> config(String clientId, Map<String, Object> settings) {
        var config = new HashMap<>(settings);
        config.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        config.put("client.id", clientId);
        config.put("request.timeout.ms", 5000); // The default makes the client wait 30 s for a frozen leader.
        return config;
    }

    static void produce(Map<String, Object> settings) {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(config("checkout", settings), text, text)) {
            for (long number = 0; !stopped; number++) {
                var order = new ProducerRecord<>("orders", "customer-" + number % 100, "order-" + number);
                producer.send(order, (metadata, error) -> {
                    if (error != null) System.err.println("not delivered: " + order.value() + ": " + error);
                });
                LockSupport.parkNanos(5_000_000);
            }
        }
    }

    static void consume() {
        var text = new StringDeserializer();
        Map<String, Object> settings = Map.of(
            "group.id", "billing", "auto.offset.reset", "earliest",
            "enable.auto.commit", false, "session.timeout.ms", 10000);
        try (var consumer = new KafkaConsumer<>(config("billing", settings), text, text)) {
            consumer.subscribe(List.of("orders"));
            while (!stopped) {
                var orders = consumer.poll(Duration.ofMillis(100));
                if (orders.isEmpty()) continue;
                orders.forEach(Orders::process);
                commit(consumer);
            }
        }
    }

    static void process(ConsumerRecord<String, String> order) {
        LockSupport.parkNanos(1_000_000);
    }

    static void commit(KafkaConsumer<?, ?> consumer) {
        try {
            consumer.commitSync();
        } catch (KafkaException error) {
            System.err.println("not committed, so the orders may come again: " + error);
        }
    }
}
