import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.protocol.Errors;

/** Takes a topic through its life with the Java admin client and prints what it sees: AdminTour BOOTSTRAP TOPIC. */
public final class AdminTour {
    private AdminTour() {}

    public static void main(String[] args) throws Exception {
        String topic = args[1];
        List<String> topics = List.of(topic);
        try (Admin admin = Admin.create(Map.of(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]))) {
            System.out.println("brokers " + admin.describeCluster().nodes().get().size());
            admin.listGroups().all().get().forEach(group -> System.out.println("group " + group.groupId()));

            admin.createTopics(List.of(new NewTopic(topic, 2, (short) 3))).all().get();
            TopicPartitionInfo p = admin.describeTopics(topics).allTopicNames().get().get(topic).partitions().get(0);
            System.out.println("replicas " + p.replicas().size() + " in sync " + p.isr().size());

            ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
            AlterConfigOp set = new AlterConfigOp(new ConfigEntry("retention.ms", "60000"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(resource, List.of(set))).all().get();
            ConfigEntry entry = admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms");
            System.out.println("retention " + entry.value());

            admin.deleteTopics(topics).all().get();
            try {
                admin.describeTopics(topics).allTopicNames().get();
            } catch (ExecutionException e) {
                System.out.println("error " + Errors.forException(e.getCause()).code());
            }
        }
    }
}
