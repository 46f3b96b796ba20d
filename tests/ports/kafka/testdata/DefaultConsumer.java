import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A member of the group billing with the consumer protocol and default settings. A lost partition, a failed commit, or
 * a skipped or repeated record ends it with status 1. It runs until its input is closed.
 */
public final class DefaultConsumer implements ConsumerRebalanceListener {
    private final Map<Integer, Long> last = new HashMap<>();

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        new Thread(() -> new DefaultConsumer().consume(args[0])).start();
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void consume(String servers) {
        Map<String, Object> config =
                Map.of("bootstrap.servers", servers, "group.id", "billing", "group.protocol", "consumer");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"), this);
        while (true) {
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                Long previous = last.put(record.partition(), record.offset());
                if (previous != null && previous + 1 != record.offset()) {
                    throw new IllegalStateException(record + " came after offset " + previous);
                }
            }
            consumer.commitSync(Duration.ofMinutes(4));
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        partitions.forEach(p -> last.remove(p.partition()));
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        throw new IllegalStateException("lost " + partitions);
    }
}
