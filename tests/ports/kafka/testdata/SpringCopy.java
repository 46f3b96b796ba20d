import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;

/** Copies the topic "in" to "out" in the transactions of a Spring listener container: SpringCopy BOOTSTRAP. */
public final class SpringCopy {
    private SpringCopy() {}

    public static void main(String[] args) throws Exception {
        var producers = new DefaultKafkaProducerFactory<>(
            Map.of("bootstrap.servers", args[0]), new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("spring-");
        var template = new KafkaTemplate<>(producers);
        // With an instance id, the next run takes over without waiting for this one's session to expire.
        var consumers = new DefaultKafkaConsumerFactory<>(
            Map.of("bootstrap.servers", args[0], "group.id", "spring", "group.instance.id", "only",
                "auto.offset.reset", "earliest", "isolation.level", "read_committed"),
            new StringDeserializer(), new StringDeserializer());

        BatchMessageListener<String, String> copy = records -> {
            records.forEach(r -> template.send("out", r.key(), r.value()));
            template.flush();
            try {
                Thread.sleep(100); // so that most kills meet an open transaction
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        };
        ContainerProperties properties = new ContainerProperties("in");
        properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        properties.setMessageListener(copy);
        var container = new KafkaMessageListenerContainer<>(consumers, properties);
        container.start();
        while (container.isRunning()) {
            Thread.sleep(500);
        }
        Runtime.getRuntime().halt(1);
    }
}
