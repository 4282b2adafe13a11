//! Tiered storage.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { REMOTE: Broker;
    done "remote.fetch.max.wait.ms": Int = "500", AtLeast(1), Medium, ClusterWide;
        "Tiered: maximum time that a Fetch waits for remote records. The download continues in the \
         background afterwards."
    done "remote.list.offsets.request.timeout.ms": Long = "30000", AtLeast(1), Medium, ClusterWide;
        "Tiered: maximum time that ListOffsets waits for remote storage, unless the request has its own \
         timeout."
    done "remote.log.index.file.cache.total.size.bytes": Long = "1073741824", AtLeast(1), Low, ClusterWide;
        "Tiered: maximum size of the cache of remote indexes."
    done "remote.log.index.file.cache.ttl.ms": Long = "900000", AtLeast(-1), Low, ReadOnly, internal;
        "Tiered: time that an unused remote index stays cached, -1 for no limit."
    done "remote.log.manager.copier.thread.pool.size": Int = "10", AtLeast(1), Medium, ClusterWide;
        "Tiered: maximum number of segments that are uploaded at once."
    done "remote.log.manager.copy.max.bytes.per.second": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide;
        "Tiered: bytes per second that this broker may upload."
    done "remote.log.manager.copy.quota.window.num": Int = "11", AtLeast(1), Medium, ReadOnly;
        "Tiered: samples kept for the upload quota."
    done "remote.log.manager.copy.quota.window.size.seconds": Int = "1", AtLeast(1), Medium, ReadOnly;
        "Tiered: length of a sample of the upload quota."
    done "remote.log.manager.expiration.thread.pool.size": Int = "10", AtLeast(1), Medium, ClusterWide;
        "Tiered: maximum number of partitions whose remote segments are deleted at once."
    done "remote.log.manager.fetch.max.bytes.per.second": Long = "9223372036854775807", AtLeast(1), Medium, ClusterWide;
        "Tiered: bytes per second that this broker may read from remote storage."
    done "remote.log.manager.fetch.quota.window.num": Int = "11", AtLeast(1), Medium, ReadOnly;
        "Tiered: samples kept for the read quota."
    done "remote.log.manager.fetch.quota.window.size.seconds": Int = "1", AtLeast(1), Medium, ReadOnly;
        "Tiered: length of a sample of the read quota."
    needless "remote.log.manager.follower.thread.pool.size": Int = "2", AtLeast(1), Medium, ClusterWide;
        "Tiered: threads that tell followers which segments have been uploaded. Ottla's followers look that \
         up themselves."
    done "remote.log.manager.task.interval.ms": Long = "30000", AtLeast(1), Low, ReadOnly;
        "Tiered: interval at which leaders check for segments to upload or delete."
    done "remote.log.manager.task.retry.backoff.max.ms": Long = "30000", AtLeast(1), Low, ReadOnly, internal;
        "Tiered: maximum backoff after a failed upload or deletion."
    done "remote.log.manager.task.retry.backoff.ms": Long = "500", AtLeast(1), Low, ReadOnly, internal;
        "Tiered: initial backoff after a failed upload or deletion."
    done "remote.log.manager.task.retry.jitter": Double = "0.2", Fraction(0.0, 0.5), Low, ReadOnly, internal;
        "Tiered: random jitter of the retry backoff, as a fraction of it."
    needless "remote.log.manager.thread.pool.size": Int = "2", AtLeast(1), Medium, ReadOnly;
        "Tiered: older name of remote.log.manager.follower.thread.pool.size. Ottla has no such threads."
    needless "remote.log.metadata.custom.metadata.max.bytes": Int = "128", AtLeast(0), Low, ReadOnly;
        "Tiered: maximum bytes of custom metadata per segment. Ottla writes none."
    done "remote.log.metadata.manager.class.name": String = "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager", NonEmpty, Medium, ReadOnly;
        "Tiered: Java class that keeps the metadata of remote segments. A broker with tiered storage accepts only the default."
    needless "remote.log.metadata.manager.class.path": String = null, Any, Medium, ReadOnly;
        "Tiered: class path of the metadata manager. Ottla loads no Java classes."
    done "remote.log.metadata.manager.impl.prefix": String = "rlmm.config.", NonEmpty, Medium, ReadOnly;
        "Tiered: prefix of remote.log.metadata.topic.num.partitions, .replication.factor and .min.isr."
    done "remote.log.metadata.manager.listener.name": String = null, NonEmpty, Medium, ReadOnly;
        "Tiered: listener through which brokers reach the topic __remote_log_metadata. It is ignored unless it has the inter-broker listener's security protocol."
    done "remote.log.reader.max.pending.tasks": Int = "100", AtLeast(1), Medium, ReadOnly;
        "Tiered: maximum number of queued remote reads."
    done "remote.log.reader.threads": Int = "10", AtLeast(1), Medium, ClusterWide;
        "Tiered: limits concurrent remote reads. Up to three times this many downloads run at once."
    done "remote.log.storage.manager.class.name": String = null, NonEmpty, Medium, ReadOnly;
        "Tiered: plugin whose settings specify the remote storage, as an alternative to \
         ottla.remote.storage.url. Only io.aiven.kafka.tieredstorage.RemoteStorageManager is accepted."
    needless "remote.log.storage.manager.class.path": String = null, Any, Medium, ReadOnly;
        "Tiered: class path of the storage manager. Ottla loads no Java classes."
    done "remote.log.storage.manager.impl.prefix": String = "rsm.config.", NonEmpty, Medium, ReadOnly;
        "Tiered: prefix of the settings of Aiven's plugin."
    done "remote.log.storage.system.enable": Boolean = "false", Any, Medium, ReadOnly;
        "Enables tiered storage, on brokers and controllers. The default is true if ottla.remote.storage.url is set."
}
