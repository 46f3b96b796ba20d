import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java counterpart of spreadload.py: SpreadLoad BOOTSTRAP CA_FILE TOKEN. */
public final class SpreadLoad {
    private static final List<String> TOPICS = List.of("orders", "clicks");
    private static final int MAX_UNACKNOWLEDGED = 20;

    private final Map<String, Object> common;

    private SpreadLoad(String bootstrap, String caFile, String token) {
        common = Map.of(
            "bootstrap.servers", bootstrap, "security.protocol", "SASL_SSL", "sasl.mechanism", "PLAIN",
            "sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required "
                + "username=\"anybody\" password=\"" + token + "\";",
            "ssl.truststore.type", "PEM", "ssl.truststore.location", caFile, "metadata.max.age.ms", 1000);
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        SpreadLoad load = new SpreadLoad(args[0], args[1], args[2]);
        load.refuseTransaction();
        for (String protocol : List.of("classic", "consumer")) {
            new Thread(() -> load.consume(protocol)).start();
        }
        CountDownLatch stop = new CountDownLatch(1);
        new Thread(() -> load.produce(stop)).start();
        System.in.readAllBytes();
        stop.countDown();
    }

    private Map<String, Object> with(Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(common);
        config.putAll(more);
        return config;
    }

    private KafkaProducer<String, String> producer(Map<String, Object> more) {
        return new KafkaProducer<>(with(more), new StringSerializer(), new StringSerializer());
    }

    private static void report(String who, String topic, int partition, long offset, String value) {
        System.out.println(who + " " + topic + " " + partition + " " + offset + " " + value);
    }

    private void refuseTransaction() throws InterruptedException {
        try (KafkaProducer<String, String> producer = producer(Map.of("transactional.id", "refused"))) {
            producer.initTransactions();
            producer.beginTransaction();
            try {
                producer.send(new ProducerRecord<>("orders", "refused")).get();
                throw new IllegalStateException("a transaction wrote to a spread topic");
            } catch (ExecutionException e) {
                if (!(e.getCause() instanceof InvalidRecordException)) {
                    throw new IllegalStateException(e);
                }
            }
            producer.abortTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("plain", "accepted"));
            producer.commitTransaction();
        }
    }

    private void consume(String protocol) {
        Map<String, Object> config = with(Map.of(
            "group.id", protocol, "group.protocol", protocol,
            "auto.offset.reset", "earliest", "auto.commit.interval.ms", 200));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(TOPICS);
            while (true) {
                for (ConsumerRecord<String, String> r : consumer.poll(Duration.ofSeconds(1))) {
                    report(protocol, r.topic(), r.partition(), r.offset(), r.value());
                }
            }
        }
    }

    private void produce(CountDownLatch stop) {
        Map<TopicPartition, Integer> sent = new HashMap<>();
        Map<TopicPartition, Integer> acknowledged = new ConcurrentHashMap<>();
        try (KafkaProducer<String, String> producer = producer(Map.of("delivery.timeout.ms", 600000))) {
            while (!stop.await(50, TimeUnit.MILLISECONDS)) {
                for (String topic : TOPICS) {
                    for (int p = 0, n = partitions(producer, topic); p < n; p++) {
                        TopicPartition place = new TopicPartition(topic, p);
                        int next = sent.getOrDefault(place, 0);
                        if (next - acknowledged.getOrDefault(place, 0) < MAX_UNACKNOWLEDGED) {
                            send(producer, place, next, acknowledged);
                            sent.put(place, next + 1);
                        }
                    }
                }
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
        System.out.println("flushed");
    }

    private static int partitions(KafkaProducer<String, String> producer, String topic) {
        try {
            return producer.partitionsFor(topic).size();
        } catch (TimeoutException e) {
            return 0;
        }
    }

    private static void send(
            KafkaProducer<String, String> producer, TopicPartition place, int number,
            Map<TopicPartition, Integer> acknowledged) {
        String value = Integer.toString(number);
        producer.send(new ProducerRecord<>(place.topic(), place.partition(), null, value), (stored, error) -> {
            if (error != null) {
                System.out.println("failed: " + error);
                return;
            }
            report("acknowledged", place.topic(), place.partition(), stored.offset(), value);
            acknowledged.merge(place, 1, Integer::sum);
        });
    }
}
