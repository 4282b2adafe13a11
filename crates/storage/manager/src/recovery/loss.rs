//! Records in the RocksDB store that a log has lost records, and finds logs whose directories are gone.
//!
//! A checkpoint describes only the current content of a log, so the next checkpoint would hide the loss. The
//! loss therefore has a separate entry, which is kept until the replica has the records again.

use std::{collections::HashSet, ops::ControlFlow};

use ottla_storage_core::recovery::LogLoss;
use ottla_types::{METADATA_TOPIC, Offset, TopicId, TopicPartition};

use crate::{
    error::StorageError,
    log::{
        Log,
        checkpoint::Checkpoint,
        dir_state::Losses,
        reader::{LogReader, SharedDir},
    },
    names,
    store::{Family, Store, clean_shutdown::LastShutdown},
};

/// A log that had records, and whose directory is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingLog {
    /// The partition.
    pub partition: TopicPartition,
    /// Id of its topic; [`TopicId::ZERO`] if it is unknown.
    pub topic_id: TopicId,
    /// The last known recovery point: all records before this offset were on disk.
    pub synced: Offset,
}

/// Reads all losses.
pub(crate) fn read_all(store: &Store) -> Result<Losses, StorageError> {
    let mut losses = Losses::new();
    store.scan(Family::Index, names::LOSSES.start, names::LOSSES.end, |key, value| {
        losses.extend(names::parse_key(key).zip(decode(value)));
        ControlFlow::Continue(())
    })?;
    Ok(losses)
}

fn decode(value: &[u8]) -> Option<(TopicId, LogLoss)> {
    let (id, mut rest) = value.split_first_chunk()?;
    // Even an entry that this version cannot decode shows that the log is incomplete.
    let loss = LogLoss::read(&mut rest).flatten().unwrap_or(LogLoss::Salvaged { former_start: None, gap: 0 });
    Some((TopicId(uuid::Uuid::from_bytes(*id)), loss))
}

impl SharedDir {
    /// Returns the loss that an earlier run has stored for this log.
    pub(crate) fn stored_loss(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<LogLoss> {
        let is_same_topic = |id: TopicId| id == topic_id || id.is_zero() || topic_id.is_zero();
        self.losses.get(partition).filter(|(id, _)| is_same_topic(*id)).map(|(_, loss)| *loss)
    }

    /// Stores a loss and syncs it, because after a restart an incomplete log must not be mistaken for a
    /// complete one. Clearing a loss is not synced until the next [`sync_store`](Self::sync_store).
    pub(crate) fn store_loss(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        loss: Option<LogLoss>,
    ) -> Result<(), StorageError> {
        let key = names::loss_key(partition);
        let mut changes = self.store.changes();
        if loss.is_none() {
            changes.delete(Family::Index, &key);
            return self.commit_to_sync(changes);
        }
        let mut value = topic_id.0.as_bytes().to_vec();
        LogLoss::write(loss, &mut value);
        changes.put(Family::Index, &key, &value);
        changes.commit_synced()
    }
}

impl Log {
    /// Returns the loss of records that was detected for this log, at this startup or an earlier one.
    #[must_use]
    pub fn loss(&self) -> Option<LogLoss> {
        self.loss.as_deref().copied()
    }

    /// True if the log's files contradict their checkpoint, and this empty log is only a placeholder for
    /// them. Nothing may be appended to it before [`move_segments_to_stray`](Self::move_segments_to_stray).
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.reader.state.read().closed.is_some()
    }

    /// Stores a loss, or clears it with `None`. Clearing survives a power failure only after
    /// [`LogDir::sync_store`](crate::LogDir::sync_store).
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn set_loss(&mut self, loss: Option<LogLoss>) -> Result<(), StorageError> {
        if loss != self.loss() {
            self.reader.shared.store_loss(self.partition(), self.topic_id(), loss)?;
            self.loss = loss.map(Box::new);
        }
        Ok(())
    }
}

impl LogReader {
    /// Describes the records that are missing from a closed log. `None` if the log is open.
    #[must_use]
    pub fn loss_description(&self) -> Option<String> {
        self.state.read().closed.as_ref().map(|closed| closed.problem.clone())
    }
}

/// Returns the logs that had records in the last run but are not in `present`.
pub(crate) fn missing(
    shared: &SharedDir,
    present: &HashSet<&TopicPartition>,
) -> Result<Vec<MissingLog>, StorageError> {
    let is_gone = |name: &TopicPartition| !present.contains(name) && &*name.topic != METADATA_TOPIC;
    let mut missing = Vec::new();
    if shared.last_shutdown == LastShutdown::KafkaClean {
        let gone = shared.kafka_checkpoints.recovery_points.iter().filter(|(name, _)| is_gone(name));
        missing.extend(gone.map(|(name, synced)| (name.clone(), TopicId::ZERO, *synced)));
    }
    shared.store.scan(Family::Index, names::CHECKPOINTS.start, names::CHECKPOINTS.end, |key, value| {
        if let Some(name) = names::parse_key(key).filter(is_gone)
            && let Some(checkpoint) = Checkpoint::from_bytes(value)
        {
            // A log that was being resynced had records before, even if its checkpoint shows none.
            let earlier = Offset::from(shared.losses.contains_key(&name));
            missing.push((name, checkpoint.topic_id, checkpoint.recovery_point.max(earlier)));
        }
        ControlFlow::Continue(())
    })?;
    let had_records = missing.into_iter().filter(|(.., synced)| *synced > 0);
    Ok(had_records.map(|(partition, topic_id, synced)| MissingLog { partition, topic_id, synced }).collect())
}
