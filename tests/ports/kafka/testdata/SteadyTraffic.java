import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * SteadyTraffic SERVERS TOPIC publishes 50 messages a second and consumes them in a group, until it is killed. It prints
 * "producer" for each acknowledgement and "consumer" for each delivery.
 */
public final class SteadyTraffic {
    public static void main(String[] args) throws InterruptedException {
        new Thread(() -> consume(args[0], args[1])).start();
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        while (true) {
            producer.send(new ProducerRecord<>(args[1], "tick"), (metadata, error) -> {
                if (error == null) {
                    System.out.println("producer");
                }
            });
            Thread.sleep(20);
        }
    }

    private static void consume(String servers, String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers, "group.id", topic);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println("consumer"));
        }
    }
}
