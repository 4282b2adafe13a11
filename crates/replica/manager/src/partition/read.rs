//! Reads for Fetch. They use the replica's published offsets ([`PartitionView`]), and take no lock that
//! writers hold during disk I/O. A consumer's backlog read, which is a read of records that were not written
//! recently, is throttled so that it does not slow down producers.
//!
//! `remote` continues here for offsets in tiered storage. The other child modules serve other readers:
//! `list_offsets` answers ListOffsets, `batches` reads for share groups, `repair` for replicas with corrupt
//! batches, and `next_record` finds the record that a lagging consumer would receive next.

pub(crate) mod batches;
mod list_offsets;
pub(crate) mod next_record;
mod remote;
mod repair;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use ottla_net::{FramePart, blocking::block_in_place_if};
use ottla_replica_core::{FetchPosition, PartitionView};
use ottla_storage::{self as storage, Lease, LogSlice};
use ottla_storage_core::{AbortedTransaction, EpochEnd};
use ottla_types::{ErrorCode, NodeId, Offset};
use smallvec::SmallVec;

use crate::Replica;

/// A read with a byte limit above this may take long to verify, so it runs off the Tokio worker thread.
const LONG_READ: usize = 8 << 20;

/// The kind of reader, which limits the visible records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchIsolation {
    /// A consumer with `read_uncommitted`. It reads below the high watermark.
    Uncommitted,
    /// A consumer with `read_committed`. It reads below the last stable offset.
    Committed,
    /// A follower. It reads below the log end.
    Follower(NodeId),
}

impl FetchIsolation {
    /// Returns the first offset that the reader may not see.
    #[must_use]
    pub fn bound(self, view: &PartitionView) -> Offset {
        match self {
            Self::Uncommitted => view.high_watermark,
            Self::Committed => view.last_stable_offset,
            Self::Follower(_) => view.log_end,
        }
    }
}

/// One partition of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// Position of the reader. The read begins with the batch that contains its offset.
    pub position: FetchPosition,
    /// Maximum number of bytes to return.
    pub max_bytes: usize,
    /// True if the first batch is returned even if it is larger than `max_bytes`.
    pub at_least_one_batch: bool,
    /// The kind of reader.
    pub reader: FetchIsolation,
}

/// One partition of a Fetch response.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// [`ErrorCode::NONE`], or an error that consumers know.
    pub error: ErrorCode,
    /// Offsets at the time of the read. Valid even after an error.
    pub view: PartitionView,
    /// Whole batches.
    pub records: SmallVec<FramePart, 2>,
    /// Size of `records` in bytes.
    pub bytes: usize,
    /// All of `records` are before this offset. 0 without records.
    pub end: Offset,
    /// Set if the reader's log diverges from this log after the given epoch and offset. There are no records
    /// in that case.
    pub diverging: Option<EpochEnd>,
    /// True if the response goes to a replica that is repairing corrupt batches, and must therefore include
    /// the local log start offset.
    pub names_local_start: bool,
    /// Aborted transactions among the records. `None` unless the reader has `read_committed`. As in Kafka, it
    /// is also `None` if the first local batch exceeds a limit above 0.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// True if the records are being downloaded from remote storage. A long poll is woken when the download
    /// completes.
    pub is_loading: bool,
    /// Duration of a backlog read, from which [`Replica::pause_after`] computes the throttling. `None` if the
    /// read is not throttled.
    pub backlog_read_time: Option<Duration>,
}

impl ReadResult {
    pub(crate) fn empty(view: PartitionView, error: ErrorCode) -> Self {
        let records = SmallVec::new();
        Self {
            error,
            view,
            records,
            bytes: 0,
            end: 0,
            diverging: None,
            names_local_start: false,
            aborted: None,
            is_loading: false,
            backlog_read_time: None,
        }
    }

    /// True if a long poll must end because of this partition: an error, or a diverging log.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.error != ErrorCode::NONE || self.diverging.is_some()
    }
}

impl Replica {
    /// Reads one partition of a Fetch request.
    #[must_use]
    pub fn read(&self, request: &ReadRequest) -> ReadResult {
        let view = self.view();
        let refuse = |error| ReadResult::empty(view, error);
        // A `read_committed` fetch also fails while a corrupt batch may hide an abort marker, because the
        // consumer would receive aborted records.
        if self.is_offline()
            || (request.reader == FetchIsolation::Committed && self.may_lack_aborts.load(Ordering::Acquire))
        {
            return refuse(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        match view.check_fetch(&request.position, || self.divergence(&request.position)) {
            Ok(None) => {}
            Ok(Some(end)) => return ReadResult { diverging: Some(end), ..refuse(ErrorCode::NONE) },
            Err(code) => return refuse(code),
        }
        let from = request.position.from;
        let bound = request.reader.bound(&view);
        if from < view.local_start && from < bound {
            return self.read_remote(view, request);
        }
        let slice = if from >= bound {
            Ok(LogSlice::default())
        } else {
            let ReadRequest { max_bytes, at_least_one_batch, .. } = *request;
            // Try the tail cache first, and read the segment files only after a miss.
            let cached = self.location().reader.read_cached(from, max_bytes, bound, at_least_one_batch);
            let read = || self.read_log(|log| log.read(from, max_bytes, bound, at_least_one_batch));
            cached.map_or_else(|| block_in_place_if(max_bytes > LONG_READ, read), Ok)
        };
        let mut fetched = match slice {
            Ok(slice) => self.build_read_result(view, request, slice),
            Err(code) => refuse(code),
        };
        // If the last offsets of the log have no batch, a follower needs an empty one to reach the log end.
        let has_no_batch = request.at_least_one_batch && fetched.bytes == 0 && !fetched.is_final();
        if has_no_batch
            && matches!(request.reader, FetchIsolation::Follower(_))
            && view.needs_empty_batch(from)
        {
            self.append_empty_batch(&view);
        }
        // Retention may have deleted the local segment during this read, after its upload. Its records are
        // still readable remotely, and its aborted transactions are no longer known locally, so read again.
        let may_be_affected_by_offload =
            fetched.error == ErrorCode::OFFSET_OUT_OF_RANGE || fetched.aborted.is_some();
        if may_be_affected_by_offload && self.is_offloaded(from, &view) {
            return self.read(request);
        }
        // The first batch exceeded the limit, in which case Kafka returns no list of aborted transactions.
        if fetched.bytes == 0 && from < bound && request.max_bytes > 0 && !request.at_least_one_batch {
            fetched.aborted = None;
        }
        fetched
    }

    /// Computes the throttling pause after a backlog read. The caller must delay its response by the returned
    /// time.
    #[must_use]
    pub fn pause_after(&self, fetched: &ReadResult) -> Duration {
        fetched
            .backlog_read_time
            .map_or(Duration::ZERO, |busy| self.location().reader.background().pause_after(busy))
    }

    fn divergence(&self, position: &FetchPosition) -> Option<EpochEnd> {
        self.peek(|state| state.partition.divergence(position))
    }

    /// Builds the result for the batches in `slice`, adding the aborted transactions for `read_committed`.
    fn build_read_result(&self, view: PartitionView, request: &ReadRequest, slice: LogSlice) -> ReadResult {
        let aborted = (request.reader == FetchIsolation::Committed).then(|| {
            // Most logs have no aborted transactions, and then no lock is needed.
            let has_no_aborts =
                slice.is_empty() || (!view.has_aborted && self.location().reader.aborted_end() == 0);
            if has_no_aborts { Some(Vec::new()) } else { self.aborted(request.position.from..slice.end) }
        });
        // The reader needs the aborted transactions, but the lookup has failed.
        if aborted == Some(None) {
            return ReadResult::empty(view, ErrorCode::KAFKA_STORAGE_ERROR);
        }
        // Catch-up reads by followers are not throttled, because they improve durability, and the same
        // response also carries current records.
        let is_throttled = !matches!(request.reader, FetchIsolation::Follower(_));
        let backlog_read_time =
            if is_throttled { slice.backlog.as_ref().and_then(|backlog| backlog.busy) } else { None };
        let lease = slice
            .backlog
            .map(|backlog| FramePart::Bytes(Bytes::from_owner(UntilSent { _lease: backlog.lease })));
        ReadResult {
            records: slice.parts.into_iter().map(to_frame_part).chain(lease).collect(),
            backlog_read_time,
            bytes: slice.bytes,
            end: slice.end,
            aborted: aborted.flatten(),
            ..ReadResult::empty(view, ErrorCode::NONE)
        }
    }
}

/// Holds the [`Lease`] of a backlog read, which is its share of the read-ahead budget, until the records have
/// been sent. It is appended to them as an empty part, which the connection drops after sending.
struct UntilSent {
    _lease: Arc<Lease>,
}

impl AsRef<[u8]> for UntilSent {
    fn as_ref(&self) -> &[u8] {
        &[]
    }
}

fn to_frame_part(part: storage::SliceChunk) -> FramePart {
    match part {
        storage::SliceChunk::Memory(bytes) => FramePart::Bytes(bytes),
        storage::SliceChunk::File { file, offset, len } => FramePart::File { file, offset, len },
    }
}
