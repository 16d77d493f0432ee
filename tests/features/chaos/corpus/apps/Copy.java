// Copies orders to invoices with the Java client or Kafka Streams. catalogue.py describes each mode.

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

public class Copy {
    public static void main(String[] arguments) {
        var config = new Properties();
        config.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        switch (arguments[0]) {
            case "auto-commit" -> withClients(config, true);
            case "flush-then-commit" -> withClients(config, false);
            default -> withStreams(config, arguments[0]);
        }
    }

    static void withClients(Properties config, boolean commitsAutomatically) {
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        config.put("group.id", "copy");
        config.put("group.protocol", commitsAutomatically ? "classic" : "consumer");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", commitsAutomatically);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        while (true) {
            var orders = consumer.poll(Duration.ofMillis(200));
            for (var order : orders) {
                producer.send(new ProducerRecord<>("invoices", order.key(), order.value()), (stored, error) -> {
                    if (error != null) {
                        Runtime.getRuntime().halt(1);
                    }
                });
            }
            if (!commitsAutomatically && !orders.isEmpty()) {
                producer.flush();
                try {
                    consumer.commitSync();
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    System.err.println("the orders will come again: " + error);
                }
            }
        }
    }

    static void withStreams(Properties config, String guarantee) {
        config.put("application.id", "copy");
        config.put("processing.guarantee", guarantee);
        config.put("commit.interval.ms", 1000);
        config.put("state.dir", System.getenv("OTTLA_CHAOS_STATE") + "/" + System.getenv("OTTLA_CHAOS_INSTANCE"));
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        var builder = new StreamsBuilder();
        builder.stream("orders").repartition().to("invoices");
        var streams = new KafkaStreams(builder.build(), config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
