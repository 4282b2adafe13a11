package conformance;

import java.io.IOException;
import java.net.Socket;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.DoubleStream;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.Utils;

/** Reads a server's metrics from the node's Prometheus endpoint. */
public final class MetricsView {

    /** Methods with which tests read a metric. Each becomes a call of the static method with the same name here. */
    static final Set<String> REPLACED = Set.of("TestUtils$.totalMetricValue");

    /** The maximum number of attempts to read a replica's missing metric, after which the test fails. */
    private static final int ATTEMPTS = 50;

    private final Node node;

    MetricsView(Node node) {
        this.node = node;
    }

    /** Returns the sum of a metric of listeners. */
    static long totalMetricValue(Object server, String name) throws ReflectiveOperationException {
        MetricsView metrics = ((ServerView) StandIn.viewOf(server)).node.metrics;
        String ownName = "kafka_server_socket_server_metrics_" + name.replace('-', '_');
        return (long) metrics.samples(ownName, Map.of())
            .reduce(Double::sum)
            .orElseThrow(() -> new AssertionError("the node has no metric " + ownName));
    }

    /** Returns a metric of the whole node, or -1 for an unknown state, as during startup. */
    long ofNode(String name) {
        return (long) samples(name, Map.of()).findFirst().orElse(-1);
    }

    /** Returns a metric of a replica. Waits for a missing one, because the node makes a replica's directory first. */
    long ofReplica(String name, TopicPartition partition) {
        var labels = Map.of("topic", partition.topic(), "partition", String.valueOf(partition.partition()));
        for (int attempt = 0; attempt < ATTEMPTS && node.isAlive(); attempt++) {
            var found = samples(name, labels).findFirst();
            if (found.isPresent()) {
                return (long) found.getAsDouble();
            }
            Utils.sleep(100);
        }
        throw new AssertionError("node " + node.id + " has no metric " + name + " for " + partition);
    }

    /** Returns the values with this name and these labels. A stopped node has none. */
    DoubleStream samples(String name, Map<String, String> labels) {
        List<String> wanted = labels.keySet().stream().map(key -> key + "=\"" + labels.get(key) + "\"").toList();
        String detail = name.matches(".*_(quota|exempt)_.*") ? "topic" : "broker";
        return page(labels.containsKey("partition") ? "" : "?detail=" + detail).lines()
            .filter(line -> line.startsWith(name) && " {".indexOf(line.charAt(name.length())) >= 0)
            .filter(line -> wanted.stream().allMatch(line::contains))
            .mapToDouble(line -> Double.parseDouble(line.substring(line.lastIndexOf(' '))));
    }

    private String page(String query) {
        try (var socket = new Socket("127.0.0.1", node.httpPort)) {
            socket.setSoTimeout(30_000);
            socket.getOutputStream().write(Utils.utf8("GET /metrics" + query + " HTTP/1.0\r\nHost: localhost\r\n\r\n"));
            return Utils.utf8(socket.getInputStream().readAllBytes());
        } catch (IOException stopped) {
            return "";
        }
    }
}
