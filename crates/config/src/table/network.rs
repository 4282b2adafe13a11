//! Listeners, sockets, requests, quotas, telemetry.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { NETWORK: Broker;
    done "advertised.listeners": List = null, Any, High, ReadOnly;
        "Addresses that clients connect to; by default, those of listeners."
    needless "background.threads": Int = "10", AtLeast(1), High, ClusterWide;
        "Kafka's threads for background work. Ottla starts threads as it needs them."
    needless "client.quota.callback.class": Class = null, Any, Low, ReadOnly;
        "Java class that computes client quotas. Ottla applies only the quotas in the cluster metadata."
    done "connection.failed.authentication.delay.ms": Int = "100", AtLeast(0), Low, ReadOnly;
        "Wait before a connection that failed to authenticate is closed."
    done "connections.max.idle.ms": Long = "600000", Any, Medium, ReadOnly;
        "Time after which an idle connection is closed."
    done "connections.max.reauth.ms": Long = "0", Any, Medium, ReadOnly;
        "Lifetime of a SASL session. After it, the client must authenticate again (KIP-368)."
    done "early.start.listeners": List = null, Any, High, ReadOnly;
        "Listeners that may accept connections before the authorizer has the ACLs. Controller listeners always may, and broker listeners never need to."
    done "fetch.max.bytes": Int = "57671680", AtLeast(1024), Medium, ReadOnly;
        "Maximum bytes of a Fetch response, even if the client allows more."
    needless "fetch.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly;
        "Requests between two purges of Kafka's Fetch purgatory. Ottla does not need it."
    done "inter.broker.listener.name": String = null, Any, Medium, ReadOnly;
        "Name of the listener for connections between brokers."
    needless "kafka.metrics.polling.interval.secs": Int = "10", AtLeast(1), Low, ReadOnly;
        "Interval between calls of Kafka's own metrics reporters. Ottla exposes its metrics over HTTP instead."
    needless "kafka.metrics.reporters": List = "", Any, Low, ReadOnly;
        "Java classes that report Kafka's own metrics. Ottla exposes its metrics over HTTP instead."
    done "listener.security.protocol.map": String = "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT", Any, Low, PerBroker;
        "Security protocol of each listener, NAME:PROTOCOL."
    done "listeners": List = "PLAINTEXT://:9092", Any, High, PerBroker;
        "Addresses that the process listens on, NAME://host:port."
    done "max.connection.creation.rate": Int = "2147483647", AtLeast(0), Medium, ClusterWide;
        "Maximum number of new connections per second. With a listener prefix, the limit applies to that listener."
    done "max.connections": Int = "2147483647", AtLeast(0), Medium, ClusterWide;
        "Maximum number of connections. With a listener prefix, the limit applies to that listener."
    done "max.connections.per.ip": Int = "2147483647", AtLeast(0), Medium, ClusterWide;
        "Maximum number of connections from one address."
    done "max.connections.per.ip.overrides": String = "", Any, Medium, ClusterWide;
        "Overrides of max.connections.per.ip for individual addresses, as host:count."
    done "max.incremental.fetch.session.cache.slots": Int = "1000", AtLeast(0), Medium, ReadOnly;
        "Maximum number of fetch sessions (KIP-227)."
    done "max.request.partition.size.limit": Int = "2000", AtLeast(1), Medium, ReadOnly;
        "Maximum number of partitions in a DescribeTopicPartitions response."
    needless "metric.reporters": List = "org.apache.kafka.common.metrics.JmxReporter", Any, Low, ClusterWide;
        "Java classes that report metrics. Ottla exposes its metrics over HTTP instead."
    done "metrics.num.samples": Int = "2", AtLeast(1), Low, ReadOnly;
        "Samples kept for the metric of the average throttle time."
    needless "metrics.recording.level": String = "INFO", Any, Low, ReadOnly;
        "Lowest level of metrics that are recorded. Ottla records all its metrics."
    done "metrics.sample.window.ms": Long = "30000", AtLeast(1), Low, ReadOnly;
        "Length of a sample of the average throttle time."
    needless "num.io.threads": Int = "8", AtLeast(1), High, ClusterWide;
        "Kafka's threads that handle requests. Ottla has one thread per processor for all connections."
    needless "num.network.threads": Int = "3", AtLeast(1), High, ClusterWide;
        "Kafka's threads that read and write connections. Ottla has one thread per processor for all connections."
    done "queued.max.request.bytes": Long = "-1", Any, Medium, ReadOnly;
        "Maximum memory for the pending requests of all connections. -1 means an eighth of ottla.memory.bytes, up to 256 MiB. About a quarter is reserved for finishing partially read requests. One very large request, and 16 KiB per connection, may exceed the limit. TLS handshakes get another eighth."
    needless "queued.max.requests": Int = "500", AtLeast(1), High, ReadOnly;
        "Requests that may wait before reading stops. Ottla limits their bytes instead: queued.max.request.bytes."
    done "quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly;
        "Samples kept for client quotas."
    done "quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly;
        "Length of a sample of client quotas."
    done "request.timeout.ms": Int = "30000", AtLeast(1), High, ReadOnly;
        "Timeout of the broker's own requests."
    done "security.inter.broker.protocol": String = "PLAINTEXT", OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), Medium, ReadOnly;
        "Security protocol of connections between brokers, if inter.broker.listener.name is not set."
    done "socket.connection.setup.timeout.max.ms": Long = "30000", AtLeast(1), Medium, ReadOnly;
        "The connection setup timeout doubles after each failure, up to this value."
    done "socket.connection.setup.timeout.ms": Long = "10000", AtLeast(1), Medium, ReadOnly;
        "Time limit to set up a connection for requests to other nodes, except fetches and Raft requests. If it is not set, Ottla uses 2 seconds. The TCP handshake itself is limited to 4 seconds."
    done "socket.listen.backlog.size": Int = "50", AtLeast(1), Medium, ReadOnly;
        "Maximum number of connections waiting to be accepted, per listener. The default of 50 means the kernel's maximum (net.core.somaxconn)."
    done "socket.receive.buffer.bytes": Int = "102400", Any, High, ReadOnly;
        "Receive buffer of a socket, -1 for the system's choice."
    done "socket.request.max.bytes": Int = "104857600", AtLeast(1), High, ReadOnly;
        "Largest request frame that is accepted; at most half of the memory for requests, unless queued.max.request.bytes is set."
    done "socket.send.buffer.bytes": Int = "102400", Any, High, ReadOnly;
        "Send buffer of a socket, -1 for the system's choice."
    done "telemetry.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly;
        "Largest metrics push of a client (KIP-714)."
}
