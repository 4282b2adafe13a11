package conformance;

import java.io.File;
import java.util.List;
import java.util.Optional;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.server.HostedPartition;
import org.apache.kafka.storage.internals.log.LogConfig;

/** Emulates a broker's replica manager and log manager. A replica exists if its directory exists. */
record LogsView(BrokerView broker) {

    Object logManager() {
        return this;
    }

    Object metadataCache() throws ReflectiveOperationException {
        return broker.metadataCache();
    }

    int localBrokerId() {
        return broker.node.id;
    }

    LogConfig currentDefaultConfig() {
        return new LogConfig(broker.config().extractLogConfigMap());
    }

    List<File> liveLogDirs() {
        return broker.node.config.logDirs().stream().map(directory -> new File(directory).getAbsoluteFile()).toList();
    }

    ReplicaView getLog(TopicPartition partition) {
        var replica = new ReplicaView(broker, partition);
        return replica.dir() == null ? null : replica;
    }

    ReplicaView getLog(TopicPartition partition, boolean isFuture) {
        if (isFuture) {
            throw StandIn.internals("LogManager.getLog of a future replica");
        }
        return getLog(partition);
    }

    ReplicaView localLog(TopicPartition partition) {
        return getLog(partition);
    }

    ReplicaView localLogOrException(TopicPartition partition) {
        return Optional.ofNullable(getLog(partition)).orElseThrow(Errors.NOT_LEADER_OR_FOLLOWER::exception);
    }

    ReplicaView getPartitionOrException(TopicPartition partition) {
        return localLogOrException(partition);
    }

    ReplicaView onlinePartition(TopicPartition partition) {
        return broker.isShutdown() ? null : getLog(partition);
    }

    Object getPartition(TopicPartition partition) throws ReflectiveOperationException {
        ReplicaView replica = onlinePartition(partition);
        if (replica == null) {
            return new HostedPartition.None<>();
        }
        return new HostedPartition.Online<>(StandIn.of(kafka.cluster.Partition.class, replica));
    }
}
