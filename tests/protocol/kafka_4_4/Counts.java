import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/** Writes WORD=COUNT to `counts` for each value of `words`, until stdin closes. The arguments are KEY=VALUE settings. */
public class Counts {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        for (var argument : arguments) {
            settings.put(argument.split("=", 2)[0], argument.split("=", 2)[1]);
        }
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream("words", Consumed.with(text, text))
            .groupBy((key, word) -> word, Grouped.with(text, text))
            .count(Materialized.as(Stores.inMemoryKeyValueStore("totals")))
            .toStream()
            .mapValues((word, count) -> word + "=" + count)
            .to("counts", Produced.with(text, text));
        try (var streams = new KafkaStreams(builder.build(), settings)) {
            streams.start();
            System.in.readAllBytes();
        }
    }
}
