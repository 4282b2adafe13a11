package conformance;

import java.io.IOException;
import java.util.Comparator;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.server.common.OffsetAndEpoch;
import org.apache.kafka.snapshot.FileRawSnapshotReader;
import org.apache.kafka.snapshot.SnapshotPath;
import org.apache.kafka.snapshot.Snapshots;

/** Emulates a node's Raft manager, with its client and its log. */
record QuorumView(Node node) {

    Object client() {
        return this;
    }

    Object raftLog() {
        return this;
    }

    LeaderAndEpoch leaderAndEpoch() {
        int leader = (int) node.metrics.ofNode("kafka_server_raftmetrics_current_leader");
        int epoch = (int) node.metrics.ofNode("kafka_server_raftmetrics_current_epoch");
        return new LeaderAndEpoch(leader < 0 ? OptionalInt.empty() : OptionalInt.of(leader), epoch);
    }

    LogOffsetMetadata endOffset() {
        return new LogOffsetMetadata(node.metadata.image().offset() + 1);
    }

    /** Takes the node out of the quorum by stopping it, because the process cannot continue without Raft. */
    Object shutdown() throws IOException {
        node.stop();
        return CompletableFuture.completedFuture(null);
    }

    OffsetAndEpoch latestSnapshotId() {
        return Stream.of(node.metadata.directory().listFiles(file -> file.getName().endsWith(".checkpoint")))
            .flatMap(file -> Snapshots.parse(file.toPath()).stream())
            .map(SnapshotPath::snapshotId)
            // The formatter has written the snapshot at offset 0.
            .filter(id -> id.offset() > 0)
            .max(Comparator.naturalOrder())
            .orElse(null);
    }

    Object latestSnapshot() {
        OffsetAndEpoch id = latestSnapshotId();
        return id == null ? null : FileRawSnapshotReader.open(node.metadata.directory().toPath(), id);
    }
}
