import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.security.plain.PlainLoginModule;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The history test's driver for Kafka's Java client. docs/internals/testing.md describes its line protocol.
 * Arguments: produce or consume, and NAME=VALUE options.
 */
public final class Driver {
    private final Map<String, String> options = new HashMap<>();
    private final Map<String, Object> config = new HashMap<>();
    private final BlockingQueue<String[]> commands = new LinkedBlockingQueue<>();
    private volatile boolean stopped;

    private Driver(String[] args) {
        for (int i = 1; i < args.length; i++) {
            String[] option = args[i].split("=", 2);
            options.put(option[0], option[1]);
        }
        config.put("bootstrap.servers", options.get("server"));
        config.put("metadata.max.age.ms", options.getOrDefault("metadata_ms", "300000"));
        // Shorter than the defaults, so that the client reacts within a fault.
        config.put("request.timeout.ms", 1500);
        config.put("reconnect.backoff.max.ms", 400);
        config.put("retry.backoff.max.ms", 400);
        config.put("metric.reporters", ""); // registering JMX beans only slows the start
        configureLogin();
    }

    private void configureLogin() {
        String ca = options.getOrDefault("ca", "");
        String token = options.getOrDefault("token", "");
        config.put("security.protocol", (token.isEmpty() ? "" : "SASL_") + (ca.isEmpty() ? "PLAINTEXT" : "SSL"));
        if (!ca.isEmpty()) {
            config.put("ssl.truststore.type", "PEM");
            config.put("ssl.truststore.location", ca);
        }
        if (!token.isEmpty()) {
            config.put("sasl.mechanism", "PLAIN");
            config.put("sasl.jaas.config", "%s required username=\"%s\" password=\"%s\";"
                    .formatted(PlainLoginModule.class.getName(), options.get("user"), token));
        }
    }

    public static void main(String[] args) throws InterruptedException {
        Driver driver = new Driver(args);
        Thread reader = new Thread(driver::readCommands);
        reader.setDaemon(true);
        reader.start();
        if (args[0].equals("produce")) {
            driver.produce();
        } else {
            driver.consume();
        }
    }

    private void readCommands() {
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines().forEach(line -> {
            if (line.equals("stop")) {
                stopped = true;
            } else {
                commands.add(line.split(" "));
            }
        });
        Runtime.getRuntime().halt(1);
    }

    private static void say(Object... fields) {
        System.out.println(String.join(" ", List.of(fields).stream().map(String::valueOf).toList()));
    }

    private static String field(String text) {
        return text == null || text.isEmpty() ? "-" : text.replace(' ', '?').replace('\n', '?');
    }

    private void produce() throws InterruptedException {
        config.put("enable.idempotence", !options.get("idempotent").equals("false"));
        config.put("compression.type", options.get("compression"));
        config.put("delivery.timeout.ms", 600_000);
        config.put("max.block.ms", 600_000);
        String topic = options.get("topic");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor(topic);
            say("ready");
            while (true) {
                String[] send = commands.take();
                var record = new ProducerRecord<>(topic, send[2].equals("-") ? null : send[2], send[6]);
                if (!send[3].equals("-")) {
                    record.headers().add("h", send[3].getBytes(StandardCharsets.UTF_8));
                }
                if (!send[4].equals("0")) {
                    record.headers().add("mortarmq-delay-ms", send[4].getBytes(StandardCharsets.UTF_8));
                }
                producer.send(record, (at, error) -> {
                    if (error == null) {
                        say("ok", send[1], at.partition(), at.offset() + 1);
                    } else {
                        String outcome = error instanceof RecordTooLargeException ? "refused" : "failed";
                        say(outcome, send[1], error.toString().replace('\n', ' '));
                    }
                });
            }
        }
    }

    private void consume() throws InterruptedException {
        boolean eager = options.get("assignor").equals("range");
        Class<?> assignor = eager ? RangeAssignor.class : CooperativeStickyAssignor.class;
        config.put("partition.assignment.strategy", List.of(assignor));
        config.put("isolation.level", options.getOrDefault("isolation", "read_uncommitted"));
        config.put("group.id", options.get("group"));
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("session.timeout.ms", 3000);
        config.put("heartbeat.interval.ms", 300);
        config.put("max.poll.interval.ms", 10_000);
        config.put("max.poll.records", 50);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(options.get("topic")));
            say("ready");
            for (int next = 0; !stopped; ) {
                int first = next;
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
                for (ConsumerRecord<String, String> r : records) {
                    Header h = r.headers().lastHeader("h");
                    String header = h == null ? null : new String(h.value(), StandardCharsets.UTF_8);
                    say("job", next++, r.partition(), r.offset() + 1, 0,
                            field(r.key()), field(header), field(r.value()));
                    commands.take();
                }
                try {
                    if (records.isEmpty()) {
                        consumer.commitSync(); // in case the last commit failed
                    } else {
                        // Without offsets, it would silently skip partitions whose leader has just changed.
                        consumer.commitSync(records.nextOffsets());
                    }
                    for (int token = first; token < next; token++) {
                        say("acked", token);
                    }
                } catch (KafkaException error) {
                    System.err.println(error);
                }
            }
        }
    }
}
