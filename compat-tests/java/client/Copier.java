import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * `Copier BOOTSTRAP NAME PROTOCOL`: copies records from one topic to another in transactions, with the group's offsets. It
 * aborts every fifth transaction on purpose. It ends after an error that it cannot handle, and with its standard input.
 *
 * The name is the transactional id. In a classic group it is also the instance id, so a new process takes over at once.
 * The consumer protocol would refuse that process until the old session ends.
 */
public final class Copier {
    private final Random dice;
    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, String> consumer;

    private Copier(String bootstrap, String name, String protocol) {
        dice = new Random(name.hashCode());
        producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", bootstrap, "transactional.id", name, "transaction.timeout.ms", 5000),
            new StringSerializer(), new StringSerializer());
        Map<String, Object> config = new HashMap<>(
            Map.of("bootstrap.servers", bootstrap, "group.id", "copiers", "group.protocol", protocol,
                "isolation.level", "read_committed", "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "max.poll.records", 50,
                // A rebalance waits this long for a member.
                "max.poll.interval.ms", 20_000));
        if (protocol.equals("classic"))
            config.putAll(Map.of("group.instance.id", name, "session.timeout.ms", 6000));
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] args) throws Exception {
        Thread parent = new Thread(() -> {
            try {
                System.in.read();
            } catch (IOException e) {
                // The parent has ended, too.
            }
            Runtime.getRuntime().halt(0);
        });
        parent.setDaemon(true);
        parent.start();
        try {
            new Copier(args[0], args[1], args[2]).run();
        } catch (Exception e) {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private void run() throws InterruptedException {
        producer.initTransactions();
        consumer.subscribe(List.of("input"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty())
                continue;
            try {
                producer.beginTransaction();
                records.forEach(r -> producer.send(new ProducerRecord<>("output", r.partition(), null, "copy of " + r.value())));
                Thread.sleep(dice.nextInt(50));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                if (dice.nextInt(5) == 0)
                    abort();
                else
                    producer.commitTransaction();
            } catch (KafkaException e) {
                System.err.println("aborts after " + e);
                abort();
            }
        }
    }

    /** Aborts the transaction, and continues at the committed offsets. */
    private void abort() {
        producer.abortTransaction();
        consumer.committed(consumer.assignment()).forEach((partition, offset) -> consumer.seek(partition, offset == null ? 0 : offset.offset()));
    }
}
