package conformance;

import java.io.File;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyPairGenerator;
import java.util.AbstractMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.test.SslManager;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.mina.core.session.IoSession;
import scala.jdk.javaapi.CollectionConverters;

/** Patches of Kafka's test infrastructure. They apply both to Ottla and to the control run against Kafka. */
public final class Hooks {

    /** Methods whose body becomes a call of the method with the same name here. */
    static final Set<String> REPLACED = Set.of(
        "MetadataVersion.latestTesting",
        "QuorumTestHarness$.verifyNoUnexpectedThreads",
        "TestUtils$.verifyNoUnexpectedThreads",
        "DetectThreadLeak.of",
        "KerberosProtocolHandler.inputClosed",
        "TestSslUtils.generateKeyPair");

    /** Methods with the position of an argument that first goes through `filter`. */
    static final Map<String, Integer> FILTERED = Map.of(
        "Formatter.setReleaseVersion", 0,
        "ClusterConfig$Builder.setMetadataVersion", 0,
        "ApiMessageType.highestSupportedVersion", 0,
        "ServerSocketFactory$KafkaServerSocketFactory.openServerSocket", 1);

    /** The number of key pairs of each algorithm. Further certificates use the same keys again, which saves seconds. */
    private static final int KEY_PAIRS = 6;

    private static int keysGiven;

    private Hooks() {
    }

    /** Returns the newest released version. By default, the tests ask for versions that no release serves. */
    static MetadataVersion latestTesting() {
        return MetadataVersion.LATEST_PRODUCTION;
    }

    public static MetadataVersion filter(MetadataVersion version) {
        return version == null || version.isProduction() ? version : MetadataVersion.LATEST_PRODUCTION;
    }

    public static boolean filter(boolean withUnreleasedApiVersions) {
        return false;
    }

    /** Replaces port 0. A client could take a port of the kernel's choice before the node binds it. */
    public static InetSocketAddress filter(InetSocketAddress address) {
        return address.getPort() == 0 ? new InetSocketAddress(address.getAddress(), Ports.next()) : address;
    }

    /** Accepts all threads. Otherwise the clients of one failed test would fail the next tests. */
    static void verifyNoUnexpectedThreads() {
    }

    /** Returns a detector of leaked threads that finds none, for the same reason. */
    static Object of() {
        return new Object() {
            List<Thread> newThreads() {
                return List.of();
            }
        };
    }

    /** Closes a connection of the tests' Kerberos server. That server would spin on each one that a client has closed. */
    static void inputClosed(IoSession connection) {
        connection.closeNow();
    }

    /** Returns keys from a directory that all workers share. */
    static synchronized Object generateKeyPair(String algorithm) throws Exception {
        Path directory = Files.createDirectories(Path.of(System.getProperty("conformance.keys")));
        Path file = directory.resolve(algorithm + keysGiven++ % KEY_PAIRS);
        if (!Files.exists(file)) {
            var generator = KeyPairGenerator.getInstance(algorithm);
            generator.initialize(algorithm.equals("EC") ? 256 : 2048);
            Path unfinished = Files.createTempFile(directory, algorithm, null);
            try (var output = new ObjectOutputStream(Files.newOutputStream(unfinished))) {
                output.writeObject(generator.generateKeyPair());
            }
            Files.move(unfinished, file, StandardCopyOption.ATOMIC_MOVE);
        }
        try (var input = new ObjectInputStream(Files.newInputStream(file))) {
            return input.readObject();
        }
    }

    /** Makes the key stores when they are first used. Kafka makes them for each cluster, also without TLS. */
    public static Map<String, Object> createSslConfig(SslManager manager) {
        return new AbstractMap<>() {
            private Map<String, Object> config;

            @Override
            public synchronized Set<Entry<String, Object>> entrySet() {
                if (config == null) {
                    config = manager.createSslConfig();
                }
                return config.entrySet();
            }
        };
    }

    /** Waits a moment in a busy loop. On a small machine, that loop slows a producer until it is below its quota. */
    public static boolean isDone(Future<?> future) {
        Utils.sleep(1);
        return future.isDone();
    }

    /** Empties the JVM's registry of metrics. The tests of 4.3.1 call this in a class that has lost the method. */
    public static void clearYammerMetrics() {
        var registry = KafkaYammerMetrics.defaultRegistry();
        registry.allMetrics().keySet().forEach(registry::removeMetric);
    }

    /** Returns a log in the form that the tests of 4.3.1 expect. */
    public static scala.Option<UnifiedLog> getLog(LogManager logs, TopicPartition partition, boolean isFuture) {
        return scala.Option.apply(logs.getLog(partition, isFuture).orElse(null));
    }

    public static scala.collection.Seq<File> liveLogDirs(LogManager logs) {
        return CollectionConverters.asScala(List.copyOf(logs.liveLogDirs()));
    }
}
