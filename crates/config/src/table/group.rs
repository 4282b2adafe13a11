//! Values that are set on a single group.
//!
//! One entry per key: status, name, type, default, valid values, importance, when the value can change. The
//! description follows.

use super::keys;

keys! { GROUP: Group;
    done "consumer.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, Dynamic;
        "Minimum time between two assignments of this consumer group."
    done "consumer.assignor.offload.enable": Boolean = "true", Any, Medium, Dynamic, internal;
        "Computes this consumer group's assignments outside the coordinator's threads."
    done "consumer.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, Dynamic;
        "Heartbeat interval handed to the group's members."
    done "consumer.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
        "Session timeout of the group's members."
    accepted "errors.deadletterqueue.copy.record.enable": Boolean = "false", Any, Medium, Dynamic;
        "Copies the whole record into the dead letter queue."
    accepted "errors.deadletterqueue.topic.name": String = "", Any, Medium, Dynamic;
        "Topic for the records that the group rejects."
    accepted "share.assignment.interval.ms": Int = "1000", AtLeast(0), Medium, Dynamic;
        "Minimum time between two assignments of this share group."
    accepted "share.assignor.offload.enable": Boolean = "true", Any, Medium, Dynamic, internal;
        "Computes this share group's assignments outside the coordinator's threads."
    accepted "share.auto.offset.reset": String = "latest", OffsetReset, Medium, Dynamic;
        "Start offset of a new share group: latest, earliest or by_duration:."
    accepted "share.delivery.count.limit": Int = "5", AtLeast(2), Medium, Dynamic;
        "Maximum number of deliveries of a record."
    accepted "share.heartbeat.interval.ms": Int = "5000", AtLeast(1), Medium, Dynamic;
        "Heartbeat interval handed to the share group's members."
    accepted "share.isolation.level": String = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), Medium, Dynamic;
        "Isolation level of the share group: read_committed hides records of open and aborted transactions."
    accepted "share.partition.max.record.locks": Int = "2000", AtLeast(100), Medium, Dynamic;
        "Maximum number of records of one partition that are in flight."
    accepted "share.record.lock.duration.ms": Int = "30000", AtLeast(1000), Medium, Dynamic;
        "Time for which a member may lock a record."
    accepted "share.renew.acknowledge.enable": Boolean = "true", Any, Medium, Dynamic;
        "Allows members to extend the lock of a record."
    accepted "share.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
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
        "Heartbeat interval handed to the streams group's members."
    done "streams.initial.rebalance.delay.ms": Int = "3000", AtLeast(0), Medium, Dynamic;
        "Time that the group's first rebalance waits for more members."
    done "streams.num.standby.replicas": Int = "0", AtLeast(0), Medium, Dynamic;
        "Standby replicas of each task."
    needless "streams.num.warmup.replicas": Int = "2", AtLeast(0), Medium, Dynamic, internal;
        "Warm-up replicas at a time. Ottla assigns no warm-up tasks, like Kafka 4.4."
    done "streams.rack.aware.assignment.tags": List = "", Any, Low, Dynamic;
        "Client tags that standby replicas are spread over."
    done "streams.session.timeout.ms": Int = "45000", AtLeast(1), Medium, Dynamic;
        "Session timeout of the streams group's members."
    done "streams.task.offset.interval.ms": Int = "60000", AtLeast(1), Medium, Dynamic, internal;
        "Interval at which members report their task offsets."
}
