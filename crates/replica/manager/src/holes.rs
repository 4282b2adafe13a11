//! Compares the holes of two logs, and serves the batches after a hole for repairs (docs/adr/0069).

use ottla_net::{Part, blocking::block_in_place};
use ottla_replica_core::Partition;
use ottla_storage::{Fault, Log, ReadError};
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

use crate::{DiskState, Fetched, Replica, replica::Owned};

impl Replica {
    /// Replaces the records for a follower by this log's holes, if the follower has others.
    pub fn compare_holes(&self, followers: LeaderEpoch, fetched: &mut Fetched) {
        if followers != fetched.view.hole_epoch && !fetched.is_final() {
            let holes = self.peek(|owned| owned.partition.holes().clone());
            *fetched = Fetched { holes: Some(holes), ..Fetched::empty(fetched.view, ErrorCode::NONE) };
        }
    }

    /// Completes the response for a repair. Syncs its batches, because the damaged replica may give up its
    /// own copies next. Adds batches that no leader has confirmed, if the response has no others.
    pub fn serve_repair(&self, from: Offset, max_bytes: usize, fetched: &mut Fetched) {
        let is_usable = !self.is_offline() && self.disk_state() == DiskState::Answers;
        let end = fetched.end;
        if end > self.place().reader.recovery_point() {
            let sync = || self.read_log(|log| log.sync_up_to(end).map_err(ReadError::Fault));
            // Unsynced batches still replace damaged ones, but no replica starts over from a stale source.
            fetched.view.is_stale |= !is_usable || block_in_place(sync).is_err();
        }
        if !is_usable || !fetched.view.may_have_unconfirmed(from) {
            return;
        }
        let read = || self.read_log(|log| Ok(log.read_unconfirmed(from, max_bytes)));
        if let Ok(Some(batches)) = block_in_place(read) {
            *fetched = Fetched { bytes: batches.len(), ..Fetched::empty(fetched.view, ErrorCode::NONE) };
            fetched.records.push(Part::Bytes(batches));
        }
    }

    /// Prepares a follower that has just got a hole from its leader.
    pub(crate) fn took_hole(&self, owned: &mut Owned, hole: Offset) {
        // The leader may have removed tombstones for records that this log still has.
        owned.must_start_over |= self.settings.load().cleanup_compact;
        tracing::warn!(
            "{} may differ from its leader from offset {hole} on, because an incomplete log was elected. The \
             replica fetches these records again",
            self.name
        );
    }
}

/// Stores the holes and the loss of a replica. After a crash in between, one of them still shows a hole.
pub(crate) fn store(log: &mut Log, partition: &Partition) -> Result<(), Fault> {
    if partition.loss().is_some() {
        log.set_loss(partition.loss())?;
    }
    // Thousands of elections must not wait for a sync each. The end of a leader's hole syncs the store below.
    // Its lost tail matters only after a new log start, which the store gets later.
    log.set_holes(partition.holes(), partition.leads().is_none())?;
    log.set_loss(partition.loss())
}
