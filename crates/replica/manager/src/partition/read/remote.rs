//! Reads for Fetch that begin before the local log, and are served by tiered storage (KIP-405).

use std::task::Poll;

use bytes::Bytes;
use ottla_net::FramePart;
use ottla_replica_core::{FetchPosition, PartitionView};
use ottla_types::ErrorCode;

use super::{FetchIsolation, ReadRequest, ReadResult};
use crate::{RemoteRead, RemoteRecords, Replica};

impl Replica {
    /// Reads from an offset before the local log start.
    pub(super) fn read_remote(&self, view: PartitionView, request: &ReadRequest) -> ReadResult {
        let ReadRequest { position, max_bytes, at_least_one_batch, reader } = *request;
        if matches!(reader, FetchIsolation::Follower(_)) {
            return ReadResult::empty(view, ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
        }
        let from = position.from;
        let wants_aborted = reader == FetchIsolation::Committed;
        let offsets = from..view.local_start.min(reader.bound(&view));
        let read = RemoteRead { offsets, max_bytes, at_least_one_batch, wants_aborted };
        let empty_result =
            ReadResult { aborted: wants_aborted.then(Vec::new), ..ReadResult::empty(view, ErrorCode::NONE) };
        let records = self.remote().map(|remote| remote.read(self, &self.lineage_of(&view), &read));
        let RemoteRecords { parts, end, mut aborted } = match records {
            Some(Poll::Ready(Ok(records))) => records,
            None | Some(Poll::Pending) => return ReadResult { is_loading: true, ..empty_result },
            // The records were deleted in the meantime, so a new read reports that the offset is out of
            // range.
            Some(Poll::Ready(Err(_))) if self.view().log_start > from => return self.read(request),
            Some(Poll::Ready(Err(code))) => return ReadResult::empty(view, code),
        };
        // If compaction has left no records in the range, continue after it.
        if parts.is_empty() {
            let position = FetchPosition { from: end, ..position };
            return if end > from { self.read(&ReadRequest { position, ..*request }) } else { empty_result };
        }
        // A transaction with remote records may have its abort marker in the local log, so merge both lists.
        if wants_aborted {
            let Some(mut local_aborted) = self.aborted(from..end) else {
                return ReadResult::empty(view, ErrorCode::KAFKA_STORAGE_ERROR);
            };
            // If a segment was offloaded meanwhile, its abort markers may be in neither list, so read again.
            if self.is_offloaded(view.local_start, &view) {
                return self.read(request);
            }
            // Take the transactions with local markers from the local list, and all others from the remote
            // one.
            local_aborted.retain(|transaction| transaction.last_offset >= view.local_start);
            aborted.retain(|transaction| {
                local_aborted.iter().all(|local| local.first_offset != transaction.first_offset)
            });
            aborted.extend(local_aborted);
        }
        let bytes = parts.iter().map(Bytes::len).sum();
        let records = parts.into_iter().map(FramePart::Bytes).collect();
        ReadResult { records, bytes, end, aborted: wants_aborted.then_some(aborted), ..empty_result }
    }
}
