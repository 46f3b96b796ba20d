import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Loads a broker through Kafka's producer, with its default settings and a codec. Each line of standard input gets one
 * line in reply, which starts with "ok" or "error". Times are in nanoseconds.
 *
 * <pre>
 * open ADDRESS TOPIC CODEC SIZE   connects; values are cut from the file "values"
 * publish TIME                    sends at full speed; replies with the count and the time
 * paced RATE COUNT                replies with the latency of each message, from when it was due
 * close
 * </pre>
 */
public class KafkaLoad {
    private KafkaProducer<byte[], byte[]> producer;
    private String topic;
    private byte[][] values;
    private volatile Exception failure;

    public static void main(String[] args) throws Exception {
        var load = new KafkaLoad();
        var in = new BufferedReader(new InputStreamReader(System.in));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            try {
                System.out.println("ok " + load.run(line.split(" ")));
            } catch (Exception e) {
                e.printStackTrace();
                System.out.println("error " + e.toString().replace('\n', ' '));
            }
        }
    }

    private String run(String[] words) throws Exception {
        String reply = "";
        failure = null;
        switch (words[0]) {
            case "open" -> open(words[1], words[2], words[3], Integer.parseInt(words[4]));
            case "publish" -> reply = publish(Long.parseLong(words[1]));
            case "paced" -> reply = paced(Double.parseDouble(words[1]), Integer.parseInt(words[2]));
            case "close" -> producer.close();
            default -> throw new IllegalArgumentException(words[0]);
        }
        if (failure != null) {
            throw failure;
        }
        return reply;
    }

    private void open(String address, String topic, String codec, int size) throws Exception {
        byte[] data = Files.readAllBytes(Path.of("values"));
        values = new byte[data.length / size][];
        Arrays.setAll(values, i -> Arrays.copyOfRange(data, i * size, (i + 1) * size));
        this.topic = topic;
        producer = new KafkaProducer<>(Map.of("bootstrap.servers", address, "compression.type", codec),
                new ByteArraySerializer(), new ByteArraySerializer());
        producer.send(message(0)).get();
    }

    private ProducerRecord<byte[], byte[]> message(long n) {
        return new ProducerRecord<>(topic, values[(int) (n % values.length)]);
    }

    private void note(Exception e) {
        if (e != null) {
            failure = e;
        }
    }

    private String publish(long time) {
        Callback done = (metadata, e) -> note(e);
        long began = System.nanoTime();
        long count = 0;
        do {
            producer.send(message(count++), done);
        } while (failure == null && System.nanoTime() - began < time);
        producer.flush();
        return count + " " + (System.nanoTime() - began);
    }

    private String paced(double rate, int count) throws InterruptedException {
        long[] latencies = new long[count];
        var pending = new CountDownLatch(count);
        long began = System.nanoTime();
        for (int i = 0; i < count; i++) {
            int n = i;
            long due = began + (long) (i / rate * 1e9);
            for (long wait = due - System.nanoTime(); wait > 0; wait = due - System.nanoTime()) {
                LockSupport.parkNanos(wait);
            }
            producer.send(message(n), (metadata, e) -> {
                latencies[n] = System.nanoTime() - due;
                note(e);
                pending.countDown();
            });
        }
        pending.await();
        return Arrays.stream(latencies).mapToObj(Long::toString).collect(Collectors.joining(" "));
    }
}
