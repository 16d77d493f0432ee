package compat;

import static compat.World.bytes;
import static compat.World.equal;
import static compat.World.fresh;
import static compat.World.read;
import static compat.World.text;
import static compat.World.until;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.stream.Collectors;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;

/** Tests Kafka Streams applications. */
final class StreamsApps {
    @Check
    static void aStatelessApplicationMapsAndFilters(World world) throws Exception {
        String input = world.topic(3), output = world.topic(3), application = fresh("streams");
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(input, Consumed.with(Serdes.String(), Serdes.String()))
            .filter((key, value) -> Integer.parseInt(value) % 2 == 0)
            .mapValues(value -> value + "!")
            .to(output, Produced.with(Serdes.String(), Serdes.String()));
        Path state = Files.createTempDirectory("streams");
        Properties settings = new Properties();
        settings.put("application.id", application);
        settings.put("bootstrap.servers", world.bootstrap);
        settings.put("state.dir", state.toString());
        settings.put("auto.offset.reset", "earliest");
        settings.put("commit.interval.ms", "200");
        settings.put("num.stream.threads", "2");
        try (var producer = world.producer()) {
            for (int n = 0; n < 100; n++) {
                producer.send(new ProducerRecord<>(input, n % 3, bytes("k" + n), bytes("" + n)));
            }
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        try (var consumer = world.assigned(output, 3)) {
            streams.start();
            var got = read(consumer, 50).stream().map(r -> text(r.value())).collect(Collectors.toSet());
            equal(got.size(), 50, "values");
            equal(got.stream().allMatch(value -> value.endsWith("!")), true, "mapped values");
            until("the commits", () -> World.get(world.admin.listConsumerGroupOffsets(application)
                .partitionsToOffsetAndMetadata()).values().stream().mapToLong(o -> o.offset()).sum() == 100);
        } finally {
            streams.close(java.time.Duration.ofSeconds(10));
            streams.cleanUp();
            Files.deleteIfExists(state.resolve(application));
            Files.deleteIfExists(state);
        }
    }
}
