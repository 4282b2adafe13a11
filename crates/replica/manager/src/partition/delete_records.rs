//! DeleteRecords: deletes the records before an offset, on all replicas (KIP-107).

use std::sync::Arc;

use ottla_replica_core::Effects;
use ottla_types::{ErrorCode, Offset};

use super::ReplicaState;
use crate::{PendingAck, Replica, purgatory::pending_ack::AckState};

/// Deletes records. See `ReplicaManager::delete_records`.
pub(crate) fn delete_records(deletions: &[(&Replica, Offset)]) -> Vec<Result<PendingAck, ErrorCode>> {
    let mut results: Vec<_> =
        deletions.iter().map(|(replica, before)| replica.delete_records(*before)).collect();
    // All log start offsets were advanced first, so that one sync covers all partitions of a log directory.
    for ((replica, _), result) in deletions.iter().zip(&mut results) {
        if result.is_ok() && !replica.sync_log_start() {
            *result = Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
    }
    results
}

impl Replica {
    /// Advances the log start offset to `before`, without a sync.
    fn delete_records(&self, before: Offset) -> Result<PendingAck, ErrorCode> {
        if self.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.change(|state, effects| {
            let to = state.partition.start_after_deletion(before);
            let settings = self.settings.load();
            let only_compacts = settings.cleanup_compact && !settings.cleanup_delete;
            let is_refused = only_compacts || state.partition.check_writable().is_err();
            // A broker that does not lead returns that error instead, so that the client goes to the leader.
            if is_refused && to != Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) {
                return Err(ErrorCode::POLICY_VIOLATION);
            }
            let to = to?;
            if !self.advance_log_start(state, effects, to) {
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            if state.partition.low_watermark() >= to {
                return Ok(PendingAck::DONE);
            }
            let pending = AckState::new(1);
            // Drop the entries of requests that have timed out, which only this list still refers to.
            state.deletions.retain(|(_, waiting)| Arc::strong_count(waiting) > 1);
            state.deletions.push((to, Arc::clone(&pending)));
            Ok(PendingAck(Some(pending)))
        })
    }

    /// Syncs the new log start offsets of all logs in the replica's log directory. False if the disk fails.
    pub(crate) fn sync_log_start(&self) -> bool {
        self.on_disk(|| self.location().dir.storage.sync_store()).is_some()
    }

    /// Returns the lowest log start offset of the replicas that a deletion waits for; -1 on a follower.
    #[must_use]
    pub fn low_watermark(&self) -> Offset {
        self.with(|state| if self.view().is_leader { state.partition.low_watermark() } else { -1 })
    }

    /// Advances the log start offset to `to`, unless it is already there. False if the disk fails.
    pub(crate) fn advance_log_start(
        &self,
        state: &mut ReplicaState,
        effects: &mut Effects,
        to: Offset,
    ) -> bool {
        effects.advance_log_start = Some(to);
        self.perform(state, effects);
        state.partition.log_start() >= to
    }

    /// Completes the deletions that all replicas have performed.
    pub(crate) fn complete_deletions(&self, state: &mut ReplicaState) {
        if state.deletions.is_empty() {
            return;
        }
        let low_watermark = state.partition.low_watermark();
        for (_, done) in state.deletions.extract_if(.., |(to, _)| *to <= low_watermark) {
            done.complete_step();
        }
    }
}
