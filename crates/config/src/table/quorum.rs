//! The node's identity and roles, the controller quorum, and the metadata log.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { QUORUM: Broker;
    done "broker.heartbeat.interval.ms": Int = "2000", AtLeast(0), Medium, ReadOnly;
        "Interval between a broker's heartbeats to the controller."
    done "broker.id": Int = "-1", Any, High, ReadOnly;
        "Older name of node.id."
    done "broker.rack": String = null, Any, Medium, ReadOnly;
        "Rack of this broker, used for replica placement and for consumers that fetch from the closest \
         replica."
    done "broker.session.timeout.ms": Int = "9000", Any, Medium, ReadOnly;
        "Time without a heartbeat after which a broker is fenced."
    done "config.providers": List = "", Any, Low, ClusterWide;
        "Names of the config providers that replace ${...} placeholders in the configuration file and in \
         dynamic secrets. Setting this dynamically has no effect."
    done "controlled.shutdown.enable": Boolean = "true", Any, Medium, ReadOnly;
        "Moves partition leadership to other brokers before the broker shuts down."
    done "controller.listener.names": List = required, Any, High, ReadOnly;
        "Names of the listeners that belong to the controller."
    needless "controller.performance.always.log.threshold.ms": Long = "2000", AtLeast(0), Medium, ReadOnly, internal;
        "Controller events slower than this are always logged. Ottla has no such log."
    needless "controller.performance.sample.period.ms": Long = "60000", AtLeast(100), Medium, ReadOnly, internal;
        "Interval at which the controller logs a summary of its event times. Ottla has no such log."
    needless "controller.quorum.append.linger.ms": Int = "25", AtLeast(0), Medium, ReadOnly;
        "Time that the leader of the quorum collects writes before it flushes them. Ottla does not wait, and flushes all pending writes together."
    done "controller.quorum.auto.join.enable": Boolean = "false", Any, Low, ReadOnly;
        "Allows a controller to add itself to the voters of a dynamic quorum (KIP-1186)."
    done "controller.quorum.bootstrap.servers": List = "", Any, High, ReadOnly;
        "Addresses of controllers of a dynamic quorum, host:port (KIP-853)."
    needless "controller.quorum.election.backoff.max.ms": Int = "1000", AtLeast(0), High, ReadOnly;
        "Maximum random backoff after a failed election. Ottla derives the backoff from \
         controller.quorum.election.timeout.ms."
    done "controller.quorum.election.timeout.ms": Int = "1000", AtLeast(0), High, ReadOnly;
        "Maximum time before a voter without a known leader starts the next election."
    done "controller.quorum.fetch.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly;
        "Maximum bytes of the metadata log per Fetch response."
    done "controller.quorum.fetch.snapshot.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly;
        "Maximum bytes of a metadata snapshot per FetchSnapshot response."
    done "controller.quorum.fetch.timeout.ms": Int = "2000", AtLeast(0), High, ReadOnly;
        "Maximum time without a message from the leader before a voter starts an election. The effective \
         value is at least controller.quorum.election.timeout.ms."
    done "controller.quorum.request.timeout.ms": Int = "2000", AtLeast(0), Medium, ReadOnly;
        "Timeout of the request by which a controller adds itself to the voters."
    done "controller.quorum.retry.backoff.ms": Int = "20", AtLeast(0), Low, ReadOnly;
        "Initial backoff before a broker retries a failed fetch of the metadata log. The backoff doubles, up \
         to 500 ms."
    done "controller.quorum.voters": List = "", Any, High, ReadOnly;
        "The controllers of a static quorum, id@host:port."
    done "controller.quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly;
        "Number of samples kept for the controller mutation quota."
    done "controller.quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly;
        "Length of each sample for the controller mutation quota."
    needless "controller.socket.timeout.ms": Int = "30000", Any, Medium, ReadOnly;
        "Socket timeout between controller and brokers. Ottla's brokers fetch the metadata, so controllers do not send it."
    done "initial.broker.registration.timeout.ms": Int = "60000", Any, Medium, ReadOnly;
        "Time after which a broker exits if it cannot register with the controller. A node that is also a \
         controller keeps waiting as long as no controller is active."
    needless "internal.metadata.delete.delay.millis": Long = "60000", Any, Low, ReadOnly, internal;
        "Delay before deleted files of the metadata log are removed. Ottla ignores this setting, which \
         exists for Kafka's tests."
    needless "internal.metadata.log.segment.bytes": Int = null, Any, Low, ReadOnly, internal;
        "Segment size of the metadata log. Ottla ignores this setting, which exists for Kafka's tests."
    needless "internal.metadata.max.batch.size.in.bytes": Int = "8388608", Any, Low, ReadOnly, internal;
        "Maximum batch size of the metadata log. Ottla ignores this setting, which exists for Kafka's tests."
    done "metadata.log.dir": String = null, Any, High, ReadOnly;
        "Directory of the metadata log; by default, the first of log.dirs."
    done "metadata.log.max.record.bytes.between.snapshots": Long = "20971520", AtLeast(1), High, ReadOnly;
        "Bytes of metadata after which a snapshot is written."
    done "metadata.log.max.snapshot.interval.ms": Long = "3600000", AtLeast(0), High, ReadOnly;
        "Longest time between two metadata snapshots."
    done "metadata.log.segment.bytes": Int = "1073741824", AtLeast(8_388_608), High, ReadOnly;
        "Size at which a segment of the metadata log is sealed."
    done "metadata.log.segment.ms": Long = "604800000", Any, High, ReadOnly;
        "Time after which a segment of the metadata log is sealed."
    done "metadata.max.idle.interval.ms": Int = "500", AtLeast(0), Low, ReadOnly;
        "Interval between no-op metadata records, which keep the latest record recent in an idle cluster. \
         None are written unless this is explicitly set above 0."
    done "metadata.max.retention.bytes": Long = "104857600", Any, High, ReadOnly;
        "Bytes of metadata log and snapshots that are kept."
    done "metadata.max.retention.ms": Long = "604800000", Any, High, ReadOnly;
        "Time that the metadata log and its snapshots are kept."
    done "node.id": Int = required, AtLeast(0), High, ReadOnly;
        "Id of this process in the cluster."
    done "process.roles": List = required, ListOf(&["broker", "controller"]), High, ReadOnly;
        "Roles of this process: broker, controller or both."
    needless "server.max.startup.time.ms": Long = "9223372036854775807", AtLeast(0), Medium, ReadOnly, internal;
        "Startup timeout. Ottla ignores this setting, which exists for Kafka's tests."
    needless "unstable.api.versions.enable": Boolean = "false", Any, High, ReadOnly, internal;
        "Offers request versions that are not final yet, for tests. Ottla has no such versions."
    needless "unstable.feature.versions.enable": Boolean = "false", Any, High, ReadOnly, internal;
        "Allows feature levels that are not final yet, for tests. Ottla has no such levels."
}
