import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** See interop_test.go. The argument is a broker's address. */
public class Worker {
    private static final String SECURITY = "org.apache.kafka.common.security.";

    public static void main(String[] args) throws Exception {
        var config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("security.protocol", "SSL");
        config.put("ssl.truststore.type", "PEM");
        config.put("ssl.truststore.certificates", read("CA"));
        config.put("ssl.keystore.type", "PEM");
        config.put("ssl.keystore.certificate.chain", read("CERT"));
        config.put("ssl.keystore.key", read("KEY"));
        publish(config).close();

        config.put("security.protocol", "SASL_SSL");
        config.put("sasl.jaas.config",
            SECURITY + "scram.ScramLoginModule required username=shop password=\"" + read("PASSWORD") + "\";");
        for (var mechanism : List.of("SCRAM-SHA-256", "SCRAM-SHA-512")) {
            config.put("sasl.mechanism", mechanism);
            publish(config).close();
        }

        var endpoint = System.getenv("ISSUER") + "/token";
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", endpoint);
        config.put("sasl.mechanism", "OAUTHBEARER");
        config.put("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;");
        config.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
        config.put("sasl.oauthbearer.token.endpoint.url", endpoint);
        config.put("sasl.oauthbearer.client.credentials.client.id", "shop");
        config.put("sasl.oauthbearer.client.credentials.client.secret", "any");
        config.put("sasl.login.refresh.window.factor", "0.5"); // leaves a busy machine 10 s
        var producer = publish(config);
        config.put("group.id", "workers");
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("java"));
            while (true) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println("got " + record.value() + " " + record.deliveryCount().get());
                    while (!Files.exists(Path.of(System.getenv("RELEASE")))) {
                        producer.send(new ProducerRecord<>("out", "x")).get();
                        Thread.sleep(100);
                    }
                }
            }
        }
    }

    private static String read(String variable) throws Exception {
        return Files.readString(Path.of(System.getenv(variable)));
    }

    private static KafkaProducer<String, String> publish(Properties config) throws Exception {
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.send(new ProducerRecord<>("out", "x")).get();
        return producer;
    }
}
