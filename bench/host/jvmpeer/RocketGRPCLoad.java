import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;

/**
 * RocketLoad for Apache's gRPC client, which serves RocketMQ's proxy and mortard alike. Its argument, if it has one, is
 * the URL of mortard's topics.
 */
public class RocketGRPCLoad {
    static final Duration TIMEOUT = Duration.ofMillis(RocketLoad.TIMEOUT_MS);

    final ClientServiceProvider provider = ClientServiceProvider.loadService();
    final ClientConfiguration configuration = ClientConfiguration.newBuilder().setEndpoints("127.0.0.1:8081")
            .enableSsl(false).setRequestTimeout(Duration.ofSeconds(10)).build();
    final ExecutorService threads = Executors.newCachedThreadPool();
    /** Only one of these is set. They create topics, which the gRPC protocol cannot. */
    final RocketLoad remoting;
    final String topicsURL;
    Producer producer;

    public static void main(String[] args) throws Exception {
        RocketLoad.serve(() -> new RocketGRPCLoad(args.length > 0 ? args[0] : null)::run);
    }

    RocketGRPCLoad(String topicsURL) throws Exception {
        this.topicsURL = topicsURL;
        remoting = topicsURL == null ? new RocketLoad() : null;
    }

    String run(String[] w) throws Exception {
        return switch (w[0]) {
            case "await" -> await(w);
            case "create" -> remoting != null ? remoting.run(w) : createInMortard(w[1], w[2]);
            case "single" -> single(RocketLoad.Job.of(w));
            case "deliver" -> deliver(RocketLoad.Job.of(w));
            case "work" -> work(RocketLoad.Job.of(w));
            default -> throw new IllegalArgumentException("unknown request " + w[0]);
        };
    }

    String await(String[] w) throws Exception {
        RocketLoad.retry(() -> remoting != null ? remoting.run(w) : createInMortard("ready", "1"));
        producer = RocketLoad.retry(
                () -> provider.newProducerBuilder().setClientConfiguration(configuration).setTopics("ready").build());
        return "";
    }

    String createInMortard(String topic, String partitions) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(topicsURL + topic))
                .header("Content-Type", "application/json").version(HttpClient.Version.HTTP_1_1)
                .PUT(HttpRequest.BodyPublishers.ofString("{\"partitions\":" + partitions + "}")).build();
        HttpResponse<String> response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() >= 300) {
            throw new IllegalStateException("create " + topic + ": " + response.body());
        }
        return "";
    }

    Message message(RocketLoad.Job job, byte[] value) {
        return provider.newMessageBuilder().setTopic(job.topic()).setBody(value).build();
    }

    /** The job's callers share the producer, and each sends one message at a time. Returns the latencies. */
    List<Long> send(RocketLoad.Job job, long duration) throws Exception {
        Message message = message(job, RocketLoad.value(job));
        long began = System.nanoTime();
        Callable<List<Long>> caller = () -> {
            List<Long> latencies = new ArrayList<>();
            do {
                long sent = System.nanoTime();
                producer.send(message);
                latencies.add(System.nanoTime() - sent);
            } while (System.nanoTime() - began < duration);
            return latencies;
        };
        List<Long> all = new ArrayList<>();
        for (Future<List<Long>> latencies : threads.invokeAll(Collections.nCopies(job.producers(), caller))) {
            all.addAll(latencies.get());
        }
        return all;
    }

    String single(RocketLoad.Job job) throws Exception {
        int untimed = send(job, job.leadIn()).size();
        long began = System.nanoTime();
        List<Long> latencies = send(job, job.duration());
        StringBuilder reply = new StringBuilder(
                latencies.size() + " " + (untimed + latencies.size()) + " " + (System.nanoTime() - began));
        latencies.forEach(latency -> reply.append(' ').append(latency));
        return reply.toString();
    }

    /** Starts the job's workers, which run until done is complete. A worker that fails completes it. */
    void startWorkers(RocketLoad.Job job, CompletableFuture<?> done, Consumer<ByteBuffer> handler) throws Exception {
        if (remoting != null) { // the proxy refuses a consumer whose group does not exist
            SubscriptionGroupConfig group = new SubscriptionGroupConfig();
            group.setGroupName(job.group());
            remoting.admin.createAndUpdateSubscriptionGroupConfig(RocketLoad.BROKER, group);
        }
        List<SimpleConsumer> consumers = new ArrayList<>();
        for (int i = 0; i < job.workers(); i++) {
            consumers.add(provider.newSimpleConsumerBuilder().setClientConfiguration(configuration)
                    .setConsumerGroup(job.group()).setAwaitDuration(Duration.ofSeconds(5))
                    .setSubscriptionExpressions(Map.of(job.topic(), FilterExpression.SUB_ALL)).build());
        }
        for (SimpleConsumer consumer : consumers) {
            threads.execute(() -> {
                try (consumer) {
                    while (!done.isDone()) {
                        for (MessageView m : consumer.receive(job.handlers(), TIMEOUT)) {
                            handler.accept(m.getBody());
                            consumer.ackAsync(m).exceptionally(e -> fail(done, e));
                        }
                    }
                } catch (Exception e) {
                    fail(done, e);
                }
            });
        }
    }

    static <T> T fail(CompletableFuture<?> done, Throwable cause) {
        done.completeExceptionally(cause);
        return null;
    }

    /** Times the same part of the backlog as the Go package does. */
    String work(RocketLoad.Job job) throws Exception {
        CompletableFuture<String> done = new CompletableFuture<>();
        startWorkers(job, done, new Consumer<>() {
            long taken, untimed, began;

            @Override
            public synchronized void accept(ByteBuffer value) {
                long now = System.nanoTime();
                if (++taken == 1) {
                    began = now;
                } else if (untimed == 0 && (now - began >= job.leadIn() || taken >= job.count() / 10)) {
                    untimed = taken;
                    began = now;
                } else if (untimed > 0 && (now - began >= job.duration() || taken >= job.count() * 9 / 10)) {
                    done.complete((taken - untimed) + " " + taken + " " + (now - began));
                }
            }
        });
        return done.get(TIMEOUT.toMillis(), TimeUnit.MILLISECONDS);
    }

    /** A value starts with its due time since epoch. That is 0 for the probe, and 1 during the lead-in. */
    String deliver(RocketLoad.Job job) throws Exception {
        int untimed = (int) (job.rate() * job.leadIn() / 1e9);
        int timed = (int) Math.max(1, job.rate() * job.duration() / 1e9);
        long epoch = System.nanoTime();
        StringBuffer latencies = new StringBuffer();
        Semaphore delivered = new Semaphore(0);
        CompletableFuture<Void> done = new CompletableFuture<>();
        producer.send(message(job, new byte[job.size()]));
        startWorkers(job, done, value -> {
            long due = value.getLong();
            if (due > 1) {
                latencies.append(" " + (System.nanoTime() - epoch - due));
            }
            delivered.release();
        });
        try {
            awaitDeliveries(delivered, 1, done);
            byte[] template = RocketLoad.value(job);
            long start = System.nanoTime() - epoch + 1_000_000;
            for (int i = 0; i < untimed + timed; i++) {
                long due = start + i * 1_000_000_000L / job.rate();
                byte[] value = ByteBuffer.wrap(template.clone()).putLong(i < untimed ? 1 : due).array();
                Message message = message(job, value);
                for (long wait; (wait = due - (System.nanoTime() - epoch)) > 0; ) {
                    LockSupport.parkNanos(wait);
                }
                producer.sendAsync(message).exceptionally(e -> fail(done, e));
            }
            awaitDeliveries(delivered, untimed + timed, done);
        } finally {
            done.complete(null);
        }
        return timed + " " + (untimed + timed) + " " + job.duration() + latencies;
    }

    static void awaitDeliveries(Semaphore delivered, int count, CompletableFuture<Void> done) throws Exception {
        boolean all = delivered.tryAcquire(count, TIMEOUT.toMillis(), TimeUnit.MILLISECONDS);
        done.getNow(null); // throws what has failed
        if (!all) {
            throw new IllegalStateException("the group did not receive every message");
        }
    }
}
