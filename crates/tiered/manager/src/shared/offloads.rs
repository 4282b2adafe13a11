//! Tracks the remote segments that must be verified before a replica deletes their local copies, and those
//! that have been verified.

use std::{collections::HashMap, sync::Arc};

use ottla_storage_core::Lineage;
use ottla_tiered_core::{PartitionSegments, RemoteSegment, SegmentId};
use ottla_types::{Millis, Offset, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of a partition's segments in one verification request. The next request covers the others.
const MAX_SEGMENTS: usize = 32;
/// Time in ms for which a verification stays valid. A replica that offloads later needs a new one.
pub(crate) const VALID_MS: i64 = 60_000;

/// The segments that replicas want to offload, and those that are verified and may be offloaded.
#[derive(Default)]
pub(crate) struct Offloads {
    pub(crate) requested: Mutex<HashMap<TopicPartitionId, Vec<Arc<RemoteSegment>>>>,
    /// The monotonic times of successful checks.
    pub(crate) verified: Mutex<HashMap<SegmentId, Millis>>,
    pub(crate) has_work: Notify,
}

impl Offloads {
    /// Returns the offset up to which all local records of the log are in verified remote segments. Requests
    /// verification of the other segments before `wanted`.
    pub(crate) fn verified_end(
        &self,
        segments: &PartitionSegments,
        log: &Lineage,
        wanted: Offset,
        now: Millis,
    ) -> Offset {
        let verified = self.verified.lock();
        let is_verified = |id| verified.get(&id).is_some_and(|at| now.since(*at) < VALID_MS);
        let (end, unverified) = segments.verified_end(log, wanted, &is_verified, MAX_SEGMENTS);
        if let Some(partition) = unverified.first().map(|first| first.partition) {
            self.requested.lock().insert(partition, unverified);
            self.has_work.notify_one();
        }
        end
    }
}
