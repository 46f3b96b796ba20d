import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Usage: DelayedJobs SERVERS CODEC... It is the Java producer of delay_interop_test.go, which describes it. */
public final class DelayedJobs {
    private DelayedJobs() {}

    private static void send(KafkaProducer<String, String> producer, String key, long n) {
        long delay = 200 + n * 37 % 1000, due = System.currentTimeMillis() + delay;
        var job = new ProducerRecord<>("jobs", 0, 1000 + n, key, due + " " + "x".repeat(100));
        job.headers().add(n % 2 == 0 ? "mortarmq-delay-ms" : "mortarmq-deliver-at-ms",
                Long.toString(n % 2 == 0 ? delay : due).getBytes(UTF_8));
        producer.send(job, (at, error) -> System.out.println(error == null ? key + " " + n + " " + at.offset() : error));
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        Map<String, KafkaProducer<String, String>> producers = new LinkedHashMap<>();
        for (String codec : List.of(args).subList(1, args.length)) {
            Map<String, Object> config = Map.of("bootstrap.servers", args[0], "compression.type", codec);
            producers.put("java-" + codec, new KafkaProducer<>(config, new StringSerializer(), new StringSerializer()));
        }
        for (long first = 0; System.in.available() == 0; first += 20) {
            for (var producer : producers.entrySet()) {
                for (long n = first; n < first + 20; n++) {
                    send(producer.getValue(), producer.getKey(), n);
                }
            }
            Thread.sleep(100);
        }
        producers.values().forEach(KafkaProducer::close);
    }
}
