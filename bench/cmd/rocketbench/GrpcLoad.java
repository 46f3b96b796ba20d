import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * Loads brokers through Apache's Java client for RocketMQ 5. The arguments are SIZE IN_FLIGHT. It reads "send ENDPOINT
 * TOPIC MILLISECONDS" or "fill|receive ENDPOINT TOPIC COUNT", and replies with "ok MESSAGES NANOSECONDS" or exits.
 */
public class GrpcLoad {
    static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    public static void main(String[] args) {
        try {
            serve(args);
        } catch (Exception e) {
            e.printStackTrace();
        }
        Runtime.getRuntime().halt(1);
    }

    static void serve(String[] args) throws Exception {
        byte[] body = new byte[Integer.parseInt(args[0])];
        new Random(1).nextBytes(body);
        Map<String, Producer> producers = new HashMap<>();
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = requests.readLine()) != null; ) {
            String[] f = line.split(" ");
            String endpoint = f[1], topic = f[2];
            int number = Integer.parseInt(f[3]);
            // The default of 3 s would fail the run at the first pause of a JVM that is still warming up.
            ClientConfiguration configuration = ClientConfiguration.newBuilder()
                    .setEndpoints(endpoint)
                    .setRequestTimeout(Duration.ofSeconds(30))
                    .build();
            if (f[0].equals("receive")) {
                receive(configuration, topic, number);
                continue;
            }
            if (!producers.containsKey(endpoint)) {
                producers.put(endpoint, PROVIDER.newProducerBuilder().setClientConfiguration(configuration).build());
            }
            Message message = PROVIDER.newMessageBuilder().setTopic(topic).setBody(body).build();
            boolean fill = f[0].equals("fill");
            send(producers.get(endpoint), message, Integer.parseInt(args[1]), fill ? Integer.MAX_VALUE : number,
                    fill ? number : Long.MAX_VALUE);
        }
    }

    static void send(Producer producer, Message message, int inFlight, int millis, long most) throws Exception {
        producer.send(message); // fetches the route
        Semaphore permits = new Semaphore(inFlight);
        AtomicReference<Throwable> failure = new AtomicReference<>();
        long began = System.nanoTime();
        long count = 0;
        for (; System.nanoTime() - began < millis * 1_000_000L && count < most && failure.get() == null; count++) {
            permits.acquire();
            producer.sendAsync(message).whenComplete((receipt, e) -> {
                failure.compareAndSet(null, e);
                permits.release();
            });
        }
        permits.acquire(inFlight);
        if (failure.get() != null) {
            throw new IllegalStateException(failure.get());
        }
        System.out.println("ok " + count + " " + (System.nanoTime() - began));
    }

    /** Times a push consumer from its first message on. It stays open, because closing one waits for a long poll. */
    static void receive(ClientConfiguration configuration, String topic, int count) throws Exception {
        CountDownLatch left = new CountDownLatch(count);
        AtomicLong began = new AtomicLong();
        PROVIDER.newPushConsumerBuilder()
                .setClientConfiguration(configuration)
                .setConsumerGroup(topic + "-group")
                .setSubscriptionExpressions(Map.of(topic, new FilterExpression("*")))
                .setMessageListener(m -> {
                    if (began.get() == 0) {
                        began.compareAndSet(0, System.nanoTime());
                    }
                    left.countDown();
                    return ConsumeResult.SUCCESS;
                })
                .build();
        if (!left.await(10, TimeUnit.MINUTES)) {
            throw new IllegalStateException(left.getCount() + " messages did not arrive");
        }
        System.out.println("ok " + count + " " + (System.nanoTime() - began.get()));
    }
}
