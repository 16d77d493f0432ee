import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends records of 1 KiB with random keys, with default producer settings.
 *
 * <p>Each JSON line on stdin starts a run. The JVM and its producers stay warm between runs.
 */
public class KeyedLoad {
    private static final Map<Map<String, Object>, Producer<byte[], byte[]>> PRODUCERS = new HashMap<>();
    private static final Random RANDOM = new Random(1);
    /** Hexadecimal digits compress to a half. */
    private static final List<byte[]> VALUES =
        Stream.generate(() -> HexFormat.of().formatHex(random(512)).getBytes()).limit(1024).toList();

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            System.out.println(json.writeValueAsString(run(json.readTree(input.nextLine()))));
        }
    }

    /** A rate of 0 is unlimited. Otherwise latency counts from when each record was due. */
    private static Map<String, Number> run(JsonNode request) {
        var producer = PRODUCERS.computeIfAbsent(
            Map.of("bootstrap.servers", request.get("bootstrap").asText(), "compression.type", request.get("codec").asText()),
            config -> new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()));
        String topic = request.get("topic").asText();
        producer.partitionsFor(topic);
        List<Long> latencies = new ArrayList<>();
        long rate = request.get("rate").asLong(), began = System.nanoTime();
        long end = began + (long) (request.get("seconds").asDouble() * 1e9);
        int count = 0;
        for (; System.nanoTime() < end; count++) {
            long due = rate == 0 ? System.nanoTime() : began + count * 1_000_000_000L / rate;
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            producer.send(new ProducerRecord<>(topic, random(8), VALUES.get(count % VALUES.size())), (stored, error) -> {
                if (error == null) {
                    latencies.add(System.nanoTime() - due);
                }
            });
        }
        producer.flush();
        double seconds = (System.nanoTime() - began) / 1e9;
        if (latencies.size() < count) {
            throw new IllegalStateException(count - latencies.size() + " records failed");
        }
        latencies.sort(null);
        return Map.of(
            "records", count, "records_per_s", count / seconds,
            "p50_ms", latencies.get(count / 2) / 1e6, "p99_ms", latencies.get((int) (count * 0.99)) / 1e6);
    }

    private static byte[] random(int size) {
        var bytes = new byte[size];
        RANDOM.nextBytes(bytes);
        return bytes;
    }
}
