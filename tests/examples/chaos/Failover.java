// A test around `ottla chaos --serve`. In JUnit, open Chaos in @BeforeEach and close it in @AfterEach.
//
//   java -cp "$KAFKA_HOME/libs/*" Failover.java [PATH-OF-OTTLA]

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Failover {
    public static void main(String[] arguments) throws Exception {
        try (var chaos = new Chaos(arguments.length > 0 ? arguments[0] : "ottla")) {
            Map<String, Object> config = Map.of("bootstrap.servers", chaos.ready.get("bootstrap_servers").asText());
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>("orders", 0, null, "before")).get();
                chaos.post("/faults", "kill leader:orders:0 for 1h");
                producer.send(new ProducerRecord<>("orders", 0, null, "during")).get();
                chaos.post("/heal", "");
            }
            JsonNode outcome = chaos.post("/verdict", "");
            if (!outcome.get("verdict").asText().equals("passed")) {
                throw new AssertionError(outcome.get("summary").asText());
            }
        }
    }

    static final class Chaos implements AutoCloseable {
        final Process process;
        final JsonNode ready;

        Chaos(String ottla) throws Exception {
            process = new ProcessBuilder(ottla, "chaos", "--serve", "--topic", "orders")
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
            ready = new ObjectMapper().readTree(process.inputReader().readLine());
        }

        JsonNode post(String path, String body) throws Exception {
            var request = HttpRequest.newBuilder(URI.create(ready.get("url").asText() + path))
                .header("Authorization", "Bearer " + ready.get("token").asText())
                .POST(HttpRequest.BodyPublishers.ofString(body)).build();
            var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() != 200) {
                throw new IllegalStateException(response.body());
            }
            return new ObjectMapper().readTree(response.body());
        }

        /** The cluster ends when its standard input closes. */
        @Override
        public void close() throws Exception {
            process.getOutputStream().close();
            process.waitFor();
        }
    }
}
