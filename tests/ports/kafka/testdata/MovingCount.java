import java.io.FileReader;
import java.io.Reader;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Two instances that count the values of the topic "words" exactly once, and write every count to "counts":
 * MovingCount PROPERTIES STATE_DIR. Each keeps its counts on disk. The program prints "running" when both have tasks,
 * and stops cleanly at the end of its input.
 */
public final class MovingCount {
    private MovingCount() {}

    public static void main(String[] args) throws Exception {
        try (KafkaStreams first = start(args[0], args[1] + "/1");
             KafkaStreams second = start(args[0], args[1] + "/2")) {
            while (!hasTasks(first) || !hasTasks(second)) {
                Thread.sleep(100);
            }
            System.out.println("running");
            System.in.readAllBytes();
        }
    }

    private static boolean hasTasks(KafkaStreams streams) {
        return streams.state() == KafkaStreams.State.RUNNING
            && streams.metadataForLocalThreads().stream().anyMatch(thread -> !thread.activeTasks().isEmpty());
    }

    private static KafkaStreams start(String properties, String stateDir) throws Exception {
        Properties config = new Properties();
        try (Reader file = new FileReader(properties)) {
            config.load(file);
        }
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, "count");
        config.put(StreamsConfig.STATE_DIR_CONFIG, stateDir);
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 500);
        // Without the cache, every input has an output.
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        // Streams does not leave its group when it stops.
        config.put(StreamsConfig.mainConsumerPrefix("session.timeout.ms"), 10_000);

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("words")
            .groupBy((key, word) -> word)
            .count(Materialized.<String, Long>as(Stores.persistentKeyValueStore("totals"))
                .withLoggingEnabled(Map.of("max.compaction.lag.ms", "1000")))
            .toStream()
            .mapValues(count -> count.toString())
            .to("counts");

        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.PENDING_ERROR) {
                System.err.println("the application failed");
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
        return streams;
    }
}
