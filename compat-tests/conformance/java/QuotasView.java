package conformance;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalDouble;

import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.metrics.Measurable;
import org.apache.kafka.common.metrics.MetricConfig;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.metrics.internals.MetricsUtils;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.internals.Sanitizer;
import org.apache.kafka.image.ClientQuotaImage;

/** Emulates a broker's client quota managers and their metrics. */
record QuotasView(Node node) {

    Object produce() {
        return new Manager(node, "producer_byte_rate");
    }

    Object fetch() {
        return new Manager(node, "consumer_byte_rate");
    }

    Object request() {
        return new Manager(node, "request_percentage");
    }

    Object controllerMutation() {
        return new Manager(node, "controller_mutation_rate");
    }

    MetricName metricName(String name, String group) {
        return new MetricName(name, group, "", Map.of());
    }

    /** The last argument is a description, or the tags. */
    MetricName metricName(String name, String group, Object last) {
        return last instanceof String ? metricName(name, group) : metricName(name, group, "", last);
    }

    @SuppressWarnings("unchecked")
    MetricName metricName(String name, String group, String description, Object tags) {
        var map = tags instanceof String[] pairs ? MetricsUtils.getTags(pairs) : (Map<String, String>) tags;
        return new MetricName(name, group, description, map);
    }

    KafkaMetric metric(MetricName name) {
        return get(name);
    }

    /** Returns the map of all metrics. Tests may only call its `get`. */
    Object metrics() {
        return this;
    }

    /** Returns a metric of a client's quota, or null if the node has not measured the client. */
    KafkaMetric get(MetricName name) {
        if (name.name().equals("exempt-request-time")) {
            return read(name, "kafka_server_request_exempt_request_time", Map.of());
        }
        if (!name.name().matches("throttle-time|byte-rate|request-time")) {
            throw StandIn.internals("Metrics." + name.name());
        }
        var labels = new HashMap<>(Map.of("resource", name.group()));
        labels.put("user", Sanitizer.desanitize(name.tags().get("user")));
        labels.put("clientId", name.tags().get("client-id"));
        labels.values().removeIf(String::isEmpty);
        return read(name, "kafka_server_quota_" + name.name().replace('-', '_'), labels);
    }

    /** Returns a metric that keeps its present value. A new read for each record would slow a producer below its quota. */
    private KafkaMetric read(MetricName name, String ownName, Map<String, String> labels) {
        OptionalDouble found = node.metrics.samples(ownName, labels).findFirst();
        Measurable value = (config, now) -> found.getAsDouble();
        return found.isEmpty() ? null : new KafkaMetric(this, name, value, new MetricConfig(), Time.SYSTEM);
    }

    /** The quotas with one key. Tests ask for them to wait until a change has reached the broker. */
    record Manager(Node node, String key) {

        Quota quota(Object user, String clientId) {
            String name = user instanceof KafkaPrincipal principal ? principal.getName() : (String) user;
            var stored = node.metadata.image().clientQuotas().entities();
            for (Map<String, String> ofUser : choices(ClientQuotaEntity.USER, name)) {
                for (Map<String, String> ofClient : choices(ClientQuotaEntity.CLIENT_ID, clientId)) {
                    var entity = new HashMap<>(ofUser);
                    entity.putAll(ofClient);
                    var quotas = stored.getOrDefault(new ClientQuotaEntity(entity), ClientQuotaImage.EMPTY).quotas();
                    if (quotas.containsKey(key)) {
                        return Quota.upperBound(quotas.get(key));
                    }
                }
            }
            return Quota.upperBound(Long.MAX_VALUE);
        }

        /** Returns the parts of an entity in their order of precedence: the name, the default, and none. */
        private static List<Map<String, String>> choices(String type, String name) {
            return List.of(Map.of(type, name), Collections.singletonMap(type, null), Map.of());
        }
    }
}
