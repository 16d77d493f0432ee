import java.io.PrintStream;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Consumes until stdin ends, and prints the events of `events.py`. Arguments: TOPIC KEY=VALUE... */
public final class JavaMember implements ConsumerRebalanceListener {
    private static final PrintStream EVENTS = System.out;

    public static void main(String[] arguments) {
        System.setOut(System.err);
        Map<String, Object> config = new HashMap<>(Map.of("enable.auto.commit", false, "auto.offset.reset", "earliest"));
        List.of(arguments).stream().skip(1).map(pair -> pair.split("=", 2)).forEach(pair -> config.put(pair[0], pair[1]));
        var stop = CompletableFuture.runAsync(() -> new Scanner(System.in).hasNext());
        print("BEGAN", -1, -1, -1);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[0]), new JavaMember());
            while (!stop.isDone()) {
                var records = consumer.poll(Duration.ofMillis(100));
                records.forEach(r -> print("RECORD", r.partition(), r.offset(), Long.parseLong(r.value(), 0, 12, 10)));
                commit(consumer, records.nextOffsets());
            }
        }
        print("CLOSED", -1, -1, -1);
    }

    private static void commit(KafkaConsumer<?, ?> consumer, Map<TopicPartition, OffsetAndMetadata> offsets) {
        offsets.forEach((place, next) -> print("COMMITTING", place.partition(), next.offset(), -1));
        try {
            consumer.commitSync(offsets);
            offsets.forEach((place, next) -> print("COMMITTED", place.partition(), next.offset(), -1));
        } catch (KafkaException error) {
            error.printStackTrace();
            print("COMMIT_FAILED", offsets.keySet());
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> places) {
        print("ASSIGNED", places);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> places) {
        print("REVOKED", places);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> places) {
        print("LOST", places);
    }

    private static void print(String kind, Collection<TopicPartition> places) {
        places.forEach(place -> print(kind, place.partition(), -1, -1));
    }

    private static void print(String kind, int partition, long offset, long number) {
        EVENTS.println(System.nanoTime() + " " + kind + " " + partition + " " + offset + " " + number);
    }
}
