import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer with a selectable mistake; see application.py. It creates a new consumer after an exception. */
public final class Application {
    private static final Duration POLL = Duration.ofMillis(500);
    private static final Map<String, String> BEHAVIOR = new HashMap<>();
    private static final Map<String, Object> SETTINGS = new HashMap<>();

    public static void main(String[] arguments) throws InterruptedException {
        for (String argument : arguments) {
            String[] pair = argument.split("=", 2);
            if (pair[0].contains(".")) SETTINGS.put(pair[0], pair[1]);
            else BEHAVIOR.put(pair[0], pair[1]);
        }
        while (true) {
            try {
                if (BEHAVIOR.containsKey("share")) share();
                else consume();
            } catch (RuntimeException error) {
                System.out.println(error);
                Thread.sleep(2000);
            }
        }
    }

    private static void consume() throws InterruptedException {
        String commit = BEHAVIOR.getOrDefault("commit", "auto");
        SETTINGS.put("enable.auto.commit", commit.equals("auto"));
        try (var consumer = new KafkaConsumer<>(SETTINGS, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(BEHAVIOR.get("topic")));
            while (true) {
                var records = consumer.poll(POLL);
                if (BEHAVIOR.containsKey("pause")) consumer.pause(consumer.assignment());
                for (var record : records) {
                    if (record.value().equals("poison") && "retry".equals(BEHAVIOR.get("poison"))) {
                        consumer.seek(new TopicPartition(record.topic(), record.partition()), record.offset());
                        Thread.sleep(1000);
                        break;
                    }
                    handle(record);
                }
                if (commit.equals("1") && !records.isEmpty()) consumer.commitAsync();
            }
        }
    }

    private static void share() throws InterruptedException {
        try (var consumer = new KafkaShareConsumer<>(SETTINGS, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(BEHAVIOR.get("topic")));
            while (true) for (var record : consumer.poll(POLL)) handle(record);
        }
    }

    private static void handle(ConsumerRecord<String, String> record) throws InterruptedException {
        String reaction = record.value().equals("poison") ? BEHAVIOR.getOrDefault("poison", "") : "";
        if (reaction.equals("hang")) Thread.sleep(3_600_000);
        if (reaction.equals("raise")) throw new IllegalStateException("cannot handle the record");
        Thread.sleep((long) (1000 * Double.parseDouble(BEHAVIOR.getOrDefault("work", "0"))));
    }
}
