//! Carries out the effects that change a log. The broker and the simulation both run this code.

use ottla_storage_core::{ProducerTable, RemotePrefix};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{Effects, Event, Partition};

/// The operations on a replica's log that [`Effects`] require. `partition` is the state before the change,
/// and a result of `None` means that the change has failed.
pub trait ReplicaLog {
    /// Moves all segments to a `-stray` directory, and stores that the log is being resynced.
    fn move_to_stray(&mut self, partition: &Partition) -> Option<()>;
    /// Gives all batches from the offset `from` on another leader epoch.
    fn restamp(&mut self, from: Offset, epoch: LeaderEpoch) -> Option<()>;
    /// Truncates the log, and returns the producers of the remaining records.
    fn truncate_to(&mut self, partition: &Partition, end: Offset) -> Option<ProducerTable>;
    /// Removes all records, and continues at the offset `at`.
    fn reset_to(&mut self, partition: &Partition, at: Offset) -> Option<()>;
    /// Removes all records, and continues after the remote ones.
    fn start_from(&mut self, partition: &Partition, prefix: &RemotePrefix) -> Option<()>;
    /// Records that a leader epoch begins at `start`.
    fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset);
    /// Deletes the records before `to`.
    fn advance_start(&mut self, partition: &Partition, to: Offset) -> Option<()>;
    /// Stores [`Partition::loss`].
    fn store_loss(&mut self, partition: &Partition);
}

impl Partition {
    /// Takes the log changes out of `effects`, and applies them to `log`. The partition's state is updated
    /// only for the changes that succeed.
    pub fn perform(&mut self, log: &mut impl ReplicaLog, effects: &mut Effects) {
        // None of the events below depends on the time, so they are given `Millis(0)`.
        let clears_log = effects.truncate_fully_at.is_some() || effects.start_from.is_some();
        // A pending leader does not need to keep its old segments, because its comparison has shown that
        // remote storage has all their records.
        let must_keep_segments = std::mem::take(&mut effects.keeps_files) || self.must_resync();
        // If the old segments must be kept but cannot be moved, cancel the effects that would delete them.
        if clears_log
            && must_keep_segments
            && self.pending_leader_epoch().is_none()
            && log.move_to_stray(self).is_none()
        {
            effects.truncate_fully_at = None;
            effects.start_from = None;
        }
        if let Some(from) = effects.rewrite_epoch_from.take() {
            let is_done = log.restamp(from, self.leader_epoch()).is_some();
            self.on_epoch_rewritten(from, is_done, effects);
        }
        if let Some(end) = effects.truncate_to.take()
            && let Some(producers) = log.truncate_to(self, end)
        {
            self.on(Millis(0), Event::Truncated { end, producers: Box::new(producers) }, effects);
        }
        if let Some(at) = effects.truncate_fully_at.take()
            && log.reset_to(self, at).is_some()
        {
            self.on(Millis(0), Event::TruncatedFully { at }, effects);
        }
        if let Some(prefix) = effects.start_from.take()
            && log.start_from(self, &prefix).is_some()
        {
            self.on(Millis(0), Event::StartedFrom(prefix), effects);
        }
        if let Some((epoch, start)) = effects.assign_epoch.take() {
            log.assign_epoch(epoch, start);
        }
        if let Some(to) = effects.advance_log_start.take()
            && log.advance_start(self, to).is_some()
        {
            self.on(Millis(0), Event::LogStartMoved { to }, effects);
        }
        // The earlier changes may have ended the loss.
        if std::mem::take(&mut effects.store_loss) {
            log.store_loss(self);
        }
        debug_assert!(self.offsets().is_sorted(), "the offsets are out of order: {:?}", self.offsets());
    }

    fn offsets(&self) -> [Offset; 4] {
        [self.log_start(), self.local_start(), self.high_watermark(), self.log_end()]
    }
}
