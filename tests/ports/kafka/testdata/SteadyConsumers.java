import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Two members of the group billing read the four partitions of orders and commit after every poll. Once they have two
 * partitions each, a rebalance or a failed commit ends the program with status 1. It runs until its input is closed.
 */
public final class SteadyConsumers implements ConsumerRebalanceListener {
    private static final AtomicInteger withTheirShare = new AtomicInteger();

    public static void main(String[] args) throws Exception {
        for (int i = 0; i < 2; i++) {
            new Thread(() -> new SteadyConsumers().consume(args[0])).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void consume(String servers) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", servers, "group.id", "billing", "enable.auto.commit", "false",
                "auto.offset.reset", "earliest", "heartbeat.interval.ms", "200", "session.timeout.ms", "240000");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"), this);
        while (true) {
            boolean steady = withTheirShare.get() == 2;
            try {
                consumer.poll(Duration.ofMillis(100));
                consumer.commitSync(Duration.ofMinutes(4));
            } catch (RuntimeException e) {
                failIf(steady, e);
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        if (partitions.size() == 2) {
            withTheirShare.incrementAndGet();
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        failIf(withTheirShare.get() == 2, new IllegalStateException("a member lost " + partitions));
    }

    private static void failIf(boolean steady, Exception e) {
        if (steady) {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
