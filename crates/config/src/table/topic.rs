//! Topic-level settings.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::{STRATEGIES, keys};

keys! { TOPIC: Topic;
    done "cleanup.policy" ("log.cleanup.policy"): List = "delete", ListOf(&["compact", "delete"]), Medium, Dynamic;
        "Cleanup of old records: delete, compact, both, or none if empty."
    done "compression.gzip.level" ("compression.gzip.level"): Int = "-1", BetweenOr(1, 9, -1), Medium, Dynamic;
        "Level used when batches are compressed with gzip."
    done "compression.lz4.level" ("compression.lz4.level"): Int = "9", Between(1, 17), Medium, Dynamic;
        "Level used when batches are compressed with lz4."
    done "compression.type" ("compression.type"): String = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Medium, Dynamic;
        "Codec of stored batches; producer keeps the codec of the producer."
    done "compression.zstd.level" ("compression.zstd.level"): Int = "3", Between(-131_072, 22), Medium, Dynamic;
        "Level used when batches are compressed with zstd."
    done "confluent.key.schema.validation": Boolean = "false", Any, Medium, Dynamic, internal;
        "Checks that each record key refers to a schema that is registered under its subject."
    done "confluent.key.subject.name.strategy": String = "io.confluent.kafka.serializers.subject.TopicNameStrategy", OneOf(STRATEGIES), Medium, Dynamic, internal;
        "Determines the subject under which the schema of a record key must be registered."
    done "confluent.schema.validation.context.name": String = "default", NonEmpty, Low, Dynamic, internal;
        "Schema registry context in which the schemas of keys and values must be registered."
    done "confluent.value.schema.validation": Boolean = "false", Any, Medium, Dynamic, internal;
        "Checks that each record value refers to a schema that is registered under its subject."
    done "confluent.value.subject.name.strategy": String = "io.confluent.kafka.serializers.subject.TopicNameStrategy", OneOf(STRATEGIES), Medium, Dynamic, internal;
        "Determines the subject under which the schema of a record value must be registered."
    done "delete.retention.ms" ("log.cleaner.delete.retention.ms"): Long = "86400000", AtLeast(0), Medium, Dynamic;
        "Time that delete markers stay in a compacted topic."
    done "errors.deadletterqueue.group.enable": Boolean = "false", Any, Medium, Dynamic;
        "Lets the topic serve as a dead letter queue of share groups."
    done "file.delete.delay.ms" ("log.segment.delete.delay.ms"): Long = "60000", AtLeast(0), Medium, Dynamic;
        "Delay before the files of a deleted segment are removed."
    done "flush.messages" ("log.flush.interval.messages"): Long = "9223372036854775807", AtLeast(1), Medium, Dynamic;
        "Appended records after which a partition is synced to disk."
    done "flush.ms" ("log.flush.interval.ms"): Long = "9223372036854775807", AtLeast(0), Medium, Dynamic;
        "Longest time that records stay unsynced."
    done "follower.replication.throttled.replicas": List = "", ThrottledReplicas, Medium, Dynamic;
        "Replicas whose incoming replication is throttled, partition:broker or *."
    done "index.interval.bytes" ("log.index.interval.bytes"): Int = "4096", AtLeast(0), Medium, Dynamic;
        "Bytes of log between two index entries."
    done "internal.segment.bytes": Int = null, Any, Medium, Dynamic, internal;
        "Overrides segment.bytes without its lower limit, for tests."
    done "leader.replication.throttled.replicas": List = "", ThrottledReplicas, Medium, Dynamic;
        "Replicas whose outgoing replication is throttled, partition:broker or *."
    done "local.retention.bytes" ("log.local.retention.bytes"): Long = "-2", AtLeast(-2), Medium, Dynamic;
        "Tiered: bytes kept on the broker's disk, -2 for the same as retention.bytes. Only uploaded segments \
         are deleted."
    done "local.retention.ms" ("log.local.retention.ms"): Long = "-2", AtLeast(-2), Medium, Dynamic;
        "Tiered: time that records stay on the broker's disk, -2 for the same as retention.ms. Only uploaded \
         segments are deleted."
    done "max.compaction.lag.ms" ("log.cleaner.max.compaction.lag.ms"): Long = "9223372036854775807", AtLeast(1), Medium, Dynamic;
        "Longest time a record stays uncompacted."
    done "max.decompressed.message.bytes" ("max.decompressed.message.bytes"): Int = "2147483639", Between(1, 2_147_483_639), Medium, Dynamic;
        "Maximum decompressed size of a record. Compressed batches with a larger one are refused."
    done "max.message.bytes" ("message.max.bytes"): Int = "1048588", AtLeast(0), Medium, Dynamic;
        "Maximum size of a record batch."
    done "message.timestamp.after.max.ms" ("log.message.timestamp.after.max.ms"): Long = "3600000", AtLeast(0), Medium, Dynamic;
        "Maximum milliseconds by which a producer's timestamp may be in the future."
    done "message.timestamp.before.max.ms" ("log.message.timestamp.before.max.ms"): Long = "9223372036854775807", AtLeast(0), Medium, Dynamic;
        "Maximum milliseconds by which a producer's timestamp may be in the past."
    done "message.timestamp.type" ("log.message.timestamp.type"): String = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), Medium, Dynamic;
        "Timestamp of records: the producer's time (CreateTime) or the time of the append (LogAppendTime)."
    done "min.cleanable.dirty.ratio" ("log.cleaner.min.cleanable.ratio"): Double = "0.5", Between(0, 1), Medium, Dynamic;
        "Fraction of the log that must be uncompacted to trigger compaction."
    done "min.compaction.lag.ms" ("log.cleaner.min.compaction.lag.ms"): Long = "0", AtLeast(0), Medium, Dynamic;
        "Shortest time a record stays uncompacted."
    done "min.insync.replicas" ("min.insync.replicas"): Int = "1", AtLeast(1), Medium, Dynamic;
        "Minimum number of in-sync replicas for writes with acks=all."
    done "ottla.key.payload.validation": Boolean = "false", Any, Medium, Dynamic, internal;
        "Checks that each record key conforms to its schema. Implies confluent.key.schema.validation."
    done "ottla.schema.validation.mode": String = "refuse", OneOf(&["refuse", "count"]), Medium, Dynamic, internal;
        "What happens when a record fails schema validation: refuse rejects its batch, and count accepts it \
         and only counts the failure."
    done "ottla.value.payload.validation": Boolean = "false", Any, Medium, Dynamic, internal;
        "Checks that each record value conforms to its schema. Implies confluent.value.schema.validation."
    done "preallocate" ("log.preallocate"): Boolean = "false", Any, Medium, Dynamic;
        "Reserves a segment's space when it is created."
    done "remote.copy.lag.bytes" ("log.remote.copy.lag.bytes"): Long = "-1", AtLeast(-1), Medium, Dynamic;
        "Tiered: a sealed segment is uploaded once this many bytes follow it, or earlier if \
         remote.copy.lag.ms is reached. -1 uses the local retention."
    done "remote.copy.lag.ms" ("log.remote.copy.lag.ms"): Long = "0", AtLeast(-1), Medium, Dynamic;
        "Tiered: a sealed segment is uploaded at this age, or earlier if remote.copy.lag.bytes is reached. \
         -1 uses the local retention."
    done "remote.log.copy.disable": Boolean = "false", Any, Medium, Dynamic;
        "Tiered: stops uploading segments. Existing remote segments stay readable."
    done "remote.log.delete.on.disable": Boolean = "false", Any, Medium, Dynamic;
        "Tiered: allows turning tiering off, which deletes the remote records."
    done "remote.storage.enable": Boolean = "false", Any, Medium, Dynamic;
        "Tiered: uploads the topic's sealed segments to remote storage. Compacted topics cannot be tiered."
    done "retention.bytes" ("log.retention.bytes"): Long = "-1", Any, Medium, Dynamic;
        "Bytes a partition keeps, -1 for no limit."
    done "retention.ms" ("log.retention.ms"): Long = "604800000", AtLeast(-1), Medium, Dynamic;
        "Milliseconds that records are kept, -1 for no limit."
    done "segment.bytes" ("log.segment.bytes"): Int = "1073741824", AtLeast(1_048_576), Medium, Dynamic;
        "Size at which a segment is sealed."
    done "segment.index.bytes" ("log.index.size.max.bytes"): Int = "10485760", AtLeast(4), Medium, Dynamic;
        "Index size at which a segment is sealed."
    done "segment.jitter.ms" ("log.roll.jitter.ms"): Long = "0", AtLeast(0), Medium, Dynamic;
        "Maximum random milliseconds by which a segment is sealed earlier, so that not all are sealed at once."
    done "segment.ms" ("log.roll.ms"): Long = "604800000", AtLeast(1), Medium, Dynamic;
        "Milliseconds after which a segment is sealed."
    done "unclean.leader.election.enable" ("unclean.leader.election.enable"): Boolean = "false", Any, Medium, Dynamic;
        "Allows a replica that is not in sync to become leader, which may lose records."
}
