import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Usage: ScriptedProducer SERVERS TOPIC [SETTING=VALUE]...
 *
 * <p>A transactional producer that runs one command for each line of its input: begin, send VALUE, stage GROUP OFFSET,
 * commit or abort. For each it prints "ok" or the name of the error.
 */
public final class ScriptedProducer {
    private ScriptedProducer() {}

    public static void main(String[] args) throws Exception {
        String servers = args[0];
        String topic = args[1];
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", servers, "transactional.id", topic));
        for (int i = 2; i < args.length; i++) {
            String[] setting = args[i].split("=");
            config.put(setting[0], setting[1]);
        }
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                try {
                    switch (words[0]) {
                        case "begin" -> producer.beginTransaction();
                        case "send" -> producer.send(new ProducerRecord<>(topic, words[1])).get();
                        case "stage" -> stage(producer, servers, topic, words[1], Long.parseLong(words[2]));
                        case "commit" -> producer.commitTransaction();
                        case "abort" -> producer.abortTransaction();
                        default -> throw new IllegalArgumentException(line);
                    }
                    System.out.println("ok");
                } catch (ExecutionException | RuntimeException e) {
                    e.printStackTrace();
                    System.out.println((e instanceof ExecutionException ? e.getCause() : e).getClass().getSimpleName());
                }
            }
        }
    }

    private static void stage(KafkaProducer<?, ?> producer, String servers, String topic, String group, long offset) {
        Map<String, Object> config =
            Map.of("bootstrap.servers", servers, "group.id", group, "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(offset));
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        }
    }
}
