import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer of BOOTSTRAP GROUP TOPIC that serves the requests of `_Librdkafka.call` in workers.py. */
public class Worker {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit", "max.poll.records", 20);
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(arguments[2]));
        var json = new ObjectMapper();
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var acks = json.readTree(input.nextLine()).get("acks");
            List<Object> result = new ArrayList<>();
            if (acks == null) {
                records.clear();
                consumer.poll(Duration.ofMillis(200)).forEach(records::add);
                records.forEach(it -> result.add(List.of(it.partition(), it.offset(), it.deliveryCount().get())));
            } else {
                for (int index = 0; index < records.size(); index++) {
                    consumer.acknowledge(records.get(index), AcknowledgeType.forId((byte) acks.get(index).asInt()));
                }
                try {
                    consumer.commitSync(Duration.ofSeconds(10)).forEach((id, error) -> {
                        if (error.isEmpty()) {
                            result.add(id.partition());
                        }
                    });
                } catch (TimeoutException error) {
                    // Kafka 4.3.1's client throws this if a leader is silent, so every partition's outcome is unknown.
                    System.err.println(error);
                }
            }
            System.out.println(json.writeValueAsString(Map.of("result", result)));
        }
    }
}
