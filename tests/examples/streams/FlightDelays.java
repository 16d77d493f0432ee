import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.WindowStore;

/**
 * Departures and minutes of delay per aircraft manufacturer and day (UTC).
 *
 * <p>Joins the stream {@code flights} with the table {@code planes}, both keyed by tail number, and writes running
 * totals to {@code daily-delays}. Usage: {@code kafka-run-class.sh FlightDelays.java streams.properties}.
 */
public class FlightDelays {
    /** The input; the delay of a cancelled flight is "NA". */
    record Flight(String dep_delay) {}

    /** A flight that took off, with its position in the input topic. */
    record Departure(int partition, long offset, int delay, String manufacturer) {
        Departure builtBy(String name) {
            return new Departure(partition, offset, delay, name == null ? "UNKNOWN" : name);
        }
    }

    /**
     * The aggregate. After a crash, at-least-once processing repeats input. The last offset counted from each input
     * partition is stored in the same record as the sums, so a repeated departure is recognized and skipped.
     * Exactly-once processing needs no such check.
     */
    record Totals(long departures, long delay, Map<Integer, Long> lastOffsets) {
        Totals add(Departure next, boolean deduplicate) {
            if (deduplicate && next.offset() <= lastOffsets.getOrDefault(next.partition(), -1L)) {
                return this;
            }
            var offsets = new HashMap<>(lastOffsets);
            offsets.put(next.partition(), next.offset());
            return new Totals(departures + 1, delay + next.delay(), offsets);
        }
    }

    static Topology topology(boolean deduplicate) {
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        var planes = builder.table("planes", Consumed.with(text, text), Materialized.as("planes"));
        var store = Materialized.<String, Totals, WindowStore<Bytes, byte[]>>as("totals")
            .withKeySerde(text)
            .withValueSerde(json(Totals.class))
            // Brokers apply retention to record timestamps, and these are from 2013.
            .withLoggingEnabled(Map.of("retention.ms", "-1"));
        builder.stream("flights", Consumed.with(text, json(Flight.class)))
            .filter((tail, flight) -> !flight.dep_delay().equals("NA"))
            .processValues(ToDeparture::new)
            .leftJoin(planes, Departure::builtBy)
            .groupBy((tail, departure) -> departure.manufacturer(),
                Grouped.with("by-manufacturer", text, json(Departure.class)))
            // The input is not sorted by time, so every window of the year stays open.
            .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofDays(1), Duration.ofDays(366)))
            .aggregate(() -> new Totals(0, 0, Map.of()), (key, next, totals) -> totals.add(next, deduplicate), store)
            .toStream((key, totals) -> key.window().startTime().toString().substring(0, 10) + " " + key.key())
            .mapValues(totals -> totals.departures() + " " + totals.delay())
            .to("daily-delays", Produced.with(text, text));
        return builder.build();
    }

    public static void main(String[] arguments) throws IOException {
        var properties = new Properties();
        try (var reader = Files.newBufferedReader(Path.of(arguments[0]))) {
            properties.load(reader);
        }
        boolean exactlyOnce = "exactly_once_v2".equals(properties.get("processing.guarantee"));
        var streams = new KafkaStreams(topology(!exactlyOnce), properties);
        streams.setGlobalStateRestoreListener(new PrintRestores());
        streams.setUncaughtExceptionHandler(FlightDelays::onError);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }

    /**
     * With the streams protocol, {@code poll} of kafka-clients 4.3.1 has thrown this error after a leader change.
     * The stack trace suggests a race with its network thread. A new thread resumes from the last commit.
     */
    static StreamThreadExceptionResponse onError(Throwable error) {
        return String.valueOf(error.getMessage()).contains("without a valid current position")
            ? StreamThreadExceptionResponse.REPLACE_THREAD
            : StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    }

    static class ToDeparture extends ContextualFixedKeyProcessor<String, Flight, Departure> {
        @Override
        public void process(FixedKeyRecord<String, Flight> record) {
            var source = context().recordMetadata().orElseThrow();
            int delay = Integer.parseInt(record.value().dep_delay());
            context().forward(record.withValue(new Departure(source.partition(), source.offset(), delay, null)));
        }
    }

    static class PrintRestores implements StateRestoreListener {
        @Override
        public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

        @Override
        public void onBatchRestored(TopicPartition partition, String store, long end, long records) {}

        @Override
        public void onRestoreEnd(TopicPartition partition, String store, long records) {
            System.out.println("restored " + records + " records from " + partition);
        }
    }

    static <T> Serde<T> json(Class<T> type) {
        var mapper = new ObjectMapper().disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES);
        return Serdes.serdeFrom(
            (topic, value) -> {
                try {
                    return value == null ? null : mapper.writeValueAsBytes(value);
                } catch (IOException error) {
                    throw new SerializationException(error);
                }
            },
            (topic, bytes) -> {
                try {
                    return bytes == null ? null : mapper.readValue(bytes, type);
                } catch (IOException error) {
                    throw new SerializationException(error);
                }
            });
    }
}
