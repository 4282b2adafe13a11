import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.FencedInstanceIdException;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The errors that the Java client documents for transactional producers, and how a producer continues after each of
 * them.
 */
@SuppressWarnings("removal")
public final class TransactionErrors {
    private static final AtomicInteger IDS = new AtomicInteger();

    private final String bootstrap;
    private final String topic;
    private final String group;
    private final Map<TopicPartition, OffsetAndMetadata> offsets;

    private TransactionErrors(String bootstrap, String topic, String group) {
        this.bootstrap = bootstrap;
        this.topic = topic;
        this.group = group;
        offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(1));
    }

    public static void main(String[] args) throws Exception {
        var errors = new TransactionErrors(args[1], args[2], args[3]);
        switch (args[0]) {
            case "order" -> errors.callsInTheWrongOrder();
            case "init" -> errors.init();
            case "fenced" -> errors.fenced();
            case "timeout" -> errors.timeout();
            case "offsets" -> errors.refusedOffsets();
            case "records" -> errors.refusedRecords();
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    /** Before each step, only one method may be called. */
    private void callsInTheWrongOrder() throws Exception {
        try (var producer = producer(Map.of())) {
            onlyPermits(2, producer);
        }
        try (var producer = producer(Map.of("transactional.id", id()))) {
            onlyPermits(0, producer);
            producer.initTransactions();
            onlyPermits(1, producer);
            // Otherwise it would wait until the refused record is sent.
            producer.close(Duration.ZERO);
        }
    }

    private void onlyPermits(int permitted, KafkaProducer<String, String> producer) throws Exception {
        var methods = List.of(call(producer::initTransactions), call(producer::beginTransaction), send(producer),
            offsets(producer, new ConsumerGroupMetadata(group)), call(producer::commitTransaction), call(producer::abortTransaction));
        for (int i = 0; i < methods.size(); i++) {
            if (i != permitted)
                Check.fails(IllegalStateException.class, methods.get(i));
        }
    }

    private void init() throws Exception {
        try (var producer = producer(Map.of("transactional.id", id(), "transaction.timeout.ms", "900001"))) {
            Throwable refused = Check.fails(KafkaException.class, call(producer::initTransactions));
            Check.that(refused.getMessage().contains("transaction.max.timeout.ms"), "" + refused);
        }
        try (var producer = producer(Map.of("transactional.id", id(), "max.block.ms", "1"))) {
            Check.fails(TimeoutException.class, call(producer::initTransactions));
        }
    }

    /** Another producer with the same transactional id takes over. Each method of the first one then fails. */
    private void fenced() throws Exception {
        for (int call = 0; call < 4; call++) {
            String id = id();
            try (var old = producer(Map.of("transactional.id", id)); var next = producer(Map.of("transactional.id", id))) {
                old.initTransactions();
                old.beginTransaction();
                send(old).call();
                next.initTransactions();
                switch (call) {
                    case 0 -> Check.fails(InvalidProducerEpochException.class, send(old));
                    case 1 -> Check.fails(ProducerFencedException.class, offsets(old, new ConsumerGroupMetadata(group)));
                    case 2 -> Check.fails(ProducerFencedException.class, call(old::commitTransaction));
                    default -> Check.fails(ProducerFencedException.class, call(old::abortTransaction));
                }
                continues(next);
            }
        }
    }

    /** The coordinator aborts a transaction after its timeout. The producer can abort it, too, and continue. */
    private void timeout() throws Exception {
        try (var producer = producer(Map.of("transactional.id", id(), "transaction.timeout.ms", "100"))) {
            producer.initTransactions();
            producer.beginTransaction();
            AtomicReference<Exception> refused = new AtomicReference<>();
            Check.until("the timeout", () -> {
                try {
                    send(producer).call();
                } catch (Exception e) {
                    refused.set(e);
                }
            }, () -> refused.get() != null);
            Check.that(refused.get().getCause() instanceof InvalidProducerEpochException, "" + refused);
            producer.abortTransaction();
            continues(producer);
        }
    }

    private void refusedOffsets() throws Exception {
        try (var producer = producer(Map.of("transactional.id", id())); var member = member()) {
            member.subscribe(List.of(topic));
            Check.until("the member", () -> member.poll(Duration.ofMillis(100)), () -> !member.assignment().isEmpty());
            ConsumerGroupMetadata known = member.groupMetadata();
            producer.initTransactions();
            var unknown = new ConsumerGroupMetadata(group, known.generationId(), "unknown", Optional.empty());
            var old = new ConsumerGroupMetadata(group, known.generationId() - 1, known.memberId(), known.groupInstanceId());
            var replaced = new ConsumerGroupMetadata(group, known.generationId(), "replaced", known.groupInstanceId());
            for (var refused : Map.of(
                unknown, CommitFailedException.class, old, CommitFailedException.class, replaced, FencedInstanceIdException.class
            ).entrySet()) {
                producer.beginTransaction();
                Check.fails(refused.getValue(), offsets(producer, refused.getKey()));
                producer.abortTransaction();
            }
            producer.beginTransaction();
            offsets(producer, known).call();
            producer.commitTransaction();
        }
    }

    /** If a record is refused, the transaction can only be aborted. */
    private void refusedRecords() throws Exception {
        try (var producer = producer(Map.of("transactional.id", id(), "max.block.ms", "5000"))) {
            producer.initTransactions();
            for (var refused : Map.of(
                new ProducerRecord<>(topic, 0, "", "x".repeat(5000)), RecordTooLargeException.class,
                new ProducerRecord<>("not/a/topic", 0, "", ""), InvalidTopicException.class
            ).entrySet()) {
                producer.beginTransaction();
                Check.fails(refused.getValue(), () -> producer.send(refused.getKey()).get());
                Check.fails(KafkaException.class, call(producer::commitTransaction));
                producer.abortTransaction();
                continues(producer);
            }
        }
    }

    /** Checks that the producer can still commit a transaction. */
    private void continues(KafkaProducer<String, String> producer) throws Exception {
        producer.beginTransaction();
        send(producer).call();
        producer.commitTransaction();
    }

    // ---- calls

    private static Callable<Void> call(Runnable method) {
        return () -> {
            method.run();
            return null;
        };
    }

    private Callable<RecordMetadata> send(KafkaProducer<String, String> producer) {
        return () -> producer.send(new ProducerRecord<>(topic, 0, "", "value")).get();
    }

    private Callable<Void> offsets(KafkaProducer<String, String> producer, ConsumerGroupMetadata members) {
        return call(() -> producer.sendOffsetsToTransaction(offsets, members));
    }

    // ---- clients

    private String id() {
        return group + "-" + IDS.incrementAndGet();
    }

    private KafkaProducer<String, String> producer(Map<String, Object> config) {
        Map<String, Object> all = new HashMap<>(config);
        all.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> member() {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", bootstrap, "group.id", group, "group.instance.id", "member", "group.protocol", "classic");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }
}
