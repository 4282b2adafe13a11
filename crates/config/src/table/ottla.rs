//! Keys Kafka does not have.
//!
//! One entry per key: status, name, type, default, valid values, importance, when the value can change. The
//! description follows.

use super::keys;

keys! { OTTLA: Broker;
    done "ottla.acks.all.fsync": String = "alone", OneOf(&["alone", "always", "never"]), High, ReadOnly;
        "Syncs records to disk before it acknowledges acks=all: always, never, or alone, which means only if no other replica is in sync."
    done "ottla.balance.allow.fewer.racks": Boolean = "false", Any, Medium, ClusterWide;
        "Balancer: allows moves that give up racks, such as after the last broker of a rack has died or was cordoned."
    done "ottla.balance.broker.timeout.ms": Long = "900000", AtLeast(1000), Medium, ClusterWide;
        "Balancer: time after which the replicas of a broker that is down, or of an offline log directory, are made again on other brokers."
    done "ottla.balance.disk.limit.percent": Int = "85", Between(1, 100), Medium, ClusterWide;
        "Balancer: use of a disk above which replicas are moved away. No move fills a disk beyond it."
    done "ottla.balance.enable": Boolean = "false", Any, High, ClusterWide;
        "Balancer: spreads replicas and leaders continuously, empties cordoned brokers, and relieves full disks."
    done "ottla.balance.interval.ms": Long = "10000", Between(100, 86_400_000), Low, ClusterWide;
        "Balancer: time between two checks of the cluster."
    done "ottla.balance.moves.per.broker": Int = "4", Between(1, 200), Low, ClusterWide;
        "Balancer: number of copies that a broker sends or receives at a time."
    done "ottla.balance.throttle.bytes.per.second": Long = "52428800", BetweenOr(1000, i64::MAX, -1), Medium, ClusterWide;
        "Balancer: rate at which each broker sends and receives the records of moves; -1 for no limit."
    done "ottla.console.address": String = "127.0.0.1:9405", Any, Medium, ReadOnly;
        "Console: host and port. Without logins or ACLs, each visitor of this address may do everything."
    done "ottla.console.host.names": List = "", Any, Low, ReadOnly;
        "Console: further names under which browsers reach it. IP addresses, localhost and this node's advertised hosts always work."
    done "ottla.console.login.listener": String = "", Any, Low, ReadOnly;
        "Console: the listener whose logins it accepts. If that one has no logins, the console has none. Empty stands for the listeners for clients."
    done "ottla.console.mode": String = "on", OneOf(&["on", "read-only", "off"]), Medium, ReadOnly;
        "Console: on, read-only, or off."
    done "ottla.console.path.prefix": String = "", Any, Low, ReadOnly;
        "Console: the path below which it serves all pages, such as /kafka. For proxies."
    done "ottla.console.schema.registry.ca.location": String = "", Any, Low, ReadOnly;
        "Console: a PEM file with the CAs of the outside schema registry. Empty stands for the system's CAs."
    done "ottla.console.schema.registry.url": String = "", Any, Medium, ReadOnly;
        "Console: the URL of an outside schema registry, such as https://registry:8081. Empty stands for this node's registry, if it has one."
    done "ottla.console.schema.registry.user.info": Password = null, Any, Low, ReadOnly;
        "Console: the login at the outside schema registry, as user:password."
    done "ottla.console.ssl.enable": Boolean = "false", Any, Medium, ReadOnly;
        "Console: uses TLS, with the ssl.* keys. Keys with the prefix listener.name.console. override them."
    done "ottla.http.address": String = "127.0.0.1:9404", Any, Medium, ReadOnly;
        "Host and port of the HTTP server with /metrics, /health/live and /health/ready; empty for none."
    done "ottla.log.dir.hang.timeout.ms": Long = "10000", AtLeast(1000), Medium, ReadOnly;
        "Time without an answer of a disk after which its log directory hangs: reads fail, and its leaders move to other brokers."
    done "ottla.log.scrub.bytes.per.second": Long = "8388608", AtLeast(0), Medium, ReadOnly;
        "Rate at which the scrub of each log directory reads segments to find damage; 0 turns the scrub off."
    done "ottla.log.scrub.interval.ms": Long = "604800000", AtLeast(1), Low, ReadOnly;
        "Shortest time from the begin of one pass of the scrub to the begin of the next."
    done "ottla.log.verify.interval.ms": Long = "30000", AtLeast(0), Low, ReadOnly;
        "Reads verify stored bytes, unless this process wrote or verified them within this time; 0 verifies each read from a file."
    done "ottla.memory.bytes": Long = "-1", BetweenOr(67_108_864, i64::MAX, -1), High, ReadOnly;
        "Memory budget of the process, from which the limits of requests, caches and state follow; -1 for the limit of the cgroup, or else the machine's memory."
    done "ottla.metrics.groups.max.bytes": Long = "8388608", AtLeast(0), Low, ReadOnly;
        "Maximum bytes of /metrics for the topics and partitions of groups. Further groups show only their total lag."
    done "ottla.producer.id.expiration.min.ms": Long = "900000", AtLeast(1), Medium, ReadOnly;
        "Time that an idle producer id is kept even if the memory for the state of clients is short. It must exceed the delivery timeout of all producers."
    done "ottla.remote.backup.interval.ms": Long = "60000", BetweenOr(1, 86_400_000, -1), Medium, ReadOnly;
        "Tiered: interval of the uploads of topics, configs, ACLs, users, group offsets and compacted topics, which a restore needs; -1 turns them off."
    done "ottla.remote.cache.bytes": Long = "268435456", AtLeast(1), Medium, ClusterWide;
        "Tiered: memory for remote records. Uploads get a quarter, and the cache for reads gets the rest."
    done "ottla.remote.copy.max.delay.ms": Long = "3600000", AtLeast(-1), Medium, ClusterWide;
        "Tiered: age of records at which their segment is rolled and copied; limits the loss in a restore. -1 for no limit."
    done "ottla.remote.delete.grace.ms": Long = "86400000", AtLeast(0), Medium, ClusterWide;
        "Tiered: time for which the objects of deleted records and topics stay in the bucket; 0 deletes them at once."
    done "ottla.remote.request.timeout.ms": Long = "60000", AtLeast(1), Low, ReadOnly;
        "Tiered: time without progress after which a request to the store fails."
    done "ottla.remote.scrub.interval.ms": Long = "86400000", AtLeast(1), Low, ClusterWide;
        "Tiered: interval at which a leader compares the objects of its partition with the catalog, and repairs differences."
    done "ottla.remote.storage.options": Password = null, Any, Medium, ReadOnly;
        "Tiered: settings of the store as name=value,name=value, such as endpoint, region, access_key_id and secret_access_key."
    done "ottla.remote.storage.url": String = null, Any, High, ReadOnly;
        "Turns tiered storage on, and names its store: s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory."
    done "ottla.schema.registry.address": String = "", Any, High, ReadOnly;
        "Turns the schema registry of a broker on, and names its host and port, such as 0.0.0.0:8081. Clients can then no longer write to _schemas."
    done "ottla.schema.registry.login.listener": String = "", Any, Low, ReadOnly;
        "Schema registry: the listener whose logins it accepts. If that one has no logins, the registry has none. Empty stands for the listeners for clients."
    done "ottla.schema.registry.ssl.enable": Boolean = "false", Any, Medium, ReadOnly;
        "Schema registry: uses TLS, with the ssl.* keys. Keys with the prefix listener.name.registry. override them."
    done "ottla.ssl.crl.location": List = "", Any, Medium, PerBroker;
        "Files with certificate revocation lists, in PEM or DER. Clients and nodes are refused if a certificate is revoked, or if a CA has no current list."
    done "ottla.tail.cache.bytes": Long = "33554432", AtLeast(0), Medium, ReadOnly;
        "Maximum memory per log directory for the newest records, which are served from it; grows only as readers need it."
    done "ottla.unclean.recovery.timeout.ms": Long = "300000", AtLeast(0), Medium, ReadOnly;
        "Time that an election after a crash of all replicas waits for those that were out of sync. It waits for the others without a limit."
}
