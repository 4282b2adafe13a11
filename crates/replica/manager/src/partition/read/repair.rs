//! Answers the Fetch requests of other replicas that repair their logs.

use ottla_net::{FramePart, blocking::block_in_place};
use ottla_storage::ReadError;
use ottla_types::{ErrorCode, Offset};

use crate::{DiskState, ReadResult, Replica};

impl Replica {
    /// Completes the response to a repair fetch. Syncs the returned batches, because the corrupt replica may
    /// discard its own copies next. If the response has no batches, adds any that no leader has confirmed.
    pub fn serve_repair(&self, from: Offset, max_bytes: usize, fetched: &mut ReadResult) {
        let is_usable = !self.is_offline() && self.disk_state() == DiskState::Healthy;
        let end = fetched.end;
        if end > self.location().reader.recovery_point() {
            let sync = || self.read_log(|log| log.sync_up_to(end).map_err(ReadError::StorageError));
            // Unsynced batches are still good enough to replace corrupt ones, but marking this source as
            // stale prevents a full resync from it.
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
