import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Commits transactions of 10 records over 3 partitions, with default producer settings and one thread per producer.
 *
 * <p>Each JSON line on stdin starts a run. The JVM and its producers stay warm between runs.
 */
public class TransactionLoad {
    private static final Map<String, Producer<byte[], byte[]>> PRODUCERS = new HashMap<>();
    private static final byte[] VALUE = new byte[100];

    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            System.out.println(json.writeValueAsString(run(json.readTree(input.nextLine()))));
        }
    }

    private static Map<String, Double> run(JsonNode request) throws Exception {
        String bootstrap = request.get("bootstrap").asText(), topic = request.get("topic").asText();
        long nanos = (long) (request.get("seconds").asDouble() * 1e9);
        List<Callable<List<Long>>> tasks = new ArrayList<>();
        for (JsonNode id : request.get("ids")) {
            var producer = PRODUCERS.computeIfAbsent(bootstrap + id, key -> start(bootstrap, id.asText()));
            tasks.add(() -> commitFor(nanos, producer, topic));
        }
        var threads = Executors.newCachedThreadPool();
        long began = System.nanoTime();
        var results = threads.invokeAll(tasks);
        double seconds = (System.nanoTime() - began) / 1e9;
        threads.shutdown();
        List<Long> latencies = new ArrayList<>();
        for (Future<List<Long>> result : results) {
            latencies.addAll(result.get());
        }
        latencies.sort(null);
        int count = latencies.size();
        return Map.of(
            "commits_per_s", count / seconds, "p99_ms", latencies.get(count * 99 / 100) / 1e6,
            "longest_gap_ms", latencies.get(count - 1) / 1e6);
    }

    private static Producer<byte[], byte[]> start(String bootstrap, String id) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "transactional.id", id);
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        return producer;
    }

    /** Commits at least one transaction, and returns the duration of each in nanoseconds. */
    private static List<Long> commitFor(long nanos, Producer<byte[], byte[]> producer, String topic) {
        List<Long> latencies = new ArrayList<>();
        long deadline = System.nanoTime() + nanos;
        do {
            long began = System.nanoTime();
            producer.beginTransaction();
            for (int record = 0; record < 10; record++) {
                producer.send(new ProducerRecord<>(topic, record % 3, null, VALUE));
            }
            producer.commitTransaction();
            latencies.add(System.nanoTime() - began);
        } while (System.nanoTime() < deadline);
        return latencies;
    }
}
