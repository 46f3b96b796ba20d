import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Performs the tasks on its standard input with the Java client. clients_test.go describes them. */
public class CostClient {
    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        var json = new ObjectMapper();
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode task = json.readTree(line);
            Map<String, Object> config = new HashMap<>();
            task.get("config").properties().forEach(entry -> config.put(entry.getKey(), entry.getValue().asText()));
            if (task.has("values")) {
                produce(task, config);
            } else {
                consume(task, config);
            }
            System.out.println("closed");
        }
    }

    static void produce(JsonNode task, Map<String, Object> config) throws Exception {
        String topic = task.get("topic").asText();
        int messages = task.get("messages").asInt();
        int transaction = task.get("transaction").asInt();
        int pauseMs = task.get("pause_ms").asInt();
        var values = Files.readAllLines(Path.of(task.get("values").asText())).stream().map(String::getBytes).toList();
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (transaction > 0) {
                producer.initTransactions();
            } else {
                producer.send(new ProducerRecord<>(topic, null)).get();
            }
            System.out.println("ready");
            var delays = new AtomicLong();
            for (int i = 0; i < messages; i++) {
                if (transaction > 0 && i % transaction == 0) {
                    producer.beginTransaction();
                }
                var record = new ProducerRecord<>(topic, Integer.toString(i).getBytes(), values.get(i % values.size()));
                producer.send(record, (stored, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                    delays.addAndGet(System.currentTimeMillis() - stored.timestamp());
                });
                if (transaction > 0 && (i + 1) % transaction == 0) {
                    producer.commitTransaction();
                }
                if (pauseMs > 0) {
                    Thread.sleep(pauseMs);
                }
            }
            producer.flush();
            System.out.println(delays.doubleValue() / messages);
        }
    }

    static void consume(JsonNode task, Map<String, Object> config) {
        String topic = task.get("topic").asText();
        int messages = task.get("messages").asInt();
        config.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        if (config.containsKey("group.id")) {
            consumer.subscribe(List.of(topic));
        } else {
            JsonNode offsets = task.get("offsets");
            var partitions = IntStream.range(0, offsets.size()).mapToObj(i -> new TopicPartition(topic, i)).toList();
            consumer.assign(partitions);
            partitions.forEach(p -> consumer.seek(p, offsets.get(p.partition()).asLong()));
        }
        read(consumer, task.get("warmup").asInt());
        System.out.println("ready");
        System.out.println(read(consumer, messages) / messages);
        // An orderly close waits for the last fetch, so only a member of a group gets time for it.
        consumer.close(CloseOptions.timeout(Duration.ofSeconds(config.containsKey("group.id") ? 30 : 0)));
    }

    /** Returns the sum of the messages' delays in milliseconds. */
    static double read(KafkaConsumer<byte[], byte[]> consumer, int messages) {
        double delays = 0;
        while (messages > 0) {
            var records = consumer.poll(Duration.ofSeconds(1));
            long now = System.currentTimeMillis();
            for (var record : records) {
                delays += now - record.timestamp();
            }
            messages -= records.count();
        }
        return delays;
    }
}
