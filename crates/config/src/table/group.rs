//! Configs that are set on an individual group.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { GROUP: Group;
    done "consumer.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, Dynamic;
        "Minimum time between two assignments of this consumer group."
    done "consumer.assignor.offload.enable": Boolean = "true", Any, Medium, Dynamic, internal;
        "Computes this consumer group's assignments outside the coordinator's threads."
    done "consumer.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, Dynamic;
        "Heartbeat interval for the group's members."
    done "consumer.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
        "Session timeout of the group's members."
    done "errors.deadletterqueue.copy.record.enable": Boolean = "false", Any, Medium, Dynamic;
        "Copies the key and the value of a record into its dead letter."
    done "errors.deadletterqueue.topic.name": String = "", Any, Medium, Dynamic;
        "Topic for the records that the share group rejects, or that reach its delivery count limit."
    done "ottla.share.count.open.records.enable": Boolean = "false", Any, Medium, Dynamic, internal;
        "Makes share.partition.max.record.locks count the records that are not finished yet, instead of a span of offsets. Release backoff and per-key ordering imply it."
    done "ottla.share.key.order.enable": Boolean = "false", Any, Medium, Dynamic, internal;
        "Delivers a record only when all earlier records with the same key are finished. Records without a key are not ordered."
    done "ottla.share.record.lock.max.ms": Int = "0", Between(0, 43_200_000), Medium, Dynamic, internal;
        "Maximum time to which the broker extends the record locks of members that are still in the group; 0 turns this off."
    done "share.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, Dynamic;
        "Minimum time between two assignments of this share group."
    done "share.assignor.offload.enable": Boolean = "true", Any, Medium, Dynamic, internal;
        "Computes this share group's assignments outside the coordinator's threads."
    done "share.auto.offset.reset": String = "latest", OffsetReset, Medium, Dynamic;
        "Start offset of a new share group: latest, earliest or by_duration:PnDTnHnMn.nS."
    done "share.delivery.count.limit": Int = "5", AtLeast(2), Medium, Dynamic;
        "Maximum number of deliveries of a record."
    done "share.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, Dynamic;
        "Heartbeat interval for the share group's members."
    done "share.isolation.level": String = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Medium, Dynamic;
        "Isolation level of the share group: read_committed hides records of open and aborted transactions."
    done "share.partition.max.record.locks": Int = "2000", AtLeast(100), Medium, Dynamic;
        "Maximum number of records of one partition that are in flight."
    done "share.record.lock.duration.ms": Int = "30000", AtLeast(1000), Medium, Dynamic;
        "Time for which a member may lock a record."
    done "share.release.backoff.max.ms": Int = "60000", AtLeast(0), Medium, Dynamic, internal;
        "Maximum backoff before a record is delivered again; by default group.share.max.release.backoff.ms. Kafka 4.4 lacks this key."
    done "share.release.backoff.mode": String = "off", OneOf(&["off", "fixed", "exponential"]), Medium, Dynamic, internal;
        "Kind of backoff before a released record is delivered again (KIP-1395). Kafka 4.4 lacks this key."
    done "share.release.backoff.ms": Int = "2000", AtLeast(0), Medium, Dynamic, internal;
        "Backoff before a record is delivered again, or the initial backoff in exponential mode. Kafka 4.4 lacks this key."
    done "share.renew.acknowledge.enable": Boolean = "true", Any, Medium, Dynamic;
        "Allows members to extend the lock of a record."
    done "share.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
        "Session timeout of the share group's members."
    done "streams.acceptable.recovery.lag": Long = "10000", AtLeast(0), Medium, Dynamic, internal;
        "Maximum lag of a task's replica that counts as caught up."
    done "streams.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, Dynamic;
        "Minimum time between two assignments of this streams group."
    done "streams.assignor.name": String = null, Any, Medium, Dynamic;
        "Assignor of this streams group."
    done "streams.assignor.offload.enable": Boolean = "true", Any, Medium, Dynamic, internal;
        "Computes this streams group's assignments outside the coordinator's threads."
    done "streams.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, Dynamic;
        "Heartbeat interval for the streams group's members."
    done "streams.initial.rebalance.delay.ms": Int = "3000", AtLeast(0), Medium, Dynamic;
        "Time that the group's first rebalance waits for more members."
    done "streams.num.standby.replicas": Int = "0", AtLeast(0), Medium, Dynamic;
        "Standby replicas of each task."
    needless "streams.num.warmup.replicas": Int = "2", AtLeast(0), Medium, Dynamic, internal;
        "Maximum number of warm-up replicas at a time. Ottla assigns no warm-up tasks, like Kafka 4.4."
    done "streams.rack.aware.assignment.tags": List = "", Any, Low, Dynamic;
        "Client tags that standby replicas are spread over."
    done "streams.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
        "Session timeout of the streams group's members."
    done "streams.task.offset.interval.ms": Int = "60000", AtLeast(1), Medium, Dynamic, internal;
        "Interval at which members report their task offsets."
}
