// Copies orders in transactions. Bug: it still commits the offsets of revoked partitions, which rewinds them.
import java.time.Duration;
import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

public class StaleOffsets {
    static volatile boolean running = true;

    public static void main(String[] arguments) {
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            running = false;
            try { main.join(20_000); } catch (InterruptedException ignored) { }
        }));
        String servers = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Map<String, Object> reading = Map.of("bootstrap.servers", servers, "group.id", "billing",
            "auto.offset.reset", "earliest", "enable.auto.commit", false, "isolation.level", "read_committed",
            "session.timeout.ms", 10_000);
        Map<String, Object> writing = Map.of("bootstrap.servers", servers, "request.timeout.ms", 5000,
            "transactional.id", "billing-" + System.getenv("OTTLA_CHAOS_INSTANCE"));
        while (running) {
            try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
                 var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
                producer.initTransactions();
                consumer.subscribe(List.of("orders"));
                var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                while (running) {
                    var orders = consumer.poll(Duration.ofMillis(500));
                    if (orders.isEmpty()) continue;
                    producer.beginTransaction();
                    for (var order : orders) {
                        producer.send(new ProducerRecord<>("invoices", order.key(), order.value()));
                    }
                    offsets.putAll(orders.nextOffsets());
                    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    producer.commitTransaction();
                    LockSupport.parkNanos(100_000_000L);
                }
            } catch (KafkaException | IllegalStateException error) {
                System.err.println("starting over after " + error);
                LockSupport.parkNanos(1_000_000_000L);
            }
        }
    }
}
