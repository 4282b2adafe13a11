import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Applications with default settings. harness/clients/ordinary.py describes their arguments and their output. */
public final class Ordinary {
    private static final int PARTITIONS = 3;

    private final String topic;
    private final Map<String, Object> common = new HashMap<>();
    private final String acks;
    private final List<Header> headers;
    private volatile boolean isEnding;

    private Ordinary(String topic, Properties arguments) {
        this.topic = topic;
        for (String key : List.of("bootstrap.servers", "metadata.cluster.check.enable"))
            if (arguments.containsKey(key))
                common.put(key, arguments.get(key));
        acks = arguments.getProperty("acks");
        var padding = new byte[Integer.parseInt(arguments.getProperty("padding", "0"))];
        new Random().nextBytes(padding);
        headers = padding.length == 0 ? List.of() : List.of(new RecordHeader("padding", padding));
    }

    public static void main(String[] args) throws Exception {
        var config = Check.properties(Arrays.copyOfRange(args, 1, args.length));
        var program = new Ordinary(args[0], config);
        new Thread(() -> program.produce("java-producer")).start();
        new Thread(() -> program.transact("java-transactions")).start();
        new Thread(() -> program.consume("java-consumer")).start();
        System.in.readAllBytes();
        program.isEnding = true;
    }

    private void produce(String name) {
        try (var producer = producer(acks == null ? Map.of() : Map.of("acks", acks))) {
            while (runsAfter(250))
                for (var record : records(name))
                    succeeds(name, () -> producer.send(record, (place, error) -> {
                        if (error == null)
                            System.out.println("acked " + record.value());
                        else
                            report(name, error);
                    }));
        }
    }

    private void transact(String name) {
        try (var producer = producer(Map.of("transactional.id", name))) {
            succeeds(name, producer::initTransactions);
            while (runsAfter(1000)) {
                var records = records(name);
                Runnable begin = () -> {
                    producer.beginTransaction();
                    records.forEach(producer::send);
                };
                if (succeeds(name, begin) && succeeds(name, producer::commitTransaction))
                    records.forEach(record -> System.out.println("acked " + record.value()));
                else
                    succeeds(name, producer::abortTransaction);
            }
        }
    }

    private void consume(String name) {
        var config = configWith(Map.of("group.id", name, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            Runnable poll = () -> consumer.poll(Duration.ofMillis(200)).forEach(record -> System.out.println("read " + record.value()));
            while (!isEnding)
                if (!succeeds(name, poll))
                    runsAfter(1000);
        }
    }

    private Map<String, Object> configWith(Map<String, Object> own) {
        var config = new HashMap<>(common);
        config.putAll(own);
        return config;
    }

    private KafkaProducer<String, String> producer(Map<String, Object> own) {
        return new KafkaProducer<>(configWith(own), new StringSerializer(), new StringSerializer());
    }

    private List<ProducerRecord<String, String>> records(String name) {
        return IntStream.range(0, PARTITIONS)
            .mapToObj(index -> new ProducerRecord<String, String>(topic, index, null, name + " " + index + " " + System.currentTimeMillis(), headers))
            .toList();
    }

    /** Sleeps, and returns true unless the program is to end. */
    private boolean runsAfter(long ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException e) {
            return false;
        }
        return !isEnding;
    }

    /** Retries a call after a timeout, as the transactional producer demands. True if the call has succeeded. */
    private boolean succeeds(String name, Runnable call) {
        while (true) {
            try {
                call.run();
                return true;
            } catch (KafkaException | IllegalStateException e) {
                report(name, e);
                if (!(e instanceof TimeoutException) || !runsAfter(100))
                    return false;
            }
        }
    }

    private static void report(String name, Exception error) {
        System.out.println("error " + name + " " + error.toString().replace('\n', ' '));
    }
}
