//! Chooses the snapshot that recovery starts from.

use ottla_records::Batch;
use ottla_types::Offset;

use super::raft_log::RaftLogSummary;
use crate::{RaftError, SnapshotId, checkpoint, disk::Files};

/// The newest intact snapshot, and any corrupt ones that are newer.
#[derive(Default)]
pub(super) struct SnapshotSelection {
    pub(super) intact: Option<(SnapshotId, Vec<Batch>)>,
    /// The corrupt snapshots, newest first, each with a description of the problem.
    pub(super) corrupt: Vec<(SnapshotId, String)>,
}

impl SnapshotSelection {
    /// Reads snapshots until one is intact. If raft's log is usable, only those count that it continues.
    pub(super) fn read(files: &dyn Files, raft: Option<&RaftLogSummary<'_>>) -> Result<Self, RaftError> {
        let mut selection = Self::default();
        let snapshots = files.snapshots()?.into_iter().rev();
        for id in snapshots.filter(|id| raft.is_none_or(|raft| raft.continues(*id))) {
            match checkpoint::split(files.read(id)?) {
                Ok(batches) => {
                    selection.intact = Some((id, batches));
                    break;
                }
                Err(why) => selection.corrupt.push((id, why)),
            }
        }
        Ok(selection)
    }

    /// Returns the offset at which the intact snapshot ends, or 0 without one.
    pub(super) fn end(&self) -> Offset {
        self.intact.as_ref().map_or(0, |(id, _)| id.end_offset)
    }

    /// Returns the error for the newest corrupt snapshot, if it ends after `offset`.
    pub(super) fn corruption_after(&self, offset: Offset, files: &dyn Files) -> Option<RaftError> {
        let (id, why) = self.corrupt.first().filter(|(id, _)| id.end_offset > offset)?;
        Some(RaftError::CorruptSnapshot { path: files.path(*id), why: why.clone() })
    }
}
