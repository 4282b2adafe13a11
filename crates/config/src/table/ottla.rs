//! Ottla's own settings, which Kafka does not have.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { OTTLA: Broker;
    done "ottla.acks.all.fsync": String = "alone", OneOf(&["alone", "always", "never"]), High, ReadOnly;
        "When records are synced to disk before an acks=all write is acknowledged: always, never, or alone \
         (only if no other replica is in sync)."
    done "ottla.balance.allow.fewer.racks": Boolean = "false", Any, Medium, ClusterWide;
        "Balancer: allows moves that leave a partition on fewer racks, for example after the last broker of \
         a rack has failed or was cordoned."
    done "ottla.balance.broker.timeout.ms": Long = "900000", AtLeast(1000), Medium, ClusterWide;
        "Balancer: how long a broker may be down, or a log directory offline, before its replicas are \
         recreated on other brokers."
    done "ottla.balance.disk.limit.percent": Int = "85", Between(1, 100), Medium, ClusterWide;
        "Balancer: disk usage above which replicas are moved away. No move fills a disk beyond this limit."
    done "ottla.balance.enable": Boolean = "false", Any, High, ClusterWide;
        "Balancer: continuously balances replicas and leaders, drains cordoned brokers, and moves replicas \
         off full disks."
    done "ottla.balance.interval.ms": Long = "10000", Between(100, 86_400_000), Low, ClusterWide;
        "Balancer: time between two checks of the cluster."
    done "ottla.balance.moves.per.broker": Int = "4", Between(1, 200), Low, ClusterWide;
        "Balancer: maximum number of replicas that a broker sends or receives at a time."
    done "ottla.balance.throttle.bytes.per.second": Long = "52428800", BetweenOr(1000, i64::MAX, -1), Medium, ClusterWide;
        "Balancer: maximum rate at which each broker sends and receives the data of moving replicas; -1 for \
         no limit."
    done "ottla.console.address": String = "127.0.0.1:9405", Any, Medium, ReadOnly;
        "Console: host and port. Without authentication or ACLs, anyone who can reach this address has full \
         access."
    done "ottla.console.authentication.listener": String = "", Any, Low, ReadOnly;
        "Console: the listener whose credentials it accepts. If that listener requires no authentication, \
         neither does the console. Empty means the client listeners."
    done "ottla.console.host.names": List = "", Any, Low, ReadOnly;
        "Console: additional host names that browsers may use to reach it. IP addresses, localhost and this \
         node's advertised hosts always work."
    done "ottla.console.mode": String = "on", OneOf(&["on", "read-only", "off"]), Medium, ReadOnly;
        "Console: on, read-only, or off."
    done "ottla.console.path.prefix": String = "", Any, Low, ReadOnly;
        "Console: URL path prefix of all pages, such as /kafka, for use behind a proxy."
    done "ottla.console.schema.registry.ca.location": String = "", Any, Low, ReadOnly;
        "Console: PEM file with the CA certificates of the external schema registry. Empty means the \
         system's CAs."
    done "ottla.console.schema.registry.url": String = "", Any, Medium, ReadOnly;
        "Console: URL of an external schema registry, such as https://registry:8081. Empty means this node's \
         registry, if it has one."
    done "ottla.console.schema.registry.user.info": Password = null, Any, Low, ReadOnly;
        "Console: credentials for the external schema registry, as user:password."
    done "ottla.console.ssl.enable": Boolean = "false", Any, Medium, ReadOnly;
        "Console: enables TLS, using the ssl.* settings. Settings with the prefix listener.name.console. \
         override them."
    done "ottla.http.address": String = "127.0.0.1:9404", Any, Medium, ReadOnly;
        "Host and port of the HTTP server for /metrics, /health/live and /health/ready. Empty disables the \
         server."
    done "ottla.http.host.names": List = "", Any, Low, ReadOnly;
        "Additional host names under which browsers may read the metrics over plain HTTP. Other clients may \
         use any name."
    done "ottla.log.dir.hang.timeout.ms": Long = "10000", AtLeast(1000), Medium, ReadOnly;
        "Time after which a log directory whose disk does not respond is considered hung: reads fail, and \
         leadership of its partitions moves to other brokers."
    done "ottla.log.scrub.bytes.per.second": Long = "8388608", AtLeast(0), Medium, ReadOnly;
        "Maximum rate at which the scrubber reads the segments of each log directory to detect corruption; \
         0 disables scrubbing."
    done "ottla.log.scrub.interval.ms": Long = "604800000", AtLeast(1), Low, ReadOnly;
        "Minimum time from the start of one scrub pass to the start of the next. A pass is spread over \
         half of it."
    done "ottla.log.verify.interval.ms": Long = "30000", AtLeast(0), Low, ReadOnly;
        "Stored data is verified when it is read, unless this process wrote or verified it within this time; \
         0 verifies every read from a file."
    done "ottla.memory.bytes": Long = "-1", BetweenOr(67_108_864, i64::MAX, -1), High, ReadOnly;
        "Memory budget of the process, from which the limits for requests, caches and state are derived; -1 \
         uses the cgroup limit, or else the machine's memory."
    done "ottla.metrics.groups.max.bytes": Long = "8388608", AtLeast(0), Low, ReadOnly;
        "Maximum size of the per-topic and per-partition group metrics in /metrics. Groups beyond this limit \
         report only their total lag."
    done "ottla.mirror.allowed.iam.domains": List = "", Any, Low, ReadOnly;
        "Mirrors: domains of Amazon MSK clusters to whose hosts this broker may authenticate with its AWS \
         credentials. Empty forbids IAM."
    done "ottla.mirror.allowed.token.urls": List = "", Any, Low, ReadOnly;
        "Mirrors: exact URLs of the OAuth token endpoints that this broker may call. Empty forbids all."
    done "ottla.producer.id.expiration.min.ms": Long = "900000", AtLeast(1), Medium, ReadOnly;
        "Minimum time that an idle producer id is kept, even when memory for client state is running low. It \
         must exceed the delivery timeout of all producers."
    done "ottla.remote.backup.interval.ms": Long = "60000", BetweenOr(1, 86_400_000, -1), Medium, ReadOnly;
        "Tiered: interval at which the data needed for a restore is backed up (topics, configs, ACLs, users, \
         group offsets and compacted topics); -1 disables these backups."
    done "ottla.remote.cache.bytes": Long = "268435456", AtLeast(1), Medium, ClusterWide;
        "Tiered: memory for remote records. A quarter is used for uploads, and the rest for the read cache."
    done "ottla.remote.copy.max.delay.ms": Long = "3600000", AtLeast(-1), Medium, ClusterWide;
        "Tiered: age of records at which their segment is rolled and uploaded, which bounds the data lost in \
         a restore; -1 for no limit."
    done "ottla.remote.delete.grace.ms": Long = "86400000", AtLeast(0), Medium, ClusterWide;
        "Tiered: how long the objects of deleted records and topics stay in the bucket; 0 deletes them \
         immediately."
    done "ottla.remote.request.timeout.ms": Long = "60000", AtLeast(1), Low, ReadOnly;
        "Tiered: time without progress after which a request to object storage fails."
    done "ottla.remote.scrub.interval.ms": Long = "86400000", AtLeast(1), Low, ClusterWide;
        "Tiered: interval at which a leader compares its partition's objects with the catalog of remote \
         segments, and repairs differences."
    done "ottla.remote.storage.options": Password = null, Any, Medium, ReadOnly;
        "Tiered: object storage options as name=value,name=value, such as endpoint, region, access_key_id \
         and secret_access_key."
    done "ottla.remote.storage.url": String = null, Any, High, ReadOnly;
        "Enables tiered storage at this location: s3://bucket/prefix, gs://bucket/prefix, \
         az://container/prefix or file:///directory."
    done "ottla.schema.registry.address": String = "", Any, High, ReadOnly;
        "Enables the broker's schema registry on this host and port, such as 0.0.0.0:8081. Clients can then \
         no longer write to _schemas."
    done "ottla.schema.registry.authentication.listener": String = "", Any, Low, ReadOnly;
        "Schema registry: the listener whose credentials it accepts. If that listener requires no \
         authentication, neither does the registry. Empty means the client listeners."
    done "ottla.schema.registry.host.names": List = "", Any, Low, ReadOnly;
        "Schema registry: additional host names that browsers may use to reach it over plain HTTP. Other \
         clients may use any name."
    done "ottla.schema.registry.ssl.enable": Boolean = "false", Any, Medium, ReadOnly;
        "Schema registry: enables TLS, using the ssl.* settings. Settings with the prefix \
         listener.name.registry. override them."
    done "ottla.ssl.crl.location": List = "", Any, Medium, PerBroker;
        "Files with certificate revocation lists, in PEM or DER format. A client or node is rejected if a \
         certificate in its chain is revoked, or if one of its CAs has no current list."
    done "ottla.tail.cache.bytes": Long = "33554432", AtLeast(0), Medium, ReadOnly;
        "Maximum memory per log directory for caching the newest records. The cache grows only as far as \
         readers need it."
    done "ottla.unclean.recovery.timeout.ms": Long = "300000", AtLeast(0), Medium, ReadOnly;
        "How long the leader election after a crash of all replicas waits for replicas that were out of \
         sync. It waits indefinitely for the others."
}
