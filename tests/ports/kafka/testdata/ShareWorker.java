import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the records of the topic "jobs" as a share consumer with default settings. Arguments: broker, CA file. */
public final class ShareWorker {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", "workers",
            "security.protocol", "SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", args[1]);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("jobs"));
            while (true) {
                consumer.poll(Duration.ofMillis(200)).forEach(job -> System.out.println(job.value()));
            }
        }
    }
}
