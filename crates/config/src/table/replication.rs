//! Topics, their replicas and leaders.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { REPLICATION: Broker;
    refused "alter.config.policy.class.name": Class = null, Any, Low, ReadOnly;
        "Java class that approves configuration changes."
    needless "alter.log.dirs.replication.quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly;
        "Number of samples kept to throttle moves between log directories. Ottla throttles by pausing the \
         copy, and needs no samples."
    needless "alter.log.dirs.replication.quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly;
        "Length of each sample used to throttle moves between log directories. Ottla throttles by pausing \
         the copy, and needs no samples."
    done "auto.create.topics.enable": Boolean = "true", Any, High, ReadOnly;
        "Creates a missing topic if a client's Metadata request allows that."
    done "auto.leader.rebalance.enable": Boolean = "true", Any, High, ReadOnly;
        "Regularly returns leadership to the preferred replicas."
    refused "create.topic.policy.class.name": Class = null, Any, Low, ReadOnly;
        "Java class that approves new topics."
    done "default.replication.factor": Int = "1", Any, Medium, ReadOnly;
        "Replication factor of topics that are created automatically or with a replication factor of -1."
    needless "delete.records.purgatory.purge.interval.requests": Int = "1", Any, Medium, ReadOnly;
        "Requests between two purges of Kafka's DeleteRecords purgatory. Ottla does not need it."
    done "delete.topic.enable": Boolean = "true", Any, High, ReadOnly;
        "Allows topics to be deleted."
    done "errors.deadletterqueue.auto.create.topics.enable": Boolean = "false", Any, Medium, ClusterWide;
        "Creates the dead letter topics of share groups when they are missing."
    done "errors.deadletterqueue.topic.name.prefix": String = "dlq.", Any, Medium, ClusterWide;
        "Prefix of the topics that serve as dead letter queues of share groups."
    done "follower.fetch.last.tiered.offset.enable": Boolean = "false", Any, Medium, ClusterWide;
        "Tiered: lets an empty follower start after the last uploaded offset instead of at the leader's \
         local log start offset."
    done "leader.imbalance.check.interval.seconds": Long = "300", AtLeast(1), High, ReadOnly;
        "Interval between checks for partitions that the preferred replica does not lead."
    done "min.insync.replicas": Int = "1", AtLeast(1), High, ClusterWide;
        "Minimum number of in-sync replicas for writes with acks=all."
    done "num.partitions": Int = "1", AtLeast(1), Medium, ReadOnly;
        "Number of partitions of topics that are created automatically or with -1 partitions."
    needless "num.replica.alter.log.dirs.threads": Int = null, Any, High, ReadOnly;
        "Size of Kafka's thread pool for moving replicas between log directories. Ottla has no such pool: \
         one thread copies all moving replicas in turn."
    done "num.replica.fetchers": Int = "1", AtLeast(1), High, ClusterWide;
        "Number of fetcher tasks for each broker that this broker replicates from."
    done "replica.fetch.backoff.ms": Int = "1000", AtLeast(0), Medium, ReadOnly;
        "Time that a follower waits after a failed fetch."
    done "replica.fetch.max.bytes": Int = "1048576", AtLeast(0), Medium, ReadOnly;
        "Maximum bytes per partition in a fetch response to a follower. Unless this is set explicitly, \
         lagging partitions may exceed it and share the whole response."
    done "replica.fetch.min.bytes": Int = "1", Any, High, ReadOnly;
        "Minimum bytes in a fetch response to a follower. The leader waits until that much data is \
         available."
    done "replica.fetch.response.max.bytes": Int = "10485760", AtLeast(0), Medium, ReadOnly;
        "Maximum bytes of a response to a follower. A small memory budget lowers the limit."
    done "replica.fetch.wait.max.ms": Int = "500", Any, High, ReadOnly;
        "Longest time that a follower's fetch waits for records."
    done "replica.high.watermark.checkpoint.interval.ms": Long = "5000", Any, High, ReadOnly;
        "Interval between checkpoints of the high watermarks."
    done "replica.lag.time.max.ms": Long = "30000", Any, High, ReadOnly;
        "Time after which a follower that has not caught up is removed from the ISR. Unless this is set \
         explicitly, a follower that cannot reach its leader is removed after broker.session.timeout.ms."
    done "replica.selector.class": String = null, Any, Medium, ReadOnly;
        "Java class that chooses the replica for a consumer. By default, consumers read from the leader; with org.apache.kafka.common.replica.RackAwareReplicaSelector, from a replica in their rack (KIP-392)."
    done "replica.socket.receive.buffer.bytes": Int = "65536", Any, High, ReadOnly;
        "Receive buffer of a follower's socket. With -1 or the default, the kernel adapts the size."
    done "replica.socket.timeout.ms": Int = "30000", Any, High, ReadOnly;
        "Socket timeout of a follower."
    done "replication.quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly;
        "Samples kept for the replication throttle."
    done "replication.quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly;
        "Length of a sample of the replication throttle."
    done "unclean.leader.election.enable": Boolean = "false", Any, High, ClusterWide;
        "Allows a replica that is not in sync to become leader, which may lose records."
    done "unclean.leader.election.interval.ms": Long = "300000", AtLeast(1), Medium, ReadOnly, internal;
        "Interval between checks for partitions that need an unclean leader election."
}
