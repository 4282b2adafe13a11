//! The operations that coordinators need on the log of their internal topic.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_records::{Batch, Codec};
use ottla_replica_manager::DiskState;
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

/// Completes when all in-sync replicas have an appended batch. Fails if this broker loses the partition
/// first.
pub type Durable = BoxFuture<'static, Result<(), ErrorCode>>;

/// The batches of a partition, in the order of the log.
pub type BatchIterator = Box<dyn Iterator<Item = Result<Batch, ErrorCode>> + Send>;

/// The partitions of an internal topic on this broker. Tests use a log in memory.
pub trait TopicLog: Send + Sync + 'static {
    /// Appends one batch to a partition that this broker leads in `epoch`.
    ///
    /// Returns when the batch is written. The result completes when the batch is durable; `None` means that
    /// the batch is durable now.
    ///
    /// # Errors
    /// Kafka's error code if the log refused the batch and wrote nothing.
    fn append(
        &self,
        partition: i32,
        epoch: LeaderEpoch,
        origin: Origin,
        batch: Bytes,
    ) -> Result<Option<Durable>, ErrorCode>;

    /// Returns a future that completes when all in-sync replicas have every record of a partition that this
    /// broker leads in `epoch`.
    ///
    /// A new leader may hold records that its predecessor could not replicate. Such records may still be lost
    /// until they are replicated, so no response may depend on them. `None` means that there is nothing to
    /// wait for.
    ///
    /// # Errors
    /// If this broker does not lead the partition in that epoch.
    fn fully_replicated(&self, partition: i32, epoch: LeaderEpoch) -> Result<Option<Durable>, ErrorCode>;

    /// True if this broker's session with the controller has ended, so that other brokers may have taken over
    /// its partitions without its knowledge.
    fn may_be_deposed(&self) -> bool {
        false
    }

    /// True if this broker leads a partition in `epoch`, and its records are durable without other brokers.
    fn commits_alone(&self, _partition: i32, _epoch: LeaderEpoch) -> bool {
        false
    }

    /// Returns how long a request waits until its records are durable. After that time, the request fails.
    fn commit_timeout(&self) -> Duration;

    /// Returns the codec for new batches.
    fn codec(&self) -> Codec {
        Codec::None
    }

    /// Returns the log start offset and the log end offset of a partition.
    ///
    /// # Errors
    /// If this broker has no replica of the partition.
    fn bounds(&self, partition: i32) -> Result<Range<Offset>, ErrorCode>;

    /// Returns the batches of a partition, starting with the one that contains `from`. Blocks.
    ///
    /// # Errors
    /// If this broker has no replica of the partition. After an item that is an error, no more items follow.
    fn batches(&self, partition: i32, from: Offset) -> Result<BatchIterator, ErrorCode>;

    /// Advances the log start offset of a partition that this broker leads to `offset`. Followers do the same
    /// later. Blocks.
    ///
    /// # Errors
    /// If this broker does not lead the partition, or its disk fails.
    fn delete_before(&self, partition: i32, offset: Offset) -> Result<(), ErrorCode>;

    /// Returns the state of the disk that holds a partition.
    fn disk_state(&self, _partition: i32) -> DiskState {
        DiskState::Healthy
    }
}
