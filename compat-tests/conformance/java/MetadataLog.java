package conformance;

import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.storage.internals.log.LogFileUtils;

/** Replays a node's own copy of the metadata log with Kafka's classes. */
final class MetadataLog {

    private final Node node;
    private final Map<File, Long> replayedBytes = new HashMap<>();
    private MetadataImage image = MetadataImage.EMPTY;

    MetadataLog(Node node) {
        this.node = node;
    }

    /** Returns the metadata as far as the node has applied it. */
    synchronized MetadataImage image() {
        for (File segment : segments()) {
            if (offsetOf(segment) > image.offset() + 1 && !loadSnapshot(offsetOf(segment))) {
                break;
            }
            if (segment.length() > replayedBytes.getOrDefault(segment, 0L) && !replay(segment)) {
                break;
            }
        }
        return image;
    }

    File directory() {
        return new File(node.config.metadataLogDir(), "__cluster_metadata-0");
    }

    private List<File> segments() {
        File[] files = directory().listFiles(LogFileUtils::isLogFile);
        return files == null ? List.of() : Stream.of(files).sorted().toList();
    }

    /** Returns the first offset of a segment, or the offset after a snapshot. */
    private static long offsetOf(File file) {
        return Long.parseLong(file.getName().substring(0, 20));
    }

    /** Replaces the image, because the node has no records before `start`. True if a snapshot has them. */
    private boolean loadSnapshot(long start) {
        File[] found = directory().listFiles(file -> file.getName().endsWith(".checkpoint") && offsetOf(file) >= start);
        if (found == null || found.length == 0) {
            return false;
        }
        File snapshot = Stream.of(found).sorted().toList().get(0);
        try (var input = new FileInputStream(snapshot)) {
            var batches = MemoryRecords.readableRecords(ByteBuffer.wrap(input.readAllBytes())).batches();
            image = apply(MetadataImage.EMPTY, batches, offsetOf(snapshot) - 1);
            return true;
        } catch (IOException replacedByNode) {
            return false;
        }
    }

    /** Replays the new batches of a segment. True if the next segment may follow. */
    private boolean replay(File segment) {
        long applied = node.runsBroker()
            ? node.metrics.ofNode("kafka_server_brokermetadatametrics_last_applied_record_offset")
            : Long.MAX_VALUE;
        try (var input = new FileInputStream(segment)) {
            input.skipNBytes(replayedBytes.getOrDefault(segment, 0L));
            for (RecordBatch batch : MemoryRecords.readableRecords(ByteBuffer.wrap(input.readAllBytes())).batches()) {
                if (batch.lastOffset() > applied) {
                    return false;
                }
                if (batch.lastOffset() > image.offset()) {
                    image = apply(image, List.of(batch), batch.lastOffset());
                }
                replayedBytes.merge(segment, (long) batch.sizeInBytes(), Long::sum);
            }
            return true;
        } catch (IOException removedByTest) {
            return false;
        }
    }

    private static MetadataImage apply(MetadataImage base, Iterable<? extends RecordBatch> batches, long lastOffset) {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(base).build();
        MetadataProvenance end = base.provenance();
        for (RecordBatch batch : batches) {
            end = new MetadataProvenance(lastOffset, batch.partitionLeaderEpoch(), batch.maxTimestamp(), true);
            if (batch.isControlBatch()) {
                continue;
            }
            for (var record : batch) {
                var bytes = new ByteBufferAccessor(record.value());
                ApiMessage fact = MetadataRecordSerde.INSTANCE.read(bytes, record.valueSize()).message();
                if (!fact.getClass().getName().endsWith("TransactionRecord")) {
                    delta.replay(fact);
                }
            }
        }
        return delta.apply(end);
    }
}
