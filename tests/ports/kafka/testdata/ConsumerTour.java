import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.tools.consumer.group.ConsumerGroupCommand;

/** Takes a group through the features of the consumer protocol and prints what it sees. No record may come twice. */
public final class ConsumerTour {
    private static final String GROUP = "tour";
    private static final TopicPartition FIRST = new TopicPartition("a", 0);
    private static final Duration POLL = Duration.ofMillis(50);
    private static final String[] CLASSIC = {"group.protocol=classic", "heartbeat.interval.ms=200"};

    private final String servers;
    private final Admin admin;
    private final List<KafkaConsumer<String, String>> members = new ArrayList<>();
    private final Set<String> received = new HashSet<>();
    private int sent;

    private ConsumerTour(String servers) {
        this.servers = servers;
        admin = Admin.create(config());
    }

    public static void main(String[] args) throws Exception {
        var tour = new ConsumerTour(args[0]);
        tour.patterns();
        tour.changeProtocols();
        tour.staticMembers();
        tour.transactions();
        tour.refusals();
        tour.tools();
        tour.twoServices();
    }

    private void patterns() throws Exception {
        create("a", 4);
        create("b", 4);
        create("ab", 1);
        for (int i = 0; i < 2; i++) {
            members.add(consumer());
            members.get(i).subscribe(new SubscriptionPattern("[a-c]"));
        }
        report("uniform", 8);
        admin.createPartitions(Map.of("a", NewPartitions.increaseTo(6))).all().get();
        report("added partitions", 10);
        create("c", 2);
        report("new topic", 12);
    }

    private void changeProtocols() throws Exception {
        restart(0, CLASSIC);
        report("one classic member", 12); // the other still has its pattern
        restart(1, CLASSIC);
        pollUntil(() -> describe().type() == GroupType.CLASSIC);
        report("classic again", 8);
        restartStatic(0);
        report("one converted member", 8);
        restartStatic(1);
        report("range", 8);
        System.out.println("ranges: " + assignment(0) + " " + assignment(1));
    }

    /** Two services share a group id, but neither a topic nor a protocol. */
    private void twoServices() throws Exception {
        members.clear();
        received.clear();
        sent = 0;
        create("d", 2);
        create("e", 2);
        members.add(consumer(CLASSIC));
        members.get(0).subscribe(List.of("d"));
        pollUntil(() -> members.get(0).assignment().size() == 2);
        members.add(consumer());
        members.get(1).subscribe(List.of("e"));
        report("two services", 4);
        System.out.println("topics: " + assignment(0) + " " + assignment(1));
        members.forEach(KafkaConsumer::close);
    }

    private void staticMembers() throws Exception {
        refusal("duplicate instance", "a", "group.instance.id=static0");
        var epoch = describe().groupEpoch();
        restartStatic(0);
        report("static restart", 8);
        System.out.println("same epoch: " + epoch.equals(describe().groupEpoch()));
    }

    private void transactions() throws Exception {
        var member = members.get(0);
        var offsets = Map.of(FIRST, new OffsetAndMetadata(3));
        member.commitSync(Map.of(FIRST, new OffsetAndMetadata(5)));
        try (var producer = producer("transactional.id=tour")) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.sendOffsetsToTransaction(offsets, member.groupMetadata());
            producer.abortTransaction();
            System.out.print("transaction: aborted " + member.committed(Set.of(FIRST)).get(FIRST).offset());
            producer.beginTransaction();
            producer.sendOffsetsToTransaction(offsets, member.groupMetadata());
            producer.commitTransaction();
            System.out.println(", committed " + member.committed(Set.of(FIRST)).get(FIRST).offset());
        }
    }

    private void refusals() {
        refusal("unknown assignor", "a", "group.remote.assignor=sticky");
        refusal("invalid pattern", "(");
    }

    private void tools() throws Exception {
        System.out.println("list: " + tool("--list --type --state"));
        System.out.println("describe: " + tool("--describe --group tour")
                .contains("tour a 0 3 8 5 " + members.get(0).groupMetadata().memberId()));
        System.out.println("delete with members: " + tool("--delete --group tour").contains("GroupNotEmptyException"));
        members.forEach(KafkaConsumer::close);
        admin.removeMembersFromConsumerGroup(GROUP, new RemoveMembersFromConsumerGroupOptions()).all().get();
        tool("--reset-offsets --group tour --topic a --to-offset 1 --execute");
        var offsets = admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get();
        System.out.println("reset: " + offsets.get(FIRST).offset());
        tool("--delete --group tour");
        System.out.println("delete: " + admin.listGroups().all().get().size() + " groups");
    }

    /** Runs kafka-consumer-groups.sh and returns its output on one line. */
    private String tool(String arguments) {
        var output = new ByteArrayOutputStream();
        PrintStream standard = System.out;
        System.setOut(new PrintStream(output));
        ConsumerGroupCommand.main((arguments + " --timeout 120000 --bootstrap-server " + servers).split(" "));
        System.setOut(standard);
        return output.toString().strip().replaceAll("\\s+", " ");
    }

    /** Waits until the members have so many partitions, and then passes one record through each. */
    private void report(String step, int partitions) throws Exception {
        pollUntil(() -> members.stream().allMatch(m -> m.assignment().size() == partitions / 2)
                && describe().groupState() == GroupState.STABLE);
        try (var producer = producer()) {
            for (var member : members) {
                for (var p : member.assignment()) {
                    producer.send(new ProducerRecord<>(p.topic(), p.partition(), null, "record " + sent++)).get();
                }
            }
        }
        pollUntil(() -> received.size() == sent);
        members.forEach(KafkaConsumer::commitSync);
        var group = describe();
        var sizes = group.members().stream().map(m -> m.assignment().topicPartitions().size()).toList();
        System.out.printf("%s: %s, %d records, %s %s%n", step, sizes, sent, group.type(), group.partitionAssignor());
    }

    private void pollUntil(Callable<Boolean> done) throws Exception {
        while (!done.call()) {
            for (var member : members) {
                for (var record : member.poll(POLL)) {
                    if (!received.add(record.value())) {
                        throw new IllegalStateException("repeated: " + record);
                    }
                }
            }
        }
    }

    /** Replaces one member, and lets it run beside the other for a while. */
    private void restart(int i, String... settings) throws Exception {
        members.get(i).close();
        members.set(i, consumer(settings));
        members.get(i).subscribe(List.of("a", "c"));
        long end = System.nanoTime() + Duration.ofSeconds(1).toNanos();
        pollUntil(() -> System.nanoTime() > end);
    }

    private void restartStatic(int i) throws Exception {
        restart(i, "group.remote.assignor=range", "group.instance.id=static" + i);
    }

    private void refusal(String what, String pattern, String... settings) {
        try (var consumer = consumer(settings)) {
            consumer.subscribe(new SubscriptionPattern(pattern));
            while (true) {
                consumer.poll(POLL);
            }
        } catch (KafkaException e) {
            System.out.println(what + ": " + e.getClass().getSimpleName());
        }
    }

    private List<String> assignment(int i) {
        return members.get(i).assignment().stream().map(TopicPartition::toString).sorted().toList();
    }

    private ConsumerGroupDescription describe() throws Exception {
        return admin.describeConsumerGroups(List.of(GROUP)).all().get().get(GROUP);
    }

    private void create(String topic, int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, Optional.of(partitions), Optional.empty()))).all().get();
    }

    private KafkaConsumer<String, String> consumer(String... settings) {
        var config = config("group.id=" + GROUP, "group.protocol=consumer", "auto.offset.reset=earliest",
                "enable.auto.commit=false");
        config.putAll(config(settings));
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private KafkaProducer<String, String> producer(String... settings) {
        return new KafkaProducer<>(config(settings), new StringSerializer(), new StringSerializer());
    }

    private Map<String, Object> config(String... settings) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", servers));
        for (String setting : settings) {
            config.put(setting.split("=")[0], setting.split("=")[1]);
        }
        return config;
    }
}
