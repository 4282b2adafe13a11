//! Callbacks for the owner of the logs while they are loaded.

use std::sync::Arc;

use ottla_records::{Batch, BatchHeader};
use ottla_types::{Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::{config::LogConfig, error::StorageError, log::Log, recovery::loss::MissingLog};

/// Receives the logs of a log directory while [`crate::LogDir::load`] opens them on several threads.
pub trait Loader: Sync {
    /// Called once per log, on a recovery thread, before the log is opened.
    ///
    /// `topic_id` is [`TopicId::ZERO`] if the log's `partition.metadata` is missing; see [`Log::adopt`].
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader>;

    /// Called for a future log: a copy that will replace the partition's log in another log directory. Return
    /// `None` to leave the log unopened and unchanged. A corrupt future log is renamed to `-stray`, because
    /// another copy exists.
    fn begin_future(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> Option<Box<dyn PartitionLoader>> {
        let _ = (partition, topic_id);
        None
    }

    /// Called for a log that was in this log directory during the last run, but whose directory is gone. It
    /// may have moved to another log directory. See
    /// [`LogDir::forget_missing`](crate::LogDir::forget_missing).
    fn missing(&self, log: MissingLog) {
        let _ = log;
    }

    /// Called if a log cannot be opened. Its directory stays unchanged, and loading continues with the other
    /// logs.
    ///
    /// # Errors
    /// Return the error to stop loading, as the default implementation does.
    fn failed(&self, partition: &TopicPartition, error: StorageError) -> Result<(), StorageError> {
        let _ = partition;
        Err(error)
    }
}

/// Rebuilds one log's producer states, which the log's owner keeps in memory.
///
/// The calls come in this order: `restore` if there is a snapshot, `batch` for every batch after the
/// snapshot, then `done`. If there is no snapshot, or `restore` returns false, `batch` gets every batch of
/// the log. Batches after the last one with a producer id may be left out.
pub trait PartitionLoader: Send {
    /// Returns the log's settings. [`Log::update_config`] can change them later.
    fn config(&self) -> Arc<LogConfig>;
    /// Restores the producers from a snapshot that covers all batches before `offset`. The snapshot was
    /// stored with [`Log::set_producer_snapshot`]. An empty snapshot means that no batch before `offset` came
    /// from a producer with an id. Returns false if the snapshot cannot be decoded.
    fn restore(&mut self, offset: Offset, snapshot: &[u8]) -> bool;
    /// Receives a batch of the log. `control` is the whole batch if it is a control batch.
    fn batch(&mut self, header: &BatchHeader, control: Option<&Batch>);
    /// Receives the open log.
    fn done(self: Box<Self>, log: Log);
}

/// A loader that only collects the logs.
#[derive(Debug, Default)]
pub struct CollectingLoader {
    config: Arc<LogConfig>,
    logs: Arc<Mutex<Vec<Log>>>,
}

impl CollectingLoader {
    /// Creates a loader that opens every log with `config`.
    #[must_use]
    pub fn new(config: LogConfig) -> Self {
        Self { config: Arc::new(config), logs: Arc::default() }
    }

    /// Returns the logs, ordered by partition.
    #[must_use]
    pub fn into_logs(self) -> Vec<Log> {
        let mut logs = std::mem::take(&mut *self.logs.lock());
        logs.sort_by(|a, b| a.partition().cmp(b.partition()));
        logs
    }
}

impl Loader for CollectingLoader {
    fn begin(&self, _: &TopicPartition, _: TopicId) -> Box<dyn PartitionLoader> {
        Box::new(Self { config: Arc::clone(&self.config), logs: Arc::clone(&self.logs) })
    }
}

impl PartitionLoader for CollectingLoader {
    fn config(&self) -> Arc<LogConfig> {
        Arc::clone(&self.config)
    }

    fn restore(&mut self, _: Offset, _: &[u8]) -> bool {
        true
    }

    fn batch(&mut self, _: &BatchHeader, _: Option<&Batch>) {}

    fn done(self: Box<Self>, log: Log) {
        self.logs.lock().push(log);
    }
}

/// Statistics about the loading of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// Number of opened logs.
    pub logs: usize,
    /// Number of logs whose batches were verified, after an unclean shutdown or because Kafka wrote them.
    pub recovered: usize,
    /// Bytes with verified checksums.
    pub checked_bytes: u64,
    /// Bytes truncated from corrupt or incomplete ends of logs.
    pub truncated_bytes: u64,
}

impl LoadReport {
    pub(crate) fn add(&mut self, other: Self) {
        self.logs += other.logs;
        self.recovered += other.recovered;
        self.checked_bytes += other.checked_bytes;
        self.truncated_bytes += other.truncated_bytes;
    }
}
