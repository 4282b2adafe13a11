package conformance;

import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.TimeUnit;

import kafka.server.KafkaConfig;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.metadata.properties.PropertiesUtils;
import org.apache.kafka.server.ServerSocketFactory;

/** One process of Ottla, with the configuration and the formatted directories that a test has made for Kafka's server. */
final class Node {

    /** The nodes that have run during the present test. */
    static final Set<Node> STARTED = new CopyOnWriteArraySet<>();

    /** The timeout for startup and shutdown, after which the process is killed and the test fails. */
    private static final Duration PATIENCE = Duration.ofSeconds(90);

    /** The longest wait for a controller that listens. It may need other voters, which the test starts later. */
    private static final Duration QUORUM_WAIT = Duration.ofSeconds(3);

    final int id;
    final KafkaConfig config;
    /** The test's settings. `config` later gets the dynamic values, too. */
    final Map<String, Object> given;
    final MetaPropertiesEnsemble directories;
    final CompletableFuture<Map<Integer, InetSocketAddress>> voters;
    final Path home = Files.createTempDirectory("node");
    final int httpPort = Ports.next();
    final Map<String, Integer> ports = new ConcurrentHashMap<>();
    final CompletableFuture<Integer> firstPort = new CompletableFuture<>();
    final List<Relay> relays = new CopyOnWriteArrayList<>();
    final MetricsView metrics = new MetricsView(this);
    final MetadataLog metadata = new MetadataLog(this);

    private final ServerSocketFactory sockets;
    private final Path log = Files.createFile(home.resolve("log"));
    private volatile Process process;
    private volatile boolean withBroker;
    private volatile boolean mustRun;

    Node(KafkaConfig config, MetaPropertiesEnsemble directories,
            CompletableFuture<Map<Integer, InetSocketAddress>> voters, ServerSocketFactory sockets) throws IOException {
        this.id = config.nodeId();
        this.config = config;
        this.given = config.originals();
        this.directories = directories;
        this.voters = voters;
        this.sockets = sockets;
    }

    boolean hasRole(String role) {
        return config.getList("process.roles").contains(role);
    }

    boolean isAlive() {
        return process != null && process.isAlive();
    }

    boolean runsBroker() {
        return withBroker && isAlive();
    }

    /** Returns the port of a listener. The test may have bound it in advance, so this frees it for the process. */
    int takePort(String listener, int wanted) throws IOException {
        var address = new InetSocketAddress("localhost", ports.getOrDefault(listener, wanted));
        try (var reserved = sockets.openServerSocket(listener, address, 1, -1)) {
            ports.put(listener, reserved.socket().getLocalPort());
        }
        firstPort.complete(ports.get(listener));
        return ports.get(listener);
    }

    /** Starts the process, unless it runs with these roles. Returns when it serves requests. */
    synchronized void start(boolean withBroker) throws Exception {
        if (withBroker ? runsBroker() : isAlive()) {
            return;
        }
        stop();
        if (process == null) {
            storeDirectoryIds();
        }
        STARTED.add(this);
        int logStart = log().length();
        this.withBroker = withBroker;
        // A new process holds all sockets of this JVM for a moment. So no other node may free a port meanwhile.
        synchronized (Ports.class) {
            process = command().start();
        }
        try {
            awaitStart(logStart);
        } catch (Exception failure) {
            kill();
            throw failure;
        }
        mustRun = true;
    }

    /** Stops the process with SIGTERM. */
    void stop() throws IOException {
        if (isAlive()) {
            mustRun = false;
            process.destroy();
            process.onExit().completeOnTimeout(process, PATIENCE.toSeconds(), TimeUnit.SECONDS).join();
            if (isAlive() || process.exitValue() != 0) {
                Reporter.fault("node " + id + " did not stop cleanly");
            }
        }
        kill();
    }

    void kill() throws IOException {
        reportDeath();
        mustRun = false;
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
        for (Relay relay : relays) {
            relay.close();
        }
        relays.clear();
    }

    /** Fails the test if the process has ended by itself. */
    void reportDeath() {
        if (mustRun && !isAlive()) {
            Reporter.fault("node " + id + " has ended with code " + process.exitValue() + ": " + endOfLog());
        }
    }

    String log() {
        // A stream also works in a thread that a test has interrupted.
        try (var input = new FileInputStream(log.toFile())) {
            return Utils.utf8(input.readAllBytes());
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }

    private String endOfLog() {
        String text = log();
        return text.substring(Math.max(0, text.length() - 500));
    }

    /** Writes the ids that the test has handed to the server. The test's formatter has drawn other ones. */
    private void storeDirectoryIds() throws IOException {
        for (var directory : directories.logDirProps().entrySet()) {
            var file = new File(directory.getKey(), "meta.properties");
            if (file.exists()) {
                PropertiesUtils.writePropertiesFile(directory.getValue().toProperties(), file.getPath(), false);
            }
        }
    }

    private ProcessBuilder command() throws Exception {
        Path file = home.resolve("server.properties");
        try (var output = Files.newOutputStream(file)) {
            Settings.of(this, withBroker).store(output, null);
        }
        var command = new ProcessBuilder(Agent.BINARY, file.toString());
        for (String key : List.of("java.security.auth.login.config", "java.security.krb5.conf")) {
            String path = System.getProperty(key);
            if (path != null && new File(path).exists()) {
                command.environment().merge("KAFKA_OPTS", " -D" + key + "=" + path, String::concat);
            }
        }
        // This test expects the level that the tests of Kafka's tools have in their configuration of Log4j.
        if (Reporter.testClass().endsWith(".ConfigCommandIntegrationTest")) {
            command.environment().put("KAFKA_LOG4J_LOGGERS", "org.apache.kafka=ERROR");
        }
        return command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()));
    }

    private void awaitStart(int logStart) throws InterruptedException {
        long began = System.nanoTime();
        while (log().indexOf("Kafka Server started", logStart) < 0) {
            long waited = System.nanoTime() - began;
            if (process.waitFor(40, TimeUnit.MILLISECONDS) || waited > PATIENCE.toNanos()) {
                throw new RuntimeException("node " + id + " did not start: " + endOfLog());
            }
            if (!withBroker && waited > QUORUM_WAIT.toNanos() && listens()) {
                return;
            }
        }
    }

    private boolean listens() {
        try {
            new Socket("localhost", firstPort.join()).close();
            return true;
        } catch (IOException refused) {
            return false;
        }
    }
}
