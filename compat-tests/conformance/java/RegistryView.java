package conformance;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.function.DoubleBinaryOperator;

import com.yammer.metrics.core.Gauge;
import com.yammer.metrics.core.Histogram;
import com.yammer.metrics.core.Meter;
import com.yammer.metrics.core.Metric;
import com.yammer.metrics.core.MetricName;
import com.yammer.metrics.core.MetricPredicate;
import com.yammer.metrics.core.MetricsRegistry;

/** Emulates the metrics registry that all servers in a JVM share. */
public final class RegistryView {

    /** The classes that read only the metrics below. Other tests could pass just because a metric is missing. */
    private static final Set<String> READERS = Set.of(
        "EndToEndAuthorizationTest", "ProduceRequestTest", "QuotaTestClients", "ShareConsumerTest", "UncleanLeaderElectionTest");

    private static final List<Bean> BEANS = List.of(
        new Bean(Gauge.class, "kafka.network:type=SocketServer,name=ExpiredConnectionsKilledCount",
            "kafka_network_socketserver_expiredconnectionskilledcount", Map.of()),
        new Bean(Histogram.class, "kafka.network:type=RequestMetrics,name=ThrottleTimeMs,request=Produce",
            "kafka_network_requestmetrics_throttletimems", Map.of("request", "Produce")),
        new Bean(Histogram.class, "kafka.network:type=RequestMetrics,name=ThrottleTimeMs,request=FetchConsumer",
            "kafka_network_requestmetrics_throttletimems", Map.of("request", "Fetch")),
        new Bean(Meter.class, "kafka.server:type=ShareGroupMetrics,name=RecordAcknowledgementsPerSec,ackType=Renew",
            "kafka_server_sharegroupmetrics_recordacknowledgements_total", Map.of("ackType", "Renew")),
        new Bean(Meter.class, "kafka.server:type=BrokerTopicMetrics,name=InvalidMessageCrcRecordsPerSec",
            "kafka_server_brokertopicmetrics_invalidmessagecrcrecords_total", Map.of()),
        new Bean(Meter.class, "kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec",
            "kafka_controller_controllerstats_uncleanleaderelections_total", Map.of()));

    private RegistryView() {
    }

    /** Replaces the calls of the registry's method with this name. */
    public static Map<MetricName, Metric> allMetrics(MetricsRegistry registry) throws ReflectiveOperationException {
        boolean hasReader = StackWalker.getInstance()
            .walk(frames -> frames.anyMatch(frame -> READERS.contains(frame.getClassName().replaceAll(".*\\.", ""))));
        if (!hasReader) {
            throw StandIn.internals("MetricsRegistry.allMetrics");
        }
        Map<MetricName, Metric> metrics = new HashMap<>();
        for (Bean bean : BEANS) {
            String[] parts = bean.name().split("[:,]\\w+=");
            metrics.put(new MetricName(parts[0], parts[1], parts[2], null, bean.name()), StandIn.of(bean.type(), bean));
        }
        return metrics;
    }

    public static SortedMap<String, ?> groupedMetrics(MetricsRegistry registry, MetricPredicate filter) {
        throw StandIn.internals("MetricsRegistry.groupedMetrics");
    }

    /** One of Kafka's metrics, with the samples of all nodes that correspond to it. */
    record Bean(Class<? extends Metric> type, String name, String ownName, Map<String, String> labels) {

        double value() {
            return combine(Double::sum);
        }

        long count() {
            return (long) value();
        }

        double max() {
            return combine(Math::max);
        }

        private double combine(DoubleBinaryOperator operation) {
            return Node.STARTED.stream()
                .flatMapToDouble(node -> node.metrics.samples(ownName, labels))
                .reduce(operation)
                .orElseThrow(() -> new AssertionError("no node has the metric " + ownName));
        }
    }
}
