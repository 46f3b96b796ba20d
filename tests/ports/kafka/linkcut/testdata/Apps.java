import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs applications with Kafka's Java client. programs_test.go describes the lines. */
public final class Apps {
    public static void main(String[] args) throws IOException {
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            String[] fields = line.split(" ");
            new Thread(() -> produce(fields[0], fields[1])).start();
            new Thread(() -> consume(fields[0], fields[1])).start();
        }
        System.exit(0);
    }

    private static void produce(String name, String servers) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers, "acks", "all");
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        while (true) {
            String value = name + "@" + System.currentTimeMillis();
            producer.send(new ProducerRecord<>("output", value), (metadata, error) ->
                    System.out.println(name + (error == null ? " acked " + value : " failed " + error)));
            LockSupport.parkNanos(Duration.ofMillis(500).toNanos());
        }
    }

    private static void consume(String name, String servers) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers, "group.id", name, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("input"));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(name + " got " + record.value()));
        }
    }
}
