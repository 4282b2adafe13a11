//! Decides what the leader of a compacted partition writes next to the partition's backup in the bucket (ADR
//! 0042). Compacted topics cannot be tiered, so their leaders back them up periodically instead.
//!
//! A backup is a *series* of objects, called *chunks*, that hold record batches. The first chunks copy the
//! whole log, and later ones add the new records. A chunk that reached the last stable offset is a *restore
//! point*. A restored log may end only at such a chunk, because elsewhere a key may be missing whose old
//! value was compacted away.
//!
//! A series is never compacted, so the leader begins a new one when it gets too old or too large, and also
//! when the log no longer matches it. See [`SeriesSummary::next_step`].

use ottla_storage_core::Lineage;
use ottla_types::{LeaderEpoch, Millis, Offset};

use super::{chunk::ChunkName, series::StoredChunk};

/// Age in ms at which a series is replaced, so that values removed by compaction eventually leave the bucket
/// too.
pub(super) const MAX_AGE_MS: i64 = 7 * 86_400_000;
/// Bytes added to each chunk's size when computing the weight of a series. This limits the number of small
/// chunks in a series.
const CHUNK_WEIGHT: u64 = 256 << 10;
/// A series is replaced when its weight exceeds twice the log's size by more than this number of bytes.
const SPARE_WEIGHT: u64 = 16 << 20;
/// Maximum time in ms assumed between reading a chunk's records and the modification time of its object.
const UPLOAD_MS: i64 = 600_000;

/// The state of a leader's log.
#[derive(Debug)]
pub struct LogState {
    /// The offsets and epochs.
    pub lineage: Lineage,
    /// Only records before this offset are backed up.
    pub last_stable_offset: Offset,
    /// Size in bytes.
    pub size: u64,
}

impl LogState {
    /// Returns the leader epoch of the offset before `end`. -1 if the log starts later.
    pub fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        if end > self.lineage.log_start { self.lineage.epochs.epoch_of(end - 1).unwrap_or(-1) } else { -1 }
    }
}

/// The next step of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupStep {
    /// The backup is up to date.
    UpToDate,
    /// Add a chunk to the series.
    Continue,
    /// Begin a new series.
    Renew,
    /// Begin a new series, because the log has lost records that the backup contains.
    RenewAfterLoss,
    /// Write nothing: the log has lost all records, so the backup is their only copy.
    Preserve,
}

/// The summary of a series that the leader keeps in memory. Times are from the store's clock.
#[derive(Clone, Copy, Debug)]
pub struct SeriesSummary {
    /// The newest chunk.
    pub last: ChunkName,
    /// Total size of the chunks in bytes, plus [`CHUNK_WEIGHT`] for each.
    weight: u64,
    /// Modification time of the first chunk.
    begun: Millis,
    /// Modification time of the last chunk that reached the last stable offset.
    restore_point_at: Option<Millis>,
}

impl SeriesSummary {
    /// Summarizes the consecutive chunks of a series. `None` if there are none.
    pub fn from_chunks(chain: &[StoredChunk]) -> Option<Self> {
        chain.iter().fold(None, |summary, stored| Some(Self::with_chunk(summary, stored)))
    }

    /// Returns the summary after one more chunk.
    pub fn with_chunk(before: Option<Self>, stored: &StoredChunk) -> Self {
        let StoredChunk { chunk, size, modified } = *stored;
        let before =
            before.unwrap_or(Self { last: chunk, weight: 0, begun: modified, restore_point_at: None });
        Self {
            last: chunk,
            weight: before.weight.saturating_add(size).saturating_add(CHUNK_WEIGHT),
            begun: before.begun,
            restore_point_at: if chunk.is_restore_point { Some(modified) } else { before.restore_point_at },
        }
    }

    /// Returns the next step of the leader with this log.
    pub fn next_step(&self, log: &LogState, now: Millis) -> BackupStep {
        let Lineage { log_start, log_end, .. } = log.lineage;
        let last = &self.last;
        let has_new_start = log_start > last.log_start;
        // All records of the series have been deleted from the log.
        if has_new_start && log_start >= last.end {
            return BackupStep::Renew;
        }
        // The log no longer has the last record of the backup: it is shorter, or has another epoch there.
        if last.end > log_end || log.epoch_before(last.end) != last.last_epoch {
            return if log_end == 0 { BackupStep::Preserve } else { BackupStep::RenewAfterLoss };
        }
        // A new leader's high watermark can briefly lag behind the backup.
        if log.last_stable_offset < last.end {
            return BackupStep::UpToDate;
        }
        // A restore cannot use the last chunks yet, so reach a restore point before considering a new series.
        if !last.is_restore_point {
            return BackupStep::Continue;
        }
        if self.weight > 2 * log.size + SPARE_WEIGHT || now.since(self.begun) >= MAX_AGE_MS {
            return BackupStep::Renew;
        }
        if has_new_start || log.last_stable_offset > last.end {
            BackupStep::Continue
        } else {
            BackupStep::UpToDate
        }
    }

    /// True if compaction may have removed a tombstone that is not backed up yet, in which case restoring the
    /// series would bring back a deleted key. For the initial copy of the log, no time rules that out,
    /// because it may have a value that another replica's compaction has long removed, together with its
    /// tombstone.
    pub fn may_miss_tombstones(&self, delete_retention_ms: i64, now: Millis) -> bool {
        self.restore_point_at.is_none_or(|at| now.since(at).max(0) >= delete_retention_ms - UPLOAD_MS)
    }
}
