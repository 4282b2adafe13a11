//! The Kafka-format metadata log on disk: `__cluster_metadata-0` in a log directory.

use std::sync::{Arc, atomic::AtomicBool};

use ottla_records::{Batch, StampedBatch};
use ottla_storage::{CollectingLoader, Loader, Log, LogConfig, LogDir, ReadError};
use ottla_types::{LeaderEpoch, METADATA_TOPIC, Offset, TopicId, TopicPartition};

use crate::{MetadataLog, RaftError, disk::retry_temporary_errors};

/// The metadata log of a log directory.
#[derive(Debug)]
pub struct SegmentLog {
    log: Log,
    stopping: Arc<AtomicBool>,
}

impl SegmentLog {
    /// Opens or creates the log. `config` has `metadata.log.segment.bytes` and `.ms`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open(dir: &LogDir, config: LogConfig) -> Result<Self, RaftError> {
        let partition = TopicPartition::new(METADATA_TOPIC, 0);
        let collect = CollectingLoader::new(config);
        let loader = collect.begin(&partition, TopicId::METADATA);
        dir.open_log(&partition, TopicId::METADATA, loader)?;
        let log = collect.into_logs().pop().expect("one log was opened");
        Ok(Self { log, stopping: Arc::default() })
    }

    /// Returns the log's directory, which also holds checkpoints and `quorum-state`.
    pub fn path(&self) -> std::path::PathBuf {
        self.log.reader().path()
    }

    /// Returns the reader that serves Fetch requests for the metadata log.
    pub fn reader(&self) -> Arc<ottla_storage::LogReader> {
        self.log.reader()
    }

    /// Returns a flag to set at shutdown. Appends and syncs then fail instead of waiting for disk space or a
    /// file descriptor.
    pub fn stopping(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.stopping)
    }

    /// Syncs the log, but returns false instead of waiting if the process is out of file descriptors.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn try_sync(&mut self) -> Result<bool, RaftError> {
        match self.log.flush() {
            Ok(_) => Ok(true),
            Err(error) if error.is_out_of_descriptors() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl MetadataLog for SegmentLog {
    fn start(&self) -> Offset {
        self.log.log_start()
    }

    fn end(&self) -> Offset {
        self.log.log_end()
    }

    fn append(&mut self, batches: &[StampedBatch]) -> Result<(), RaftError> {
        retry_temporary_errors(&self.stopping, || {
            // An earlier attempt may have written the first batches.
            let end = self.log.log_end();
            let written = batches.partition_point(|batch| batch.header.base_offset < end);
            self.log.append(&batches[written..])
        })?;
        self.log.set_high_watermark(self.log.log_end());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), RaftError> {
        retry_temporary_errors(&self.stopping, || self.log.flush())?;
        Ok(())
    }

    fn read(
        &self,
        from: Offset,
        each: &mut dyn FnMut(Batch) -> Result<(), RaftError>,
    ) -> Result<(), RaftError> {
        if from >= self.log.log_end() {
            return Ok(());
        }
        let mut next = from;
        for batch in self.log.reader().batches_from(from) {
            let batch = batch.map_err(|error| match error {
                ReadError::StorageError(ottla_storage::StorageError::Segment { what, .. }) => {
                    RaftError::Corrupt { offset: next, why: what.into() }
                }
                error => RaftError::Log(error.to_string()),
            })?;
            next = batch.header.next_offset();
            each(batch)?;
        }
        Ok(())
    }

    fn epoch_at(&self, offset: Offset) -> Result<Option<LeaderEpoch>, RaftError> {
        Ok(self.log.reader().header_at(offset)?.map(|header| header.partition_leader_epoch))
    }

    fn truncate(&mut self, end: Offset) -> Result<(), RaftError> {
        Ok(self.log.truncate_to(end)?)
    }

    fn reset(&mut self, start: Offset) -> Result<(), RaftError> {
        Ok(self.log.truncate_fully_and_start_at(start)?)
    }

    fn advance_start(&mut self, start: Offset) -> Result<(), RaftError> {
        // The metadata log has no producer state to store with the new start offset.
        self.log.advance_log_start(start, b"")?;
        // Older records are in a snapshot, so whole segments of them can be deleted.
        self.log.delete_below_start()?;
        Ok(())
    }

    fn size(&self) -> u64 {
        self.log.reader().size()
    }
}
