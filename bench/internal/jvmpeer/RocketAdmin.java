import java.util.Arrays;
import java.util.Map;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.remoting.protocol.subscription.CustomizedRetryPolicy;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Creates what its arguments name, once the broker is up: topic,NAME,MESSAGE_TYPE,QUEUES or
 * group,NAME,ORDERED,ATTEMPTS. Such a group retries every second. It fails unless the broker reports SYNC_FLUSH.
 */
public class RocketAdmin {
    static final String BROKER = "127.0.0.1:10911";

    public static void main(String[] args) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt();
        admin.start();
        long began = System.currentTimeMillis();
        for (int i = 0; i < args.length; ) {
            try {
                create(admin, args[i].split(","));
                i++;
            } catch (Exception e) {
                if (System.currentTimeMillis() - began > 120_000) {
                    e.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
                Thread.sleep(200);
            }
        }
        String flushing = admin.getBrokerConfig(BROKER).getProperty("flushDiskType");
        if (!"SYNC_FLUSH".equals(flushing)) {
            System.err.println("the broker has flushDiskType=" + flushing + " instead of SYNC_FLUSH");
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    static void create(DefaultMQAdminExt admin, String[] f) throws Exception {
        int count = Integer.parseInt(f[3]);
        if (f[0].equals("topic")) {
            TopicConfig topic = new TopicConfig(f[1], count, count);
            topic.setAttributes(Map.of("+message.type", f[2]));
            admin.createAndUpdateTopicConfig(BROKER, topic);
            admin.examineTopicRouteInfo(f[1]);
            return;
        }
        long[] delays = new long[18];
        Arrays.fill(delays, 1000);
        CustomizedRetryPolicy policy = new CustomizedRetryPolicy();
        policy.setNext(delays);
        SubscriptionGroupConfig group = new SubscriptionGroupConfig();
        group.setGroupName(f[1]);
        group.setConsumeMessageOrderly(Boolean.parseBoolean(f[2]));
        group.setRetryMaxTimes(count - 1);
        group.getGroupRetryPolicy().setCustomizedRetryPolicy(policy);
        admin.createAndUpdateSubscriptionGroupConfig(BROKER, group);
    }
}
