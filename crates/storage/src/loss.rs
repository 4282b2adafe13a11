//! Stores that a log has lost records, and finds logs whose directories are gone.
//!
//! A new checkpoint describes the damaged log as it is. So the loss has an entry of its own, which stays
//! until the log's owner has the records again.

use std::{collections::HashSet, ops::ControlFlow};

use ottla_replica_core::{Holes, recovery::Loss};
use ottla_types::{METADATA_TOPIC, Offset, TopicId, TopicPartition};

use crate::{
    checkpoint::Checkpoint,
    codec::Reader,
    fault::Fault,
    log::Log,
    names,
    reader::SharedDir,
    shared::Losses,
    start::Start,
    store::{Family, Store},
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
    let mut reader = Reader(value);
    let topic_id = TopicId(uuid::Uuid::from_slice(reader.bytes(16)?).ok()?);
    let synced = reader.i64()?;
    let hole = reader.i64()?;
    Some((topic_id, Loss { synced, hole: (hole >= 0).then_some(hole) }))
}

impl Log {
    /// Returns the records that this log has lost, as this start or an earlier one has found.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.loss.as_deref().copied()
    }

    /// Stores a loss, or that it is over. Changes of a hole are synced: a start must neither miss a hole, nor
    /// take new records for old ones behind it.
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn set_loss(&mut self, loss: Option<Loss>) -> Result<(), Fault> {
        if loss == self.loss() {
            return Ok(());
        }
        let key = names::loss_key(self.partition());
        let mut changes = self.reader.shared.store.changes();
        match loss {
            Some(Loss { synced, hole }) => {
                let id = self.topic_id().0.into_bytes();
                let value = [&id[..], &synced.to_le_bytes(), &hole.unwrap_or(-1).to_le_bytes()].concat();
                changes.put(Family::Index, &key, &value);
            }
            None => changes.delete(Family::Index, &key),
        }
        let hole = |loss: Option<Loss>| loss.and_then(|loss| loss.hole);
        if hole(loss) == hole(self.loss()) {
            self.reader.shared.commit_to_sync(changes)?
        } else {
            changes.commit_synced()?
        }
        self.loss = loss.map(Box::new);
        Ok(())
    }

    /// Reads the holes of elected logs (docs/adr/0069). The list is empty if none is stored for this topic.
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn holes(&self) -> Result<Holes, Fault> {
        let key = names::holes_key(self.partition());
        let value = self.reader.shared.store.get(Family::Index, &key)?.unwrap_or_default();
        Ok(value.strip_prefix(self.topic_id().0.as_bytes()).and_then(Holes::decode).unwrap_or_default())
    }

    /// Stores the holes of elected logs, if they have changed. Syncs the store if `syncs` is set.
    ///
    /// # Errors
    /// [`Fault`] if the store fails.
    pub fn set_holes(&self, holes: &Holes, syncs: bool) -> Result<(), Fault> {
        if self.holes()? == *holes {
            return Ok(());
        }
        let value = [&self.topic_id().0.as_bytes()[..], &holes.encode()].concat();
        let mut changes = self.reader.shared.store.changes();
        changes.put(Family::Index, &names::holes_key(self.partition()), &value);
        if syncs { changes.commit_synced() } else { changes.commit() }
    }

    /// Combines the loss that this start has found with a stored one, and reports the result.
    pub(crate) fn note_loss(&mut self, found: Option<Loss>) -> Result<(), Fault> {
        let stored = self.reader.shared.losses.get(self.partition());
        let is_ours = |id: TopicId| id == self.topic_id() || id.is_zero() || self.topic_id().is_zero();
        self.loss = stored.filter(|(id, _)| is_ours(*id)).map(|(_, loss)| Box::new(*loss));
        let Some(loss) = Loss::merge(self.loss(), found, self.log_end()) else { return Ok(()) };
        let partition = self.partition();
        let path = self.reader.path();
        let what = match (loss.hole, found) {
            (_, None) => "an earlier start has found that, and they are not fetched yet".to_owned(),
            (Some(hole), _) => format!("{} lacks offset {hole}, but has later ones", path.display()),
            (None, _) => {
                format!(
                    "{} ends at offset {}, but had {} on disk",
                    path.display(),
                    self.log_end(),
                    loss.synced
                )
            }
        };
        tracing::error!(
            "{partition} has lost records: {what}. The replica fetches them from another one if it can. Check the disk"
        );
        // The owner must know of the loss, even if a full disk cannot store it.
        self.set_loss(Some(loss)).inspect_err(|_| self.loss = Some(Box::new(loss)))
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
            let earlier = shared.losses.get(&name).map_or(0, |(_, loss)| loss.synced);
            missing.push((name, checkpoint.topic_id, checkpoint.recovery_point.max(earlier)));
        }
        ControlFlow::Continue(())
    })?;
    let had_records = missing.into_iter().filter(|(.., synced)| *synced > 0);
    Ok(had_records.map(|(partition, topic_id, synced)| MissingLog { partition, topic_id, synced }).collect())
}
