//! Transactions and producer ids.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { TRANSACTIONS: Broker;
    done "add.partitions.to.txn.retry.backoff.max.ms": Int = "100", AtLeast(0), High, ReadOnly;
        "Longest time that new partitions of a transaction wait until the previous transaction is complete."
    done "add.partitions.to.txn.retry.backoff.ms": Int = "20", AtLeast(1), High, ReadOnly;
        "Longest wait between two attempts to add partitions while the previous transaction is not complete. The first wait is 1 ms."
    done "producer.id.expiration.check.interval.ms": Int = "600000", AtLeast(1), Low, ReadOnly, internal;
        "Interval between checks for idle producer ids."
    done "producer.id.expiration.ms": Int = "86400000", AtLeast(1), Low, ClusterWide;
        "Time that the state of an idle producer id is kept."
    needless "producer.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly;
        "Requests between two purges of Kafka's Produce purgatory. Ottla does not need it."
    done "transaction.abort.timed.out.transaction.cleanup.interval.ms": Int = "10000", AtLeast(1), Low, ReadOnly;
        "Interval between the checks that abort transactions after their timeout."
    done "transaction.max.timeout.ms": Int = "900000", AtLeast(1), High, ReadOnly;
        "Longest transaction timeout a producer may ask for."
    done "transaction.partition.verification.enable": Boolean = "true", Any, Low, ClusterWide;
        "Verifies that a partition was added to the transaction before transactional records are appended to \
         it (KIP-890)."
    needless "transaction.remove.expired.transaction.cleanup.interval.ms": Int = "3600000", AtLeast(1), Low, ReadOnly;
        "Interval between Kafka's checks for expired transactional ids. Ottla removes them as they expire."
    needless "transaction.state.log.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly;
        "Batch size for loading transaction state. Ottla chooses its own read size."
    done "transaction.state.log.min.isr": Int = "2", AtLeast(1), High, ReadOnly;
        "Minimum number of in-sync replicas for writes to __transaction_state."
    done "transaction.state.log.num.partitions": Int = "50", AtLeast(1), High, ReadOnly;
        "Number of partitions of __transaction_state."
    done "transaction.state.log.replication.factor": Short = "3", AtLeast(1), High, ReadOnly;
        "Replication factor of __transaction_state."
    done "transaction.state.log.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly;
        "Segment size of __transaction_state."
    needless "transaction.two.phase.commit.enable": Boolean = "false", Any, Low, ReadOnly;
        "Allows two-phase commit (KIP-939), which needs the unstable version 6 of InitProducerId. Ottla serves only stable versions, as Kafka does outside of tests."
    done "transactional.id.expiration.ms": Int = "604800000", AtLeast(1), High, ReadOnly;
        "Time after which an idle transactional id is removed."
}
