package conformance;

import java.io.File;
import java.io.IOException;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.record.internal.FileRecords;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.metadata.Replicas;
import org.apache.kafka.storage.internals.checkpoint.PartitionMetadataFile;
import org.apache.kafka.storage.internals.log.FetchDataInfo;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogFileUtils;
import org.apache.kafka.storage.internals.log.LogSegment;

/** Emulates a partition on one broker, and its log. */
record ReplicaView(BrokerView broker, TopicPartition topicPartition) {

    /**
     * Returns the replica's directory, or null. A move to another log dir ends with two renames, between which no directory
     * has the partition's name. Kafka's tests cannot see that moment, so this waits up to 5 s for the second rename.
     */
    File dir() {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(5);
        while (true) {
            // This must be read first, because the move may end during the search.
            boolean isMoving = hasFutureDir();
            File dir = currentDir();
            if (dir != null || !isMoving || System.nanoTime() > deadline) {
                return dir;
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1));
        }
    }

    private File currentDir() {
        return new LogsView(broker).liveLogDirs().stream()
            .map(logDir -> new File(logDir, topicPartition.toString()))
            .filter(File::exists)
            .findFirst()
            .orElse(null);
    }

    private boolean hasFutureDir() {
        return new LogsView(broker).liveLogDirs().stream()
            .map(File::list)
            .filter(Objects::nonNull)
            .flatMap(Arrays::stream)
            .anyMatch(name -> name.startsWith(topicPartition + ".") && name.endsWith("-future"));
    }

    String parentDir() {
        return dir().getParent();
    }

    Object partitionMetadataFile() {
        return new PartitionMetadataFile(PartitionMetadataFile.newFile(dir()), null);
    }

    Integer leaderReplicaIdOpt() {
        return state().map(state -> state.leader).filter(leader -> leader >= 0).orElse(null);
    }

    boolean isLeader() {
        return Objects.equals(leaderReplicaIdOpt(), broker.node.id);
    }

    int getLeaderEpoch() {
        return state().orElseThrow().leaderEpoch;
    }

    Object inSyncReplicaIds() {
        return Replicas.toList(state().orElseThrow().isr);
    }

    Integer leaderIdIfLocal() {
        return isLeader() ? leaderReplicaIdOpt() : null;
    }

    Object leaderLogIfLocal() {
        return isLeader() && !awaitsBucket() ? this : null;
    }

    /** With tiered storage, an elected replica may compare its log with the bucket before it leads. */
    private boolean awaitsBucket() {
        var labels = Map.of("topic", topicPartition.topic(), "partition", String.valueOf(topicPartition.partition()));
        return broker.config().remoteLogManagerConfig().isRemoteStorageSystemEnabled()
            && broker.node.metrics.samples("kafka_cluster_partition_insyncreplicascount", labels).sum() == 0;
    }

    Object log() {
        return this;
    }

    Object localLogOrException() {
        return this;
    }

    long logStartOffset() {
        return metric("kafka_log_log_logstartoffset");
    }

    long localLogStartOffset() throws ReflectiveOperationException {
        return Math.max(logStartOffset(), logSegments().get(0).baseOffset());
    }

    long logEndOffset() {
        return metric("kafka_log_log_logendoffset");
    }

    /** Asks with a Fetch, because followers have no such metric. */
    long highWatermark() throws IOException {
        var partition = new FetchRequestData.FetchPartition()
            .setPartition(topicPartition.partition())
            .setFetchOffset(logStartOffset());
        var topic = new FetchRequestData.FetchTopic()
            .setTopicId(broker.image().topics().getTopic(topicPartition.topic()).id())
            .setPartitions(List.of(partition));
        try (var socket = new Socket("localhost", broker.node.firstPort.join())) {
            var response = (FetchResponseData) Relay.ask(socket, new FetchRequestData().setTopics(List.of(topic)));
            return response.responses().get(0).partitions().get(0).highWatermark();
        }
    }

    long size() {
        return metric("kafka_log_log_size");
    }

    int numberOfSegments() {
        return (int) metric("kafka_log_log_numlogsegments");
    }

    List<LogSegment> logSegments() throws ReflectiveOperationException {
        List<LogSegment> segments = new ArrayList<>();
        for (File file : new TreeSet<>(List.of(dir().listFiles(LogFileUtils::isLogFile)))) {
            segments.add(StandIn.of(LogSegment.class, new Segment(file)));
        }
        return segments;
    }

    LogConfig config() {
        Properties stored = broker.storedConfig(ConfigResource.Type.TOPIC, topicPartition.topic());
        return LogConfig.fromProps(broker.config().extractLogConfigMap(), stored);
    }

    private Optional<PartitionRegistration> state() {
        return Optional.ofNullable(broker.image().topics().getTopic(topicPartition.topic()))
            .map(topic -> topic.partitions().get(topicPartition.partition()));
    }

    private long metric(String name) {
        return broker.node.metrics.ofReplica(name, topicPartition);
    }

    /** A segment's file, which has Kafka's format. */
    record Segment(File file) {

        long baseOffset() {
            return LogFileUtils.offsetFromFile(file);
        }

        int size() {
            return (int) file.length();
        }

        FileRecords log() throws IOException {
            return FileRecords.open(file, false);
        }

        /** Returns the batches from an offset on, or null if there are none. */
        FetchDataInfo read(long offset, int maxBytes) throws IOException {
            FileRecords records = log();
            var first = records.searchForOffsetFromPosition(offset, 0);
            return first == null ? null : new FetchDataInfo(null, records.slice(first.position, maxBytes));
        }
    }
}
