import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Counts the values of the topic "in" by their first word, with exactly_once_v2, and writes each value to "out" with
 * the count so far: ExactCount BOOTSTRAP STATE_DIR. It uses a repartition topic and a changelog topic.
 */
public final class ExactCount {
    private ExactCount() {}

    public static void main(String[] args) throws Exception {
        Properties config = new Properties();
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, "count");
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        config.put(StreamsConfig.STATE_DIR_CONFIG, args[1]);
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 500);
        config.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 1000);
        // Without the cache, every input has an output.
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        // The next run takes over at once, without waiting for this one's session to expire.
        config.put(StreamsConfig.mainConsumerPrefix("group.instance.id"), "only");

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
            .groupBy((key, value) -> value.split(" ")[0])
            .aggregate(
                () -> "0",
                (key, value, last) -> value + " " + (Long.parseLong(last.substring(last.lastIndexOf(' ') + 1)) + 1),
                Materialized.<String, String>as(Stores.inMemoryKeyValueStore("counts"))
                    .withLoggingEnabled(Map.of("max.compaction.lag.ms", "1000")))
            .toStream()
            .to("out");

        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.PENDING_ERROR) {
                System.err.println("the application failed");
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
        Thread.currentThread().join();
    }
}
