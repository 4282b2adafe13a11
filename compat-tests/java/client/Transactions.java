import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Transactions. With transaction.version 2, the client relies on the leaders to add partitions (KIP-890). */
public final class Transactions {
    private static final int PARTITIONS = 4;

    private final String bootstrap;
    private final String topic;
    private final String name;

    private Transactions(String bootstrap, String topic, String name) {
        this.bootstrap = bootstrap;
        this.topic = topic;
        this.name = name;
    }

    public static void main(String[] args) throws Exception {
        var scenarios = new Transactions(args[1], args[2], args[3]);
        switch (args[0]) {
            case "outcomes" -> scenarios.outcomes();
            case "fencing" -> scenarios.fencing();
            case "pipeline" -> scenarios.pipeline("classic");
            case "consumer-pipeline" -> scenarios.pipeline("consumer");
            case "late" -> scenarios.late();
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    /** Many short transactions in a row, each over all partitions. Readers see those that were committed. */
    private void outcomes() throws Exception {
        Set<String> expected = new TreeSet<>();
        try (var producer = producer(name)) {
            producer.initTransactions();
            for (int i = 0; i < 30; i++) {
                producer.beginTransaction();
                for (int p = 0; p < 2 * PARTITIONS; p++)
                    producer.send(new ProducerRecord<>(topic, p % PARTITIONS, null, i + "-" + p));
                if (i % 3 == 1) {
                    producer.flush();
                    producer.abortTransaction();
                } else {
                    commit(producer);
                    for (int p = 0; p < 2 * PARTITIONS; p++)
                        expected.add(i + "-" + p);
                }
            }
        }
        Check.same(expected, new TreeSet<>(read(topic, "read_committed", expected.size())), "committed records");
        Check.same(30 * 2 * PARTITIONS, read(topic, "read_uncommitted", 30 * 2 * PARTITIONS).size(), "all records");
    }

    /** The second producer with the same id aborts the transaction of the first one, which can write no more. */
    private void fencing() throws Exception {
        try (var old = producer(name); var next = producer(name)) {
            old.initTransactions();
            old.beginTransaction();
            old.send(new ProducerRecord<>(topic, 0, null, "old")).get();
            next.initTransactions();
            Throwable refused = null;
            try {
                old.send(new ProducerRecord<>(topic, 0, null, "too late")).get();
                old.commitTransaction();
            } catch (Exception e) {
                refused = e.getCause() == null ? e : e.getCause();
            }
            Check.that(refused instanceof InvalidProducerEpochException || refused instanceof ProducerFencedException, "fenced: " + refused);
            next.beginTransaction();
            next.send(new ProducerRecord<>(topic, 0, null, "new"));
            commit(next);
        }
        Check.same(List.of("new"), read(topic, "read_committed", 1), "committed records");
    }

    /** Consumes, transforms and produces, with offsets in the transaction. Every second attempt is aborted and repeated. */
    private void pipeline(String protocol) throws Exception {
        String output = topic + "-out";
        List<String> expected = new ArrayList<>();
        try (var producer = producer(name + "-input")) {
            producer.initTransactions();
            producer.beginTransaction();
            for (int i = 0; i < 100; i++) {
                producer.send(new ProducerRecord<>(topic, 0, null, "" + i));
                expected.add("done " + i);
            }
            commit(producer);
        }
        TopicPartition place = new TopicPartition(topic, 0);
        Map<String, String> member = Map.of("max.poll.records", "10", "group.id", name, "group.protocol", protocol);
        try (var producer = producer(name); var consumer = consumer("read_committed", member)) {
            producer.initTransactions();
            consumer.subscribe(List.of(topic));
            long done = 0;
            for (int attempt = 0; done < 100; attempt++) {
                List<ConsumerRecord<String, String>> batch = new ArrayList<>();
                Check.until("records", () -> consumer.poll(Duration.ofMillis(100)).forEach(batch::add), () -> !batch.isEmpty());
                producer.beginTransaction();
                for (var record : batch)
                    producer.send(new ProducerRecord<>(output, 0, null, "done " + record.value()));
                long next = batch.get(batch.size() - 1).offset() + 1;
                producer.sendOffsetsToTransaction(Map.of(place, new OffsetAndMetadata(next)), consumer.groupMetadata());
                if (attempt % 2 == 0) {
                    producer.abortTransaction();
                    consumer.seek(place, done);
                } else {
                    producer.commitTransaction();
                    done = next;
                }
                OffsetAndMetadata committed = consumer.committed(Set.of(place)).get(place);
                Check.same(done, committed == null ? 0L : committed.offset(), "committed offset after attempt " + attempt);
            }
        }
        Check.same(expected, read(output, "read_committed", 100), "output");
    }

    /** A proxy holds a request of the first transaction back, and delivers it during the second one. */
    private void late() throws Exception {
        try (var producer = producer(name, Map.of("request.timeout.ms", "1000", "max.block.ms", "500"))) {
            finish(producer::initTransactions);
            for (String value : List.of("committed", "aborted", "committed later")) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, 0, null, value));
                producer.flush();
                if (value.equals("aborted"))
                    producer.abortTransaction();
                else
                    finish(producer::commitTransaction);
            }
        }
        Check.same(List.of("committed", "committed later"), read(topic, "read_committed", 2), "committed records");
    }

    /** Retries a call after each timeout, as documented. */
    private static void finish(Runnable call) {
        boolean[] done = {false};
        Check.until("the end of the call", () -> {
            try {
                call.run();
                done[0] = true;
            } catch (TimeoutException e) {
                System.out.println("timeout");
            }
        }, () -> done[0]);
    }

    /** Reads until `count` records came, and once more, so that too many records are noticed. */
    private List<String> read(String from, String isolation, int count) {
        List<String> seen = new ArrayList<>();
        try (var consumer = consumer(isolation, Map.of())) {
            List<TopicPartition> places = consumer.partitionsFor(from).stream().map(p -> new TopicPartition(from, p.partition())).toList();
            consumer.assign(places);
            consumer.seekToBeginning(places);
            Map<TopicPartition, Long> ends = consumer.endOffsets(places);
            Check.until(count + " records", () -> consumer.poll(Duration.ofMillis(100)).forEach(r -> seen.add(r.value())),
                () -> seen.size() >= count && places.stream().allMatch(p -> consumer.position(p) >= ends.get(p)));
        }
        return seen;
    }

    /**
     * Commits after a flush. Without the flush, the client's sender thread rarely sends EndTxn before the first batches. Kafka
     * and Ottla then respond with INVALID_TXN_STATE.
     */
    private static void commit(KafkaProducer<String, String> producer) {
        producer.flush();
        producer.commitTransaction();
    }

    private KafkaProducer<String, String> producer(String id) {
        return producer(id, Map.of());
    }

    private KafkaProducer<String, String> producer(String id, Map<String, String> config) {
        Properties properties = new Properties();
        properties.putAll(config);
        properties.put("bootstrap.servers", bootstrap);
        properties.put("transactional.id", id);
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer(String isolation, Map<String, String> config) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.put("group.protocol", "classic");
        properties.put("auto.offset.reset", "earliest");
        properties.put("enable.auto.commit", "false");
        properties.put("isolation.level", isolation);
        properties.putAll(config);
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }
}
