import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer. harness/clients/worker.py describes its arguments, commands and events. */
public final class ShareWorker {

    private static final CountDownLatch RESUMED = new CountDownLatch(1);
    /** Values whose lock was renewed. The next poll returns them again, without a new delivery. */
    private static final Set<String> RENEWED = new HashSet<>();

    public static void main(String[] args) throws Exception {
        Properties config = Check.properties(Arrays.copyOfRange(args, 1, args.length));
        boolean explicit = "explicit".equals(config.get("share.acknowledgement.mode"));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        var input = new Thread(() -> {
            commands.lines().forEach(line -> RESUMED.countDown());
            RESUMED.countDown();
        });
        input.setDaemon(true);
        input.start();
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[0]));
            while (input.isAlive()) {
                var records = consumer.poll(Duration.ofMillis(100));
                for (var record : records) {
                    AcknowledgeType answer = work(record);
                    if (explicit)
                        consumer.acknowledge(record, answer);
                }
                if (explicit && !records.isEmpty()) {
                    var confirmed = consumer.commitSync().entrySet().stream().filter(one -> one.getValue().isEmpty());
                    List<Integer> partitions = confirmed.map(one -> one.getKey().partition()).toList();
                    if (RENEWED.isEmpty())
                        System.out.println("[\"committed\", " + partitions + "]");
                }
            }
        }
    }

    private static AcknowledgeType work(ConsumerRecord<String, String> record) throws InterruptedException {
        int count = record.deliveryCount().orElseThrow();
        if (!RENEWED.remove(record.value()))
            System.out.printf("[\"delivered\", {\"partition\": %d, \"count\": %d, \"value\": \"%s\"}]%n",
                record.partition(), count, record.value());
        String[] words = record.value().split(" ");
        switch (words[Math.min(count, words.length - 1)]) {
            case "release":
                return AcknowledgeType.RELEASE;
            case "reject":
                return AcknowledgeType.REJECT;
            case "hold":
                RESUMED.await();
                return AcknowledgeType.ACCEPT;
            case "renew":
                if (RESUMED.await(200, TimeUnit.MILLISECONDS))
                    return AcknowledgeType.ACCEPT;
                RENEWED.add(record.value());
                return AcknowledgeType.RENEW;
            default:
                return AcknowledgeType.ACCEPT;
        }
    }
}
