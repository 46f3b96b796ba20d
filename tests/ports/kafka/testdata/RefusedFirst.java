import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Usage: RefusedFirst SERVER TOPIC...
 *
 * <p>For each topic, a new producer with default settings sends one record of 200,000 bytes and then 999 numbered ones.
 * It prints a line for each: the topic, and the record's offset or the name of its error.
 */
public final class RefusedFirst {
    private RefusedFirst() {}

    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        for (String topic : List.of(args).subList(1, args.length)) {
            List<Future<RecordMetadata>> results = new ArrayList<>();
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                results.add(producer.send(new ProducerRecord<>(topic, "x".repeat(200_000))));
                for (int i = 0; i < 999; i++) {
                    results.add(producer.send(new ProducerRecord<>(topic, String.format("%0200d", i))));
                }
            }
            for (Future<RecordMetadata> result : results) {
                try {
                    System.out.println(topic + " " + result.get().offset());
                } catch (ExecutionException e) {
                    System.out.println(topic + " " + e.getCause().getClass().getSimpleName());
                }
            }
        }
    }
}
