//! Groups of the classic and the consumer protocol, and their offsets.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { CLASSIC_GROUPS: Broker;
    done "group.consumer.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide;
        "Minimum time between two assignments of a consumer group."
    done "group.consumer.assignor.offload.enable": Boolean = "true", Any, Medium, ClusterWide, internal;
        "Computes consumer group assignments outside the coordinator's threads."
    done "group.consumer.assignors": List = "uniform,range", Any, Medium, ReadOnly;
        "Assignors for consumer groups: uniform or range, by name or class. The first is the default (KIP-848)."
    done "group.consumer.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Heartbeat interval for members of consumer groups (KIP-848)."
    done "group.consumer.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly;
        "Largest assignment interval a consumer group may request."
    done "group.consumer.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly;
        "Largest heartbeat interval a consumer group may request."
    done "group.consumer.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly;
        "Longest session timeout a consumer group may request."
    done "group.consumer.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly;
        "Maximum number of members of a consumer group (KIP-848)."
    done "group.consumer.migration.policy": String = "bidirectional", OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), Medium, ReadOnly;
        "Directions in which live groups may migrate between the classic and the consumer protocol."
    done "group.consumer.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly;
        "Smallest assignment interval a consumer group may request."
    done "group.consumer.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Smallest heartbeat interval a consumer group may request."
    done "group.consumer.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Shortest session timeout a consumer group may request."
    done "group.consumer.regex.refresh.interval.ms": Int = "600000", AtLeast(10_000), Medium, ReadOnly, internal;
        "Interval at which subscriptions by regular expression are resolved again."
    done "group.consumer.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Session timeout of members of consumer groups (KIP-848)."
    needless "group.coordinator.append.linger.ms": Int = "-1", AtLeast(-1), Medium, ReadOnly;
        "Time that writes of the group coordinator wait to be batched, -1 to adapt to the load. Ottla does not wait, and appends all pending writes together."
    needless "group.coordinator.background.threads": Int = "2", AtLeast(1), High, ReadOnly;
        "Threads for the coordinator's background work, such as regular expressions. Ottla starts threads as it needs them."
    needless "group.coordinator.cached.buffer.max.bytes": Int = "1048588", AtLeast(524_288), Medium, ClusterWide;
        "Largest append buffer that Kafka's group coordinator keeps for reuse. Ottla keeps none."
    done "group.coordinator.rebalance.protocols": List = "classic,consumer,streams", ListOf(&["consumer", "classic", "share", "streams"]), Medium, ReadOnly;
        "Group protocols that are enabled. The list must contain classic."
    needless "group.coordinator.threads": Int = "4", AtLeast(1), High, ReadOnly;
        "Threads of the group coordinator. Ottla has one thread per processor for all connections and groups."
    done "group.initial.rebalance.delay.ms": Int = "3000", Any, Medium, ReadOnly;
        "Time that the first rebalance of an empty group waits for more members."
    done "group.max.session.timeout.ms": Int = "1800000", Any, Medium, ReadOnly;
        "Longest session timeout a member of a classic group may request."
    done "group.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly;
        "Maximum number of members of a classic group."
    done "group.min.session.timeout.ms": Int = "6000", Any, Medium, ReadOnly;
        "Shortest session timeout a member of a classic group may request."
    done "offset.metadata.max.bytes": Int = "4096", Any, High, ReadOnly;
        "Maximum length of the metadata of a committed offset."
    done "offsets.commit.timeout.ms": Int = "5000", AtLeast(1), High, ReadOnly;
        "Time that an offset commit waits to be replicated."
    needless "offsets.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly;
        "Batch size while committed offsets are loaded. Ottla chooses the size of its reads."
    done "offsets.retention.check.interval.ms": Long = "600000", AtLeast(1), High, ReadOnly;
        "Interval between checks for expired offsets."
    done "offsets.retention.minutes": Int = "10080", AtLeast(1), High, ReadOnly;
        "Time that the offsets of an empty group are kept."
    done "offsets.topic.compression.codec": Int = "0", Between(0, 4), High, ReadOnly;
        "Codec of the batches of __consumer_offsets: 0 for none, 1 for gzip, 2 for snappy, 3 for lz4, 4 for zstd."
    done "offsets.topic.num.partitions": Int = "50", AtLeast(1), High, ReadOnly;
        "Number of partitions of __consumer_offsets."
    done "offsets.topic.replication.factor": Short = "3", AtLeast(1), High, ReadOnly;
        "Replication factor of __consumer_offsets."
    done "offsets.topic.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly;
        "Segment size of __consumer_offsets."
}
