//! Share and streams groups.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { SHARE_STREAMS_GROUPS: Broker;
    done "group.share.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide;
        "Minimum time between two assignments of a share group. Unless this is set explicitly, new members \
         are assigned without this delay."
    done "group.share.assignor.offload.enable": Boolean = "true", Any, Medium, ClusterWide, internal;
        "Computes share group assignments outside the coordinator's threads."
    done "group.share.assignors": List = "simple", Any, Medium, ReadOnly;
        "Assignor for share groups. Only simple is supported, given by name or by class."
    done "group.share.delivery.count.limit": Int = "5", Between(2, 10), Medium, ReadOnly;
        "Maximum number of deliveries of a record in a share group."
    refused "group.share.dlq.manager.class.name": String = "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager", Any, Medium, ReadOnly, internal;
        "Java class that writes rejected records of share groups to dead letter queues."
    done "group.share.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Heartbeat interval that members of share groups are told to use (KIP-932)."
    done "group.share.initialize.retry.interval.ms": Int = "30000", AtLeast(1), Low, ReadOnly, internal;
        "Delay before the initialization of a share partition's state is retried."
    done "group.share.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly;
        "Largest assignment interval a share group may ask for."
    done "group.share.max.delivery.count.limit": Int = "10", Between(5, 25), Medium, ReadOnly;
        "Largest delivery count limit a share group may ask for."
    done "group.share.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly;
        "Largest heartbeat interval a share group may ask for."
    done "group.share.max.partition.max.record.locks": Int = "4000", Between(2000, 10_000), Medium, ReadOnly;
        "Largest number of record locks per partition a share group may ask for."
    done "group.share.max.record.lock.duration.ms": Int = "60000", Between(30_000, 3_600_000), Medium, ReadOnly;
        "Longest record lock a share group may ask for."
    done "group.share.max.release.backoff.ms": Int = "60000", AtLeast(1), Medium, ReadOnly, internal;
        "Longest redelivery backoff that a share group may configure (KIP-1395). Kafka 4.4 does not have \
         this setting."
    done "group.share.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly;
        "Longest session timeout a share group may ask for."
    done "group.share.max.share.sessions": Int = "2000", AtLeast(1), Medium, ReadOnly;
        "Maximum number of share sessions."
    done "group.share.max.size": Int = "200", Between(1, 1000), Medium, ReadOnly;
        "Maximum number of members of a share group."
    done "group.share.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly;
        "Smallest assignment interval a share group may ask for."
    done "group.share.min.delivery.count.limit": Int = "2", Between(2, 5), Medium, ReadOnly;
        "Smallest delivery count limit a share group may ask for."
    done "group.share.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Smallest heartbeat interval a share group may ask for."
    done "group.share.min.partition.max.record.locks": Int = "100", Between(100, 2000), Medium, ReadOnly;
        "Smallest number of record locks per partition a share group may ask for."
    done "group.share.min.record.lock.duration.ms": Int = "15000", Between(1000, 30_000), Medium, ReadOnly;
        "Shortest record lock a share group may ask for."
    done "group.share.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Shortest session timeout a share group may ask for."
    done "group.share.partition.max.record.locks": Int = "2000", Between(100, 10_000), Medium, ReadOnly;
        "Maximum number of records of one partition that a share group has in flight."
    refused "group.share.persister.class.name": String = "org.apache.kafka.server.share.persister.DefaultStatePersister", Any, Medium, ReadOnly, internal;
        "Java class that stores the state of share groups."
    done "group.share.record.lock.duration.ms": Int = "30000", Between(1000, 3_600_000), Medium, ReadOnly;
        "Time for which a member of a share group may lock a record."
    done "group.share.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Session timeout of members of share groups."
    done "group.streams.acceptable.recovery.lag": Long = "10000", AtLeast(0), Medium, ReadOnly, internal;
        "Maximum lag of a streams task's replica that counts as caught up."
    done "group.streams.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, ClusterWide;
        "Minimum time between two assignments of a streams group."
    done "group.streams.assignor.offload.enable": Boolean = "true", Any, Medium, ClusterWide, internal;
        "Computes streams group assignments outside the coordinator's threads."
    done "group.streams.assignors": List = "sticky", Any, Medium, ReadOnly;
        "Assignors for streams groups. Only sticky is supported, given by name or by class."
    done "group.streams.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Heartbeat interval that members of streams groups are told to use (KIP-1071)."
    done "group.streams.initial.rebalance.delay.ms": Int = "3000", AtLeast(0), Medium, ReadOnly;
        "Time that the first rebalance of a streams group waits for more members."
    done "group.streams.max.assignment.interval.ms": Int = "15000", AtLeast(0), Medium, ReadOnly;
        "Largest assignment interval a streams group may ask for."
    done "group.streams.max.heartbeat.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly;
        "Largest heartbeat interval a streams group may ask for."
    done "group.streams.max.session.timeout.ms": Int = "60000", AtLeast(1), Medium, ReadOnly;
        "Longest session timeout a streams group may ask for."
    done "group.streams.max.size": Int = "2147483647", AtLeast(1), Medium, ReadOnly;
        "Maximum number of members of a streams group."
    done "group.streams.max.standby.replicas": Int = "2", AtLeast(0), Medium, ReadOnly;
        "Maximum number of standby replicas that a streams group may configure."
    needless "group.streams.max.warmup.replicas": Int = "20", AtLeast(0), Medium, ReadOnly, internal;
        "Maximum number of warm-up replicas that a streams group may configure. Ottla assigns no warm-up tasks, like Kafka 4.4."
    done "group.streams.min.assignment.interval.ms": Int = "0", AtLeast(0), Medium, ReadOnly;
        "Smallest assignment interval a streams group may ask for."
    done "group.streams.min.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, ReadOnly;
        "Smallest heartbeat interval a streams group may ask for."
    done "group.streams.min.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Shortest session timeout a streams group may ask for."
    done "group.streams.min.task.offset.interval.ms": Int = "15000", AtLeast(1), Medium, ReadOnly, internal;
        "Smallest task offset interval a streams group may ask for."
    done "group.streams.num.standby.replicas": Int = "0", AtLeast(0), Medium, ReadOnly;
        "Standby replicas of each streams task."
    needless "group.streams.num.warmup.replicas": Int = "2", AtLeast(0), Medium, ReadOnly, internal;
        "Maximum number of warm-up replicas of a streams group at a time. Ottla assigns no warm-up tasks, like Kafka 4.4."
    done "group.streams.rack.aware.assignment.tags": List = "", Any, Low, ReadOnly;
        "Client tags that standby replicas of streams tasks are spread over."
    done "group.streams.session.timeout.ms": Int = "45000", AtLeast(1), Medium, ReadOnly;
        "Session timeout of members of streams groups."
    done "group.streams.task.offset.interval.ms": Int = "60000", AtLeast(1), Medium, ReadOnly, internal;
        "Interval at which members of a streams group report their task offsets."
    done "group.streams.topology.description.plugin.class": Class = null, Any, Medium, ReadOnly;
        "Plugin that stores topology descriptions (KIP-1331). Only \
         org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin is supported."
    needless "share.coordinator.append.linger.ms": Int = "-1", AtLeast(-1), Medium, ReadOnly;
        "Time that writes of share state wait to be batched, -1 to adapt to the load. Ottla does not wait, and syncs all pending writes together."
    needless "share.coordinator.cached.buffer.max.bytes": Int = "1048588", AtLeast(524_288), Medium, ClusterWide;
        "Largest append buffer that Kafka's share coordinator keeps for reuse. Ottla keeps none."
    done "share.coordinator.cold.partition.snapshot.interval.ms": Int = "300000", AtLeast(1), Low, ReadOnly, internal;
        "Interval between snapshots of idle share partitions."
    needless "share.coordinator.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly;
        "Batch size for loading share state. Ottla chooses its own read size."
    done "share.coordinator.snapshot.update.records.per.snapshot": Int = "500", Between(0, 500), Medium, ReadOnly;
        "Number of share state updates between two snapshots."
    done "share.coordinator.state.topic.compression.codec": Int = "0", Any, High, ReadOnly;
        "Numeric id of the compression codec for __share_group_state."
    done "share.coordinator.state.topic.min.isr": Short = "2", AtLeast(1), High, ReadOnly;
        "Minimum number of in-sync replicas for writes to __share_group_state."
    done "share.coordinator.state.topic.num.partitions": Int = "50", AtLeast(1), High, ReadOnly;
        "Number of partitions of __share_group_state."
    done "share.coordinator.state.topic.prune.interval.ms": Int = "300000", AtLeast(1), Low, ReadOnly, internal;
        "Interval at which obsolete share state is deleted from its topic."
    done "share.coordinator.state.topic.replication.factor": Short = "3", AtLeast(1), High, ReadOnly;
        "Replication factor of __share_group_state."
    done "share.coordinator.state.topic.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly;
        "Segment size of __share_group_state."
    needless "share.coordinator.threads": Int = "1", AtLeast(1), Medium, ReadOnly;
        "Threads of the share coordinator. Ottla has one thread per processor for all connections and coordinators."
    done "share.coordinator.write.timeout.ms": Int = "5000", AtLeast(1), High, ReadOnly;
        "Timeout for writes of share state."
    needless "share.fetch.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly;
        "Requests between two purges of Kafka's ShareFetch purgatory. Ottla does not need it."
}
