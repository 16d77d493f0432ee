// Emits each order with its customer's running total, from a Streams state store, exactly once.

import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

public class RunningTotals {
    public static void main(String[] arguments) {
        var config = new Properties();
        config.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        config.put("application.id", "totals");
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("statestore.cache.max.bytes", 0); // A cache would merge the updates of a customer.
        config.put("state.dir", System.getenv("OTTLA_CHAOS_STATE") + "/" + System.getenv("OTTLA_CHAOS_INSTANCE"));
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        var builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
            .groupBy((id, order) -> parse(order).get("customer").asText())
            .aggregate(() -> "{}", (customer, value, previous) -> {
                var order = parse(value);
                long total = parse(previous).path("total").asLong() + order.get("amount").asLong();
                return order.put("total", total).toString();
            })
            .toStream()
            .to("invoices");
        var streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(8))));
        streams.start();
    }

    static final ObjectMapper JSON = new ObjectMapper();

    static ObjectNode parse(String text) {
        try {
            return JSON.readValue(text, ObjectNode.class);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
