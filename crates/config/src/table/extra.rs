//! Broker keys that Kafka defines outside its broker configuration: keys of the authorizer, and throttles.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { EXTRA: Broker;
    done "allow.everyone.if.no.acl.found": Unknown = null, Any, Medium, ReadOnly, internal;
        "Allows everyone to use resources that have no ACLs."
    done "follower.replication.throttled.rate": Long = "9223372036854775807", AtLeast(0), Medium, ClusterWide, internal;
        "Bytes per second that the throttled replicas on this broker may fetch."
    done "leader.replication.throttled.rate": Long = "9223372036854775807", AtLeast(0), Medium, ClusterWide, internal;
        "Bytes per second that this broker may send to throttled replicas."
    done "replica.alter.log.dirs.io.max.bytes.per.second": Long = "9223372036854775807", AtLeast(0), Medium, ClusterWide, internal;
        "Bytes per second that replica moves between this broker's log directories may copy."
    done "super.users": Unknown = null, Any, Medium, ReadOnly, internal;
        "Principals that may do everything, separated by semicolons: User:admin;User:kafka."
}

keys! { ADDRESS_QUOTA: Quota;
    done "connection_creation_rate": Int = "2147483647", AtLeast(1), Medium, Dynamic;
        "Maximum number of new connections per second from one address."
}
