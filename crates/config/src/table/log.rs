//! Partition logs: directories, segments, flushing, retention, compaction, limits of batches.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { LOG: Broker;
    done "compression.gzip.level": Int = "-1", BetweenOr(1, 9, -1), Medium, ClusterWide;
        "Level used when batches are compressed with gzip."
    done "compression.lz4.level": Int = "9", Between(1, 17), Medium, ClusterWide;
        "Level used when batches are compressed with lz4."
    done "compression.type": String = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide;
        "Codec of stored batches; producer keeps the codec of the producer."
    done "compression.zstd.level": Int = "3", Between(-131_072, 22), Medium, ClusterWide;
        "Level used when batches are compressed with zstd."
    done "cordoned.log.dirs": List = "", Any, Medium, PerBroker;
        "Log directories that get no new replicas (KIP-1066)."
    done "log.cleaner.backoff.ms": Long = "15000", AtLeast(0), Medium, ClusterWide;
        "Pause of the log cleaner when it has no work."
    done "log.cleaner.dedupe.buffer.size": Long = "134217728", Any, Medium, ClusterWide;
        "Memory that all log cleaner threads share for their key maps, which grow with the number of keys. A small ottla.memory.bytes lowers the default."
    done "log.cleaner.delete.retention.ms": Long = "86400000", AtLeast(0), Medium, ClusterWide;
        "Time that tombstones stay in a compacted topic."
    done "log.cleaner.enable": Boolean = "true", Any, Medium, ReadOnly;
        "Enables the log cleaner, which compacts topics."
    done "log.cleaner.io.buffer.load.factor": Double = "0.9", Any, Medium, ClusterWide;
        "Maximum load factor of the log cleaner's key map."
    done "log.cleaner.io.buffer.size": Int = "524288", AtLeast(0), Medium, ClusterWide;
        "Memory of the log cleaner's read and write buffers."
    done "log.cleaner.io.max.bytes.per.second": Double = "1.7976931348623157E308", Any, Medium, ClusterWide;
        "Bytes per second the log cleaner may read and write."
    done "log.cleaner.max.compaction.lag.ms": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide;
        "Longest time a record stays uncompacted."
    done "log.cleaner.min.cleanable.ratio": Double = "0.5", Between(0, 1), Medium, ClusterWide;
        "Fraction of uncompacted bytes in a log that triggers a compaction."
    done "log.cleaner.min.compaction.lag.ms": Long = "0", AtLeast(0), Medium, ClusterWide;
        "Shortest time a record stays uncompacted."
    done "log.cleaner.threads": Int = "1", AtLeast(0), Medium, ClusterWide;
        "Number of log cleaner threads."
    done "log.cleanup.policy": List = "delete", ListOf(&["compact", "delete"]), Medium, ClusterWide;
        "Cleanup of old records: delete, compact, both, or none if empty."
    done "log.dir": List = "/tmp/kafka-logs", Any, High, ReadOnly;
        "Log directory to use if log.dirs is not set."
    done "log.dir.failure.timeout.ms": Long = "30000", AtLeast(1), Low, ReadOnly;
        "Time after which the process exits if it cannot report a failed log directory to the controller."
    done "log.dirs": List = null, Any, High, ReadOnly;
        "Log directories, separated by commas."
    done "log.flush.interval.messages": Long = "9223372036854775807", AtLeast(1), High, ClusterWide;
        "Number of appended records after which a partition is synced to disk."
    done "log.flush.interval.ms": Long = null, Any, High, ClusterWide;
        "Longest time that records stay unsynced; by default, log.flush.scheduler.interval.ms."
    done "log.flush.offset.checkpoint.interval.ms": Int = "60000", AtLeast(0), High, ReadOnly;
        "Interval between checkpoints of the recovery points."
    done "log.flush.scheduler.interval.ms": Long = "9223372036854775807", Any, High, ReadOnly;
        "Interval between checks for unsynced records."
    needless "log.flush.start.offset.checkpoint.interval.ms": Int = "60000", AtLeast(0), High, ReadOnly;
        "Interval between checkpoints of the log start offsets. Ottla stores them with its other checkpoints."
    done "log.index.interval.bytes": Int = "4096", AtLeast(0), Medium, ClusterWide;
        "Bytes of log between two index entries."
    done "log.index.size.max.bytes": Int = "10485760", AtLeast(4), Medium, ClusterWide;
        "Index size at which a segment is sealed."
    done "log.initial.task.delay.ms": Long = "30000", AtLeast(0), Low, ReadOnly, internal;
        "Time from startup to the first check for segments that retention deletes."
    done "log.local.retention.bytes": Long = "-2", AtLeast(-2), Medium, ClusterWide;
        "Tiered: bytes kept on the broker's disk, -2 for the same as log.retention.bytes. Only uploaded segments are deleted."
    done "log.local.retention.ms": Long = "-2", AtLeast(-2), Medium, ClusterWide;
        "Tiered: time that records stay on the broker's disk, -2 for the same as log.retention.ms. Only uploaded segments are deleted."
    done "log.message.timestamp.after.max.ms": Long = "3600000", AtLeast(0), Medium, ClusterWide;
        "Maximum milliseconds by which a producer's timestamp may be in the future."
    done "log.message.timestamp.before.max.ms": Long = "9223372036854775807", AtLeast(0), Medium, ClusterWide;
        "Maximum milliseconds by which a producer's timestamp may be in the past."
    done "log.message.timestamp.type": String = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide;
        "Timestamp of records: the producer's time (CreateTime) or the time of the append (LogAppendTime)."
    done "log.preallocate": Boolean = "false", Any, Medium, ClusterWide;
        "Reserves a segment's space when it is created."
    done "log.remote.copy.lag.bytes": Long = "-1", AtLeast(-1), Medium, ClusterWide;
        "Tiered: a sealed segment is uploaded when this many bytes follow it, or when it reaches log.remote.copy.lag.ms, whichever comes first. -1 uses the local retention."
    done "log.remote.copy.lag.ms": Long = "0", AtLeast(-1), Medium, ClusterWide;
        "Tiered: a sealed segment is uploaded at this age, or when it reaches log.remote.copy.lag.bytes, whichever comes first. -1 uses the local retention."
    done "log.retention.bytes": Long = "-1", Any, High, ClusterWide;
        "Bytes a partition keeps, -1 for no limit."
    done "log.retention.check.interval.ms": Long = "300000", AtLeast(1), Medium, ReadOnly;
        "Interval between checks for segments that retention deletes. The first check is 30 seconds after startup."
    done "log.retention.hours": Int = "168", Any, High, ReadOnly;
        "Hours that records are kept; log.retention.minutes and log.retention.ms take precedence."
    done "log.retention.minutes": Int = null, Any, High, ReadOnly;
        "Minutes that records are kept; log.retention.ms takes precedence."
    done "log.retention.ms": Long = null, Any, High, ClusterWide;
        "Milliseconds that records are kept, -1 for no limit."
    done "log.roll.hours": Int = "168", AtLeast(1), High, ReadOnly;
        "Hours after which a segment is sealed; log.roll.ms takes precedence."
    done "log.roll.jitter.hours": Int = "0", AtLeast(0), High, ReadOnly;
        "Maximum random hours by which a segment is sealed earlier; log.roll.jitter.ms takes precedence."
    done "log.roll.jitter.ms": Long = null, Any, High, ClusterWide;
        "Maximum random milliseconds by which a segment is sealed earlier, so that not all are sealed at once."
    done "log.roll.ms": Long = null, Any, High, ClusterWide;
        "Milliseconds after which a segment is sealed."
    done "log.segment.bytes": Int = "1073741824", AtLeast(1_048_576), High, ClusterWide;
        "Size at which a segment is sealed."
    done "log.segment.delete.delay.ms": Long = "60000", AtLeast(0), High, ClusterWide;
        "Delay before the files of a deleted segment are removed."
    done "max.decompressed.message.bytes": Int = "2147483639", Between(1, 2_147_483_639), Medium, ClusterWide;
        "Maximum decompressed size of a record. Compressed batches with a larger one are refused."
    done "message.max.bytes": Int = "1048588", AtLeast(0), High, ClusterWide;
        "Maximum size of a record batch."
    done "num.recovery.threads.per.data.dir": Int = "2", AtLeast(1), High, ClusterWide;
        "Threads per log directory that open and recover logs. If left at the default, the broker uses up to 64 when there are many logs."
}
