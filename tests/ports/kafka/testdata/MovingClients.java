import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** MovingClients NAME runs a producer, a consumer and a share consumer, as moves_clients_interop_test.go describes. */
public final class MovingClients {
    private static final Duration POLL = Duration.ofMillis(200);
    private static final Set<String> running = ConcurrentHashMap.newKeySet();
    private static final AtomicLong numbers = new AtomicLong();

    public static void main(String[] args) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            if (words[0].equals("start")) {
                running.add(words[1]);
                new Thread(() -> run(args[0], words[1], words[2], words[3], words[4])).start();
            } else {
                running.remove(words[1]);
            }
        }
        System.exit(0);
    }

    private static void run(String name, String role, String servers, String topic, String group) {
        try {
            switch (role) {
                case "producer" -> produce(name, servers, topic);
                case "consumer" -> consume(servers, topic, group);
                case "reader" -> read(servers, topic);
                default -> work(servers, topic, group);
            }
        } catch (InterruptedException | RuntimeException e) {
            System.out.println("failed " + role + " " + e);
        }
        System.out.println("stopped " + role);
    }

    private static void produce(String name, String servers, String topic) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", servers);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            while (running.contains("producer")) {
                String value = name + "-" + numbers.getAndIncrement();
                producer.send(new ProducerRecord<>(topic, value, value), (metadata, error) ->
                    System.out.println(error == null ? "producer " + value : "failed producer " + error));
                Thread.sleep(100);
            }
        }
    }

    private static void consume(String servers, String topic, String group) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers, "group.id", group,
            "auto.offset.reset", "earliest", "auto.commit.interval.ms", 500);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (running.contains("consumer")) {
                consumer.poll(POLL).forEach(record -> System.out.println("consumer " + record.value()));
            }
        }
    }

    private static void read(String servers, String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            consumer.seekToBeginning(consumer.assignment());
            while (running.contains("reader")) {
                consumer.poll(POLL).forEach(record -> System.out.println("reader " + record.value()));
            }
        }
    }

    private static void work(String servers, String topic, String group) {
        Map<String, Object> config = Map.of("bootstrap.servers", servers, "group.id", group);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (running.contains("worker")) {
                consumer.poll(POLL).forEach(record -> System.out.println("worker " + record.value()));
            }
        }
    }
}
