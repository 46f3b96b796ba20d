import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Drives Apache's Java client. The Go package rocketclients describes the lines. */
public class Client {
    static final String NONE = "-";

    final ClientServiceProvider provider = ClientServiceProvider.loadService();
    final ClientConfiguration configuration;
    Producer producer;

    Client(String endpoints, String token) {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(endpoints);
        if (!token.isEmpty()) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(token, "unused"));
        }
        configuration = builder.build();
    }

    public static void main(String[] args) throws Exception {
        Client client = new Client(args[0], args[1]);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            try {
                System.out.println("ok " + client.run(line.split(" ")));
            } catch (ClientException | RuntimeException e) {
                System.out.println(("error " + e + ": " + e.getCause()).replace('\n', ' '));
            }
        }
        Runtime.getRuntime().halt(0);
    }

    String run(String[] f) throws ClientException {
        switch (f[0]) {
            case "producer" -> producer = provider.newProducerBuilder()
                    .setClientConfiguration(configuration)
                    .setTopics(Arrays.copyOfRange(f, 1, f.length))
                    .setTransactionChecker(m -> {
                        System.out.println("checked " + body(m));
                        return TransactionResolution.COMMIT;
                    })
                    .build();
            case "send" -> {
                return send(f).getMessageId().toString();
            }
            case "push" -> provider.newPushConsumerBuilder()
                    .setClientConfiguration(configuration)
                    .setConsumerGroup(f[2])
                    .setSubscriptionExpressions(Map.of(f[1], new FilterExpression(f[3])))
                    .setMessageListener(m -> handle(f, m) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
                    .build();
            case "simple" -> {
                SimpleConsumer consumer = provider.newSimpleConsumerBuilder()
                        .setClientConfiguration(configuration)
                        .setConsumerGroup(f[2])
                        .setSubscriptionExpressions(Map.of(f[1], new FilterExpression(f[3])))
                        .setAwaitDuration(Duration.ofSeconds(10)) // it has no default
                        .build();
                new Thread(() -> poll(f, consumer)).start();
            }
            default -> throw new IllegalArgumentException(f[0]);
        }
        return "";
    }

    SendReceipt send(String[] f) throws ClientException {
        MessageBuilder m = provider.newMessageBuilder()
                .setTopic(f[1])
                .setBody(f[2].getBytes(StandardCharsets.UTF_8))
                .addProperty("p", f[2]);
        if (!f[3].equals(NONE)) {
            m.setTag(f[3]);
        }
        if (!f[4].equals(NONE)) {
            m.setKeys(f[4]);
        }
        if (!f[5].equals(NONE)) {
            m.setMessageGroup(f[5]);
        }
        if (!f[6].equals(NONE)) {
            m.setDeliveryTimestamp(Long.parseLong(f[6]));
        }
        if (f[7].equals(NONE)) {
            return producer.send(m.build());
        }
        Transaction transaction = producer.beginTransaction();
        SendReceipt receipt = producer.send(m.build(), transaction);
        if (f[7].equals("commit")) {
            transaction.commit();
        } else if (f[7].equals("rollback")) {
            transaction.rollback();
        }
        return receipt;
    }

    static void poll(String[] f, SimpleConsumer consumer) {
        while (true) {
            try {
                for (MessageView m : consumer.receive(16, Duration.ofSeconds(30))) {
                    if (handle(f, m)) {
                        consumer.ack(m);
                    } else {
                        consumer.changeInvisibleDuration(m, Duration.ofSeconds(1));
                    }
                }
            } catch (ClientException | RuntimeException e) { // a lost connection is gRPC's unchecked exception
                System.err.println(e);
                LockSupport.parkNanos(200_000_000);
            }
        }
    }

    /** Reports a delivery to the consumer that command f has started, and returns whether it succeeds. */
    static boolean handle(String[] f, MessageView m) {
        String body = body(m);
        System.out.println(String.join(" ", "got", f[2], body, m.getMessageId().toString(),
                String.valueOf(m.getDeliveryAttempt()), m.getTag().orElse(NONE), field(String.join(",", m.getKeys())),
                m.getMessageGroup().orElse(NONE), field(m.getProperties().get("p")), field(m.getBornHost())));
        return f[4].equals("sound") || !body.startsWith("fail") || m.getDeliveryAttempt() > body.charAt(4) - '0';
    }

    static String body(MessageView m) {
        return StandardCharsets.UTF_8.decode(m.getBody()).toString();
    }

    static String field(String text) {
        return text == null || text.isEmpty() ? NONE : text;
    }
}
