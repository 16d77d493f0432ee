// Writes invoices in transactions. Bug: it commits the offset of the last order instead of the next one.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class LastOffset {
    public static void main(String[] arguments) {
        var config = new Properties();
        config.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        config.put("group.id", "billing");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("session.timeout.ms", 10000);
        config.put("isolation.level", "read_committed");
        config.put("transactional.id", "billing-" + System.getenv("OTTLA_CHAOS_INSTANCE"));
        while (true) {
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
                 var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                producer.initTransactions();
                consumer.subscribe(List.of("orders"));
                while (true) {
                    var orders = consumer.poll(Duration.ofMillis(200));
                    if (orders.isEmpty()) {
                        continue;
                    }
                    var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                    producer.beginTransaction();
                    for (var order : orders) {
                        producer.send(new ProducerRecord<>("invoices", order.key(), order.value()));
                        var partition = new TopicPartition(order.topic(), order.partition());
                        offsets.put(partition, new OffsetAndMetadata(order.offset()));
                    }
                    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    producer.commitTransaction();
                }
            } catch (KafkaException error) {
                System.err.println("resuming from the committed offsets: " + error);
            }
        }
    }
}
