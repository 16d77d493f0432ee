// Writes invoices in an executor. Bug: a failed commit ends the task unnoticed, while the process lives on.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class SilentWorker {
    public static void main(String[] arguments) {
        var config = new Properties();
        config.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        config.put("group.id", "billing");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("session.timeout.ms", 10000);
        Executors.newSingleThreadExecutor().submit(() -> {
            var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of("orders"));
            while (true) {
                var sends = new ArrayList<Future<?>>();
                for (var order : consumer.poll(Duration.ofMillis(200))) {
                    sends.add(producer.send(new ProducerRecord<>("invoices", order.key(), order.value())));
                }
                for (var send : sends) {
                    send.get();
                }
                if (!sends.isEmpty()) {
                    consumer.commitSync(Duration.ofSeconds(3));
                }
            }
        });
    }
}
