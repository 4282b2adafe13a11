//! Answers the Fetch requests of other replicas that repair their logs (docs/adr/0027).
//!
//! A replica with corrupt batches fetches intact copies from the other replicas, with a Fetch request that
//! carries a special tag. If the copies do not fit, it reads the leader's whole log to verify it, and then
//! resyncs: it discards its own log and replicates it again. The Fetch handler first reads such a request
//! like a consumer's, and then calls [`Replica::serve_repair`], which adds two things:
//!
//! - The returned batches are synced (fsync), because they may soon be the only copy.
//! - If the offset is at or above this replica's high watermark, where a consumer gets nothing, the batch is
//!   searched for in *unconfirmed* data: above the high watermark, in segment files that could not be opened
//!   as a log, or in the old log that a resync has kept.

use ottla_net::{FramePart, blocking::block_in_place};
use ottla_storage::ReadError;
use ottla_types::{ErrorCode, Offset};

use crate::{DiskState, ReadResult, Replica};

impl Replica {
    /// Completes `fetched`, the result of an ordinary read from the offset `from`, for a repair.
    pub fn serve_repair(&self, from: Offset, max_bytes: usize, fetched: &mut ReadResult) {
        let is_usable = !self.is_offline() && self.disk_state() == DiskState::Healthy;
        let end = fetched.end;
        if end > self.location().reader.recovery_point() {
            let sync = || self.read_log(|log| log.sync_up_to(end).map_err(ReadError::StorageError));
            // Unsynced batches are still good enough to replace corrupt ones, but the other replica must not
            // discard its log for them. It never resyncs from a source that reports a stale high watermark,
            // so set that flag.
            fetched.view.has_stale_high_watermark |= !is_usable || block_in_place(sync).is_err();
        }
        if !is_usable || !fetched.view.may_have_unconfirmed(from) {
            return;
        }
        let read = || self.read_log(|log| Ok(log.read_unconfirmed(from, max_bytes)));
        if let Ok(Some(batches)) = block_in_place(read) {
            *fetched =
                ReadResult { bytes: batches.len(), ..ReadResult::empty(fetched.view, ErrorCode::NONE) };
            fetched.records.push(FramePart::Bytes(batches));
        }
    }
}
