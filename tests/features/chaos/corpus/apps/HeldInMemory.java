// Releases invoices in batches with Kafka Streams. Bug: they wait in a field, not a store, while offsets are committed.
import java.time.Duration;
import java.util.*;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.processor.PunctuationType;
import org.apache.kafka.streams.processor.api.*;
import org.apache.kafka.streams.processor.api.Record;

public class HeldInMemory implements Processor<String, String, String, String> {
    private final List<Record<String, String>> waiting = new ArrayList<>();

    @Override
    public void init(ProcessorContext<String, String> context) {
        context.schedule(Duration.ofSeconds(2), PunctuationType.WALL_CLOCK_TIME, now -> {
            waiting.forEach(context::forward);
            waiting.clear();
        });
    }

    @Override
    public void process(Record<String, String> order) {
        waiting.add(order);
    }

    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("orders").process(HeldInMemory::new).to("invoices");
        var settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"),
            "application.id", "billing", "processing.guarantee", "exactly_once_v2", "commit.interval.ms", 500,
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
            "session.timeout.ms", 10_000,
            "state.dir", System.getenv("OTTLA_CHAOS_STATE") + "/streams-" + System.getenv("OTTLA_CHAOS_INSTANCE")));
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(20))));
        streams.start();
    }
}
