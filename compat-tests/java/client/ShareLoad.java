import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of bench/rows/queues.py. The argument is the brokers. Each line of the standard input is a command.
 *
 * <p>`fill TOPIC PARTITIONS RECORDS HAS_KEYS BAD_EVERY` writes a backlog. Each n-th record of a partition is a bad job, and
 * 0 means none. All bad jobs have the same key, and each good job has its own.
 *
 * <p>`run TOPIC CONSUMERS MILLISECONDS LIMIT KEY=VALUE...` prints `0` when each consumer has had a record. It prints the
 * number of further good jobs when the time is over, or the limit is reached. Explicit consumers release bad jobs.
 * They are busy with each job for the setting `work.micros`.
 */
public final class ShareLoad {

    /** The first byte of a good job. */
    private static final byte GOOD = 1;

    private final AtomicLong records = new AtomicLong();
    private final CountDownLatch enough = new CountDownLatch(1);
    private final CountDownLatch ready;
    private final long limit;

    private ShareLoad(int consumers, long limit) {
        this.ready = new CountDownLatch(consumers);
        this.limit = limit;
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null;) {
            String[] words = line.split(" ");
            int count = Integer.parseInt(words[2]);
            long amount = Long.parseLong(words[3]);
            if (words[0].equals("fill")) {
                fill(args[0], words[1], count, amount, Boolean.parseBoolean(words[4]), Long.parseLong(words[5]));
                continue;
            }
            Properties config = Check.properties(Arrays.copyOfRange(words, 5, words.length));
            config.put("bootstrap.servers", args[0]);
            new ShareLoad(count, Long.parseLong(words[4])).run(config, words[1], amount);
        }
    }

    /** Writes records of 100 bytes. The long linger fills each batch to the default size, 16 KiB. */
    private static void fill(String brokers, String topic, int partitions, long count, boolean hasKeys, long badEvery)
            throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "linger.ms", 1000);
        byte[] value = new byte[100];
        new Random(1).nextBytes(value);
        value[0] = GOOD;
        byte[] bad = new byte[value.length];
        var failed = new AtomicLong();
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (long i = 0; i < count; i++) {
                boolean isBad = badEvery > 0 && i / partitions % badEvery == 0;
                byte[] key = hasKeys ? Long.toString(isBad ? -1 : i).getBytes() : null;
                producer.send(new ProducerRecord<>(topic, (int) (i % partitions), key, isBad ? bad : value), (place, error) -> {
                    if (error != null)
                        failed.incrementAndGet();
                });
            }
        }
        Check.same(0L, failed.get(), "failed records");
    }

    private void run(Properties config, String topic, long milliseconds) throws Exception {
        List<Thread> threads = new ArrayList<>();
        for (long i = ready.getCount(); i > 0; i--)
            threads.add(new Thread(() -> consume(config, topic)));
        threads.forEach(Thread::start);
        Check.that(ready.await(Check.PATIENCE_MS, TimeUnit.MILLISECONDS), "a consumer got no record");
        System.out.println(0);
        enough.await(milliseconds, TimeUnit.MILLISECONDS);
        System.out.println(records.get());
        enough.countDown();
        for (Thread thread : threads)
            thread.join();
    }

    /** Polls once, and returns the number of good jobs. */
    private static int work(KafkaShareConsumer<byte[], byte[]> consumer, boolean explicit, long nanos) {
        var jobs = consumer.poll(Duration.ofMillis(100));
        if (!explicit)
            return jobs.count();
        int good = 0;
        for (var job : jobs) {
            if (nanos > 0)
                for (long began = System.nanoTime(); System.nanoTime() - began < nanos;)
                    Thread.onSpinWait();
            boolean isGood = job.value()[0] == GOOD;
            consumer.acknowledge(job, isGood ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
            good += isGood ? 1 : 0;
        }
        return good;
    }

    private void consume(Properties config, String topic) {
        try (var consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            boolean explicit = "explicit".equals(config.get("share.acknowledgement.mode"));
            long nanos = 1000 * Long.parseLong(config.getProperty("work.micros", "0"));
            while (work(consumer, explicit, nanos) == 0)
                continue;
            ready.countDown();
            ready.await();
            while (enough.getCount() > 0)
                if (records.addAndGet(work(consumer, explicit, nanos)) >= limit)
                    enough.countDown();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
