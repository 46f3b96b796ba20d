import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.tools.ConfigCommand;
import org.apache.kafka.tools.GroupsCommand;
import org.apache.kafka.tools.consumer.group.ShareGroupCommand;

/** Takes a share group through its life with Kafka's client and tools, and prints what they show. */
public final class ShareScenario {
    private static final PrintStream OUT = System.out;
    private static final ByteArrayOutputStream TOOL_OUTPUT = new ByteArrayOutputStream();
    private static String broker;

    public static void main(String[] args) throws Exception {
        broker = args[0];
        Exit.setExitProcedure((status, message) -> { });
        System.setOut(new PrintStream(TOOL_OUTPUT, true));
        show(ConfigCommand::main, "--group workers --alter --add-config "
            + "share.auto.offset.reset=earliest,share.delivery.count.limit=3", "Completed");
        Map<String, Object> config = Map.of("bootstrap.servers", broker);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (String job : List.of("good", "bad", "flaky", "poison", "slow")) {
                producer.send(new ProducerRecord<>("jobs", job)).get();
            }
        }
        show(ConfigCommand::main, "--group workers --describe", "share.auto.offset.reset=earliest");
        try (var consumer = join()) {
            work(consumer, 9);
            show(GroupsCommand::main, "--list", "workers Share share");
            group("--describe --state", "Stable 1");
            group("--describe --members", "jobs:0");
            group("--describe", "workers jobs 0 [0-5] 0"); // Kafka's start offset trails the acknowledgements
            group("--delete", "not EMPTY");
        }
        show(ShareGroupCommand::main, "--list --state", "workers Empty");
        group("--reset-offsets --topic jobs --to-earliest --execute", "workers jobs 0 0");
        group("--describe", "workers jobs 0 0 5");
        try (var consumer = join()) {
            work(consumer, 9);
        }
        group("--describe --state", "Empty 0");
        crashOnBadJob();
        group("--delete-offsets --topic jobs", "jobs Successful");
        group("--delete", "was successful");
    }

    private static KafkaShareConsumer<String, String> join() {
        Map<String, Object> config =
            Map.of("bootstrap.servers", broker, "group.id", "workers", "share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        return consumer;
    }

    private static void work(KafkaShareConsumer<String, String> consumer, int deliveries) {
        List<String> seen = new ArrayList<>();
        while (seen.size() < deliveries) {
            for (var job : consumer.poll(Duration.ofMillis(100))) {
                String delivery = job.value() + "#" + job.deliveryCount().orElseThrow();
                consumer.acknowledge(job, switch (delivery) {
                    case "bad#1" -> AcknowledgeType.REJECT;
                    case "flaky#1", "poison#1", "poison#2", "poison#3" -> AcknowledgeType.RELEASE;
                    case "slow#1" -> seen.contains(delivery) ? AcknowledgeType.ACCEPT : AcknowledgeType.RENEW;
                    default -> AcknowledgeType.ACCEPT;
                });
                seen.add(delivery);
            }
            consumer.commitSync().values().forEach(error -> error.ifPresent(OUT::println));
        }
        OUT.println(seen.stream().sorted().toList());
    }

    /** Restarts a worker whose handler throws, until the bad job has used its attempts and the others are done. */
    private static void crashOnBadJob() throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", broker, "linger.ms", "1000");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            List.of("crash", "a", "b").forEach(job -> producer.send(new ProducerRecord<>("jobs", job)));
        }
        List<String> seen = new ArrayList<>();
        while (seen.size() < 5) {
            try (var consumer = join()) {
                while (seen.size() < 5) {
                    for (var job : consumer.poll(Duration.ofMillis(100))) {
                        if (job.value().equals("crash")) {
                            throw new IllegalArgumentException("crash#" + job.deliveryCount().orElseThrow());
                        }
                        seen.add(job.value());
                        consumer.acknowledge(job);
                    }
                }
            } catch (IllegalArgumentException e) {
                seen.add(e.getMessage());
            }
        }
        OUT.println(seen.stream().sorted().toList());
    }

    private static void group(String args, String want) throws InterruptedException {
        show(ShareGroupCommand::main, "--group workers " + args, want);
    }

    /** Repeats a tool until its output matches a pattern, because Kafka applies some changes in the background. */
    private static void show(Consumer<String[]> tool, String args, String want) throws InterruptedException {
        for (int attempt = 1; ; attempt++) {
            TOOL_OUTPUT.reset();
            tool.accept(("--bootstrap-server " + broker + " " + args).split(" "));
            if (TOOL_OUTPUT.toString().replaceAll("\\s+", " ").matches(".*" + want + ".*")) {
                return;
            } else if (attempt == 30) {
                throw new AssertionError(args + " does not print \"" + want + "\":\n" + TOOL_OUTPUT);
            }
            Thread.sleep(50L * attempt);
        }
    }
}
