//! Keys Kafka does not have.
//!
//! One entry per key: status, name, type, default, valid values, importance, when the value can change. The
//! description follows.

use super::keys;

keys! { OTTLA: Broker;
    done "ottla.acks.all.fsync": String = "alone", OneOf(&["alone", "always", "never"]), High, ReadOnly;
        "Syncs records to disk before it acknowledges acks=all: always, never, or alone, which means only if no other replica is in sync."
    done "ottla.http.address": String = "127.0.0.1:9404", Any, Medium, ReadOnly;
        "Host and port of the HTTP server with /metrics, /health/live and /health/ready; empty for none."
    done "ottla.log.write.mode": String = "auto", OneOf(&["auto", "buffered", "dontcache"]), Medium, ReadOnly;
        "Write mode of segments: buffered keeps written pages in the page cache, dontcache drops them, auto suits the file system."
    done "ottla.ssl.kernel.enable": Boolean = "true", Any, Low, ReadOnly;
        "Lets the kernel encrypt responses to consumers and followers if it can (kTLS), so that Fetch uses sendfile with TLS 1.3."
    done "ottla.tail.cache.bytes": Long = "33554432", AtLeast(0), Medium, ReadOnly;
        "Maximum memory per log directory for the newest records, which are served from it; grows only as readers need it."
    done "ottla.unclean.recovery.timeout.ms": Long = "300000", AtLeast(0), Medium, ReadOnly;
        "Time that the controller waits for absent replicas after a crash of all others, before it elects the most complete log."
}
