package conformance;

import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;

import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.metadata.BrokerState;

/** Emulates `BrokerServer`, its request handler and its coordinators. */
final class BrokerView extends ServerView {

    BrokerView(Node node, Object sharedServer) {
        super(node, sharedServer);
    }

    void startup() throws Exception {
        node.start(true);
    }

    /**
     * Stops the broker. Tests can stop the broker of a combined node alone, in which case the process restarts as a
     * controller only.
     */
    void shutdown() throws Exception {
        if (isClosing()) {
            node.kill();
        } else if (node.runsBroker()) {
            node.stop();
            if (node.hasRole("controller")) {
                node.start(false);
            }
        }
    }

    boolean isShutdown() {
        return !node.runsBroker();
    }

    BrokerState brokerState() {
        if (isShutdown()) {
            // A stopped server of Kafka keeps its last state.
            return node.firstPort.isDone() ? BrokerState.SHUTTING_DOWN : BrokerState.NOT_RUNNING;
        }
        return BrokerState.fromValue((byte) node.metrics.ofNode("kafka_server_kafkaserver_brokerstate"));
    }

    Object lifecycleManager() {
        return this;
    }

    /** Returns a completed future, because `startup` has already waited beyond this point. */
    Object initialCatchUpFuture() {
        return CompletableFuture.completedFuture(null);
    }

    Object initialUnfenceFuture() {
        return initialCatchUpFuture();
    }

    long brokerEpoch() {
        return image().cluster().broker(node.id).epoch();
    }

    Object dataPlaneRequestProcessor() {
        return this;
    }

    Object quotas() {
        return quotaManagers();
    }

    int brokerId() {
        return node.id;
    }

    boolean isConsumerGroupProtocolEnabled() {
        return node.config.getList("group.coordinator.rebalance.protocols").contains("consumer")
            && image().features().finalizedVersions().getOrDefault("group.version", (short) 0) > 0;
    }

    Object groupCoordinator() {
        return this;
    }

    /** Returns the configs with which tests create `__consumer_offsets`. */
    Object groupMetadataTopicConfigs() {
        String segmentBytes = node.config.getInt("offsets.topic.segment.bytes").toString();
        return Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", segmentBytes);
    }

    Object groupConfigManager() {
        return this;
    }

    GroupConfig groupConfig(String group) {
        Properties stored = storedConfig(ConfigResource.Type.GROUP, group);
        return stored.isEmpty() ? null : new GroupConfig(stored);
    }

    Object transactionCoordinator() {
        return this;
    }

    Object transactionStateTopicConfigs() {
        String minInSync = node.config.getInt("transaction.state.log.min.isr").toString();
        return Map.of("cleanup.policy", "compact", "min.insync.replicas", minInSync);
    }

    Object replicaManager() {
        return new LogsView(this);
    }

    Object logManager() {
        return new LogsView(this);
    }
}
