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
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of bench/rows/queues.py. The arguments are the brokers, a topic, its partitions and a number of records.
 *
 * <p>The program writes that backlog. Each line of the standard input then starts a run: the number of consumers, the
 * milliseconds, and settings as `key=value`. A run prints `0` when each consumer has had a record. It prints the number
 * of further records when the time is over, or three quarters of the backlog are consumed.
 */
public final class ShareLoad {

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
        long backlog = Long.parseLong(args[3]);
        fill(args[0], args[1], Integer.parseInt(args[2]), backlog);
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null;) {
            String[] words = line.split(" ");
            Properties config = Check.properties(Arrays.copyOfRange(words, 2, words.length));
            config.put("bootstrap.servers", args[0]);
            new ShareLoad(Integer.parseInt(words[0]), backlog * 3 / 4).run(config, args[1], Long.parseLong(words[1]));
        }
    }

    /** Writes records of 100 bytes. The long linger fills each batch to the default size, 16 KiB. */
    private static void fill(String brokers, String topic, int partitions, long count) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "linger.ms", 1000);
        byte[] value = new byte[100];
        new Random(1).nextBytes(value);
        var failed = new AtomicLong();
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (long i = 0; i < count; i++)
                producer.send(new ProducerRecord<>(topic, (int) (i % partitions), null, value), (place, error) -> {
                    if (error != null)
                        failed.incrementAndGet();
                });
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

    private void consume(Properties config, String topic) {
        try (var consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consumer.poll(Duration.ofMillis(100)).isEmpty())
                continue;
            ready.countDown();
            ready.await();
            while (enough.getCount() > 0)
                if (records.addAndGet(consumer.poll(Duration.ofMillis(100)).count()) >= limit)
                    enough.countDown();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
