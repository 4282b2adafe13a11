//! Stores that a log has lost records, and finds logs whose directories are gone.
//!
//! A checkpoint describes a log as it is. So the loss has an entry of its own, which stays until the log's
//! owner has the records again.

use std::{collections::HashSet, ops::ControlFlow};

use ottla_storage_core::recovery::Loss;
use ottla_types::{METADATA_TOPIC, Offset, TopicId, TopicPartition};

use crate::{
    error::Fault,
    log::{
        Log,
        checkpoint::Checkpoint,
        dir_state::Losses,
        reader::{LogReader, SharedDir},
    },
    names,
    store::{Family, Store, clean_shutdown::Start},
};

/// A log that had records, and whose directory is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingLog {
    /// The partition.
    pub partition: TopicPartition,
    /// Id of its topic; [`TopicId::ZERO`] if it is unknown.
    pub topic_id: TopicId,
    /// The log had all records before this offset on disk.
    pub synced: Offset,
}

/// Reads all losses.
pub(crate) fn read_all(store: &Store) -> Result<Losses, Fault> {
    let mut losses = Losses::new();
    store.scan(Family::Index, names::LOSSES.start, names::LOSSES.end, |key, value| {
        losses.extend(names::parse_key(key).zip(decode(value)));
        ControlFlow::Continue(())
    })?;
    Ok(losses)
}

fn decode(value: &[u8]) -> Option<(TopicId, Loss)> {
    let (id, mut rest) = value.split_first_chunk()?;
    // An entry of another version still shows that the log is broken.
    let loss = Loss::read(&mut rest).flatten().unwrap_or(Loss::Salvaged { former_start: None, gap: 0 });
    Some((TopicId(uuid::Uuid::from_bytes(*id)), loss))
}

impl SharedDir {
    /// Returns the loss that an earlier run has stored for this log.
    pub(crate) fn stored_loss(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<Loss> {
        let is_meant = |id: TopicId| id == topic_id || id.is_zero() || topic_id.is_zero();
        self.losses.get(partition).filter(|(id, _)| is_meant(*id)).map(|(_, loss)| *loss)
    }

    /// Stores a loss and syncs it, because a start must not take a broken log for a whole one. The end of a
    /// loss only waits for the next [`sync_store`](Self::sync_store).
    pub(crate) fn store_loss(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        loss: Option<Loss>,
    ) -> Result<(), Fault> {
        let key = names::loss_key(partition);
        let mut changes = self.store.changes();
        if loss.is_none() {
            changes.delete(Family::Index, &key);
            return self.commit_to_sync(changes);
        }
        let mut value = topic_id.0.as_bytes().to_vec();
        Loss::write(loss, &mut value);
        changes.put(Family::Index, &key, &value);
        changes.commit_synced()
    }
}

impl Log {
    /// Returns the records that this log has lost, as this start or an earlier one has found.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.loss.as_deref().copied()
    }

    /// True if this empty log only stands in for files that contradict their checkpoint. It must get no
    /// records before [`set_aside`](Self::set_aside).
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.reader.state.read().closed.is_some()
    }

    /// Stores a loss, or that it is over. The latter survives a power cut only after
    /// [`LogDir::sync_store`](crate::LogDir::sync_store).
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn set_loss(&mut self, loss: Option<Loss>) -> Result<(), Fault> {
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
    pub fn problem(&self) -> Option<String> {
        self.state.read().closed.as_ref().map(|closed| closed.problem.clone())
    }
}

/// Returns the logs that the last run has left, except those in `present`.
pub(crate) fn missing(
    shared: &SharedDir,
    present: &HashSet<&TopicPartition>,
) -> Result<Vec<MissingLog>, Fault> {
    let is_gone = |name: &TopicPartition| !present.contains(name) && &*name.topic != METADATA_TOPIC;
    let mut missing = Vec::new();
    if shared.start == Start::ForeignClean {
        let gone = shared.texts.recovery_points.iter().filter(|(name, _)| is_gone(name));
        missing.extend(gone.map(|(name, synced)| (name.clone(), TopicId::ZERO, *synced)));
    }
    shared.store.scan(Family::Index, names::CHECKPOINTS.start, names::CHECKPOINTS.end, |key, value| {
        if let Some(name) = names::parse_key(key).filter(is_gone)
            && let Some(checkpoint) = Checkpoint::from_bytes(value)
        {
            // A log that was being refilled has had records, whatever its checkpoint says.
            let earlier = Offset::from(shared.losses.contains_key(&name));
            missing.push((name, checkpoint.topic_id, checkpoint.recovery_point.max(earlier)));
        }
        ControlFlow::Continue(())
    })?;
    let had_records = missing.into_iter().filter(|(.., synced)| *synced > 0);
    Ok(had_records.map(|(partition, topic_id, synced)| MissingLog { partition, topic_id, synced }).collect())
}
