//! Read access to the metadata log, for the APIs that serve it to other nodes.

use std::io;

use bytes::Bytes;
use ottla_net::FramePart;
use ottla_raft::SnapshotId;
use ottla_types::{LeaderEpoch, Offset};
use smallvec::SmallVec;

/// Part of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Size of the whole file in bytes.
    pub size: u64,
    /// Bytes from the requested position on. Empty if the position is outside the file.
    pub bytes: Bytes,
}

/// Reads the committed records of `__cluster_metadata-0`, and its snapshots, on this node.
pub trait MetadataLogView: Send + Sync + 'static {
    /// Returns the first offset in the log.
    fn start(&self) -> Offset;

    /// Returns the offset after the last record, which may be uncommitted.
    fn end(&self) -> Offset;

    /// Returns the offset after the last committed record.
    fn high_watermark(&self) -> Offset;

    /// Returns the leader epochs in the log with their first offsets, oldest first.
    fn epochs(&self) -> Vec<(LeaderEpoch, Offset)>;

    /// Reads whole batches, starting with the one that contains `from`. Returns at most `max_bytes`, but
    /// always the first batch. Returns nothing from the high watermark on.
    ///
    /// # Errors
    /// If the disk fails, or `from` lies outside the log.
    fn read(&self, from: Offset, max_bytes: usize) -> io::Result<SmallVec<FramePart, 2>>;

    /// Returns the newest snapshot, except the bootstrap snapshot.
    fn latest_snapshot(&self) -> Option<SnapshotId>;

    /// Reads at most `max_bytes` of a snapshot from `position` on. Returns `None` if the snapshot does not
    /// exist.
    ///
    /// # Errors
    /// If the disk fails.
    fn snapshot(&self, id: SnapshotId, position: u64, max_bytes: usize) -> io::Result<Option<SnapshotChunk>>;
}
