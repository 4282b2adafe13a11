import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/**
 * `WordCount BOOTSTRAP INPUT OUTPUT STATE_DIR [KEY=VALUE]...`: counts words with Kafka Streams until it is killed, and writes
 * every count. Each line of the standard input is a word for an interactive query.
 */
public final class WordCount {

    private WordCount() {
    }

    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(args[1])
            .peek((key, line) -> pause())
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word)
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .map((word, count) -> new KeyValue<>(word, word + " " + count))
            .to(args[2]);
        Properties config = Check.properties(Arrays.copyOfRange(args, 4, args.length));
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", args[1]);
        config.put("state.dir", args[3]);
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        // Without the cache, every count is written.
        config.put("statestore.cache.max.bytes", 0);
        config.put("max.poll.records", 100);
        // A killed process must leave the group before the next one can work.
        if (!"streams".equals(config.get("group.protocol"))) {
            config.put("consumer.session.timeout.ms", 2000);
            config.put("consumer.heartbeat.interval.ms", 500);
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> isRaceInConsumer(error.getCause())
            ? StreamThreadExceptionResponse.REPLACE_THREAD : StreamThreadExceptionResponse.SHUTDOWN_CLIENT);
        streams.start();
        for (Scanner words = new Scanner(System.in); words.hasNextLine(); )
            System.out.println(query(streams, words.nextLine()));
    }

    /**
     * True for a race in the consumer of Kafka 4.4.0, which no broker can prevent: its network thread learns of a new leader
     * epoch and invalidates a position, while `poll` advances that position. Every other error stops the client.
     */
    private static boolean isRaceInConsumer(Throwable cause) {
        return cause instanceof IllegalStateException
            && "Cannot set a new position without a valid current position".equals(cause.getMessage());
    }

    /** Returns JSON: the ports of the instances that have the word, and its count in this instance. Null if not known yet. */
    private static String query(KafkaStreams streams, String word) {
        try {
            var hosts = streams.queryMetadataForKey("counts", word, Serdes.String().serializer());
            if (hosts == null)
                return "null";
            var store = StoreQueryParameters.fromNameAndType("counts", QueryableStoreTypes.<String, Long>keyValueStore());
            return "{\"active\": %d, \"standbys\": %s, \"count\": %d}".formatted(hosts.activeHost().port(),
                hosts.standbyHosts().stream().map(HostInfo::port).toList(), streams.store(store.enableStaleStores()).get(word));
        } catch (InvalidStateStoreException e) {
            return "null";
        }
    }

    /** Slows the program down, so that it is killed during its work. */
    private static void pause() {
        try {
            Thread.sleep(2);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
