import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Runs the jobs of the Go package load through RocketMQ's Java client. It reads one request per line:
 *
 * <pre>
 * await FLUSH_DISK_TYPE
 * create TOPIC QUEUES
 * KIND TOPIC GROUP SIZE COUNT RATE LEAD_IN DURATION PRODUCERS WORKERS HANDLERS
 * </pre>
 *
 * The reply is an error's text, or "ok", after which a job has MESSAGES TOTAL ELAPSED and each latency. Times are in
 * nanoseconds.
 */
public class RocketLoad {
    static final String BROKER = "127.0.0.1:10911";
    static final int TIMEOUT_MS = 120_000;
    static final int BATCH_BYTES = 128 << 10;
    static final int BATCHES_IN_FLIGHT = 32;

    record Job(String topic, String group, int size, long count, long rate, long leadIn, long duration,
            int producers, int workers, int handlers) {
        static Job of(String[] w) {
            return new Job(w[1], w[2], Integer.parseInt(w[3]), Long.parseLong(w[4]), Long.parseLong(w[5]),
                    Long.parseLong(w[6]), Long.parseLong(w[7]), Integer.parseInt(w[8]), Integer.parseInt(w[9]),
                    Integer.parseInt(w[10]));
        }
    }

    interface Load {
        String run(String[] request) throws Exception;
    }

    final DefaultMQAdminExt admin = new DefaultMQAdminExt(TIMEOUT_MS);
    final DefaultMQProducer producer = new DefaultMQProducer("bench");
    volatile Throwable failure;

    public static void main(String[] args) throws Exception {
        serve(() -> new RocketLoad()::run);
    }

    /** Responds to requests until the input ends. What the libraries print goes to the log. */
    static void serve(Callable<Load> constructor) throws Exception {
        PrintStream replies = System.out;
        System.setOut(System.err);
        Load load = constructor.call();
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = requests.readLine()) != null; ) {
            try {
                replies.println("ok " + load.run(line.split(" ")));
            } catch (Exception e) {
                e.printStackTrace();
                replies.println(e.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    RocketLoad() throws Exception {
        producer.setSendMsgTimeout(TIMEOUT_MS);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.start();
        admin.start();
    }

    String run(String[] w) throws Exception {
        if (w[0].equals("await")) {
            create("ready", 1);
            return confirm("flushDiskType", w[1]);
        }
        if (w[0].equals("create")) {
            return create(w[1], Integer.parseInt(w[2]));
        }
        Job job = Job.of(w);
        return switch (w[0]) {
            case "publish" -> publish(job);
            case "single" -> single(job);
            case "deliver" -> deliver(job);
            case "drain" -> drain(job);
            default -> throw new IllegalArgumentException("unknown request " + w[0]);
        };
    }

    /** Fails unless the broker reports a setting's value. It ignores a setting or a value that it does not know. */
    String confirm(String name, String wanted) throws Exception {
        String actual = admin.getBrokerConfig(BROKER).getProperty(name);
        if (!wanted.equals(actual)) {
            throw new IllegalStateException("the broker has " + name + "=" + actual + " instead of " + wanted);
        }
        return "";
    }

    /** Retries until the name server knows the topic: the broker may be starting, or may have been suspended. */
    String create(String topic, int queues) throws Exception {
        return retry(() -> {
            admin.createAndUpdateTopicConfig(BROKER, new TopicConfig(topic, queues, queues));
            admin.examineTopicRouteInfo(topic);
            return "";
        });
    }

    static <T> T retry(Callable<T> attempt) throws Exception {
        for (long began = System.currentTimeMillis(); ; Thread.sleep(200)) {
            try {
                return attempt.call();
            } catch (Exception e) {
                if (System.currentTimeMillis() - began > 2 * TIMEOUT_MS) {
                    throw e;
                }
            }
        }
    }

    static byte[] value(Job job) {
        byte[] value = new byte[job.size];
        new Random(1).nextBytes(value);
        return value;
    }

    static void check(SendResult result) {
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException("publish: " + result.getSendStatus());
        }
    }

    void checkFailure() {
        if (failure != null) {
            throw new IllegalStateException(failure);
        }
    }

    /** Returns a callback that keeps a failure, and then releases a permit. */
    SendCallback releasing(Semaphore permits) {
        return new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                if (result.getSendStatus() != SendStatus.SEND_OK) {
                    failure = new IllegalStateException("publish: " + result.getSendStatus());
                }
                permits.release();
            }

            @Override
            public void onException(Throwable e) {
                failure = e;
                permits.release();
            }
        };
    }

    String publish(Job job) throws Exception {
        long untimed = job.leadIn > 0 ? sendBatches(job, 0, job.leadIn) : 0;
        long began = System.nanoTime();
        long timed = sendBatches(job, job.count, job.duration);
        return timed + " " + (untimed + timed) + " " + (System.nanoTime() - began);
    }

    /** Sends count messages or for a duration, where 0 is no limit, and waits for all responses. */
    long sendBatches(Job job, long count, long duration) throws Exception {
        Semaphore window = new Semaphore(BATCHES_IN_FLIGHT);
        SendCallback callback = releasing(window);
        byte[] value = value(job);
        long sent = 0, limit = count > 0 ? count : Long.MAX_VALUE, began = System.nanoTime();
        do {
            List<Message> batch = new ArrayList<>();
            for (long n = Math.min(Math.max(1, BATCH_BYTES / job.size), limit - sent); n > 0; n--) {
                batch.add(new Message(job.topic, value));
            }
            window.acquire();
            producer.send(batch, callback, TIMEOUT_MS);
            sent += batch.size();
        } while (failure == null && sent < limit && (duration == 0 || System.nanoTime() - began < duration));
        window.acquire(BATCHES_IN_FLIGHT);
        checkFailure();
        return sent;
    }

    String single(Job job) throws Exception {
        byte[] value = value(job);
        StringBuilder latencies = new StringBuilder();
        long total = 0, timed = 0, elapsed = 0;
        for (long duration : new long[] {job.leadIn, job.duration}) {
            latencies.setLength(0);
            timed = 0;
            long began = System.nanoTime();
            do {
                long sent = System.nanoTime() - began;
                check(producer.send(new Message(job.topic, value)));
                elapsed = System.nanoTime() - began;
                latencies.append(' ').append(elapsed - sent);
                timed++;
            } while (elapsed < duration);
            total += timed;
        }
        return timed + " " + total + " " + elapsed + latencies;
    }

    /** Starts the only member of a new group. The handler is called on one thread. */
    static DefaultMQPushConsumer consumer(Job job, Consumer<List<MessageExt>> handler) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(job.group);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);
        consumer.setPullBatchSize(1024); // the most that the client allows
        consumer.setPullBatchSizeInBytes(4 << 20);
        consumer.setConsumeMessageBatchMaxSize(1024);
        consumer.setPullThresholdForQueue(65535); // beyond these thresholds, the client pauses for 50 ms
        consumer.setConsumeConcurrentlyMaxSpan(65535);
        consumer.setPullThresholdSizeForQueue(16);
        consumer.setPullTimeDelayMillsWhenException(20); // a first pull can precede the group's registration
        consumer.setPollNameServerInterval(1000);
        consumer.setHeartbeatBrokerInterval(1000);
        consumer.setAwaitTerminationMillisWhenShutdown(TIMEOUT_MS);
        consumer.subscribe(job.topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            handler.accept(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }

    void await(CountDownLatch latch) throws Exception {
        boolean reached = latch.await(5L * TIMEOUT_MS, TimeUnit.MILLISECONDS);
        checkFailure();
        if (!reached) {
            throw new IllegalStateException("the group did not receive every message");
        }
    }

    /** The client does not report assignments, so the time starts with the first message. */
    String drain(Job job) throws Exception {
        AtomicLong received = new AtomicLong(), began = new AtomicLong(), elapsed = new AtomicLong();
        CountDownLatch done = new CountDownLatch(1);
        DefaultMQPushConsumer consumer = consumer(job, messages -> {
            began.compareAndSet(0, System.nanoTime());
            if (received.addAndGet(messages.size()) >= job.count && done.getCount() > 0) {
                elapsed.set(System.nanoTime() - began.get());
                done.countDown();
            }
        });
        try {
            await(done);
        } finally {
            consumer.shutdown();
        }
        return job.count + " " + received + " " + elapsed;
    }

    /** A value starts with its due time since epoch. That is 0 for a probe, and 1 during the lead-in. */
    String deliver(Job job) throws Exception {
        int untimed = (int) (job.rate * job.leadIn / 1e9), timed = (int) Math.max(1, job.rate * job.duration / 1e9);
        long epoch = System.nanoTime();
        StringBuffer latencies = new StringBuffer();
        List<MessageQueue> queues = producer.fetchPublishMessageQueues(job.topic);
        CountDownLatch probed = new CountDownLatch(queues.size()), done = new CountDownLatch(timed);
        DefaultMQPushConsumer consumer = consumer(job, messages -> {
            for (MessageExt message : messages) {
                long due = ByteBuffer.wrap(message.getBody()).getLong();
                probed.countDown();
                if (due > 1) {
                    latencies.append(' ').append(System.nanoTime() - epoch - due);
                    done.countDown();
                }
            }
        });
        try {
            for (MessageQueue queue : queues) {
                check(producer.send(new Message(job.topic, new byte[job.size]), queue));
            }
            await(probed);
            Semaphore responses = new Semaphore(0);
            SendCallback callback = releasing(responses);
            byte[] template = value(job);
            long start = System.nanoTime() - epoch + 1_000_000;
            for (int i = 0; i < untimed + timed; i++) {
                long due = start + i * 1_000_000_000L / job.rate;
                byte[] value = ByteBuffer.wrap(template.clone()).putLong(i < untimed ? 1 : due).array();
                for (long wait; (wait = due - (System.nanoTime() - epoch)) > 0; ) {
                    LockSupport.parkNanos(wait);
                }
                producer.send(new Message(job.topic, value), callback);
            }
            responses.acquire(untimed + timed);
            checkFailure();
            await(done);
        } finally {
            consumer.shutdown();
        }
        return timed + " " + (untimed + timed) + " " + job.duration + latencies;
    }
}
