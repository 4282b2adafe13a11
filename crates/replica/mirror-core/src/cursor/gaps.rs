//! Finds records that this cluster lost while it owned a topic, and that the source still has.
//!
//! Leader epochs do not show such a hole, so a failback would keep it. An election lists only its first hole,
//! so the log is read from there to its end at that election. The source may have the same gaps. Only a fetch
//! can tell.

use std::ops::Range;

use ottla_records::BatchHeader;
use ottla_replica_core::{BatchInfo, CopiedLog};
use ottla_types::{LeaderEpoch, Offset};

use super::Terms;
use crate::{EPOCH_GAP, Problem};

/// Most gaps that are looked up. A compacted log can have one after each batch.
const MAX_GAPS: usize = 100;
/// Bytes of batches after which a search lets the other partitions go on.
const STEP_BYTES: usize = 16 << 20;

/// Offsets without a local batch.
#[derive(Clone, Debug)]
pub(super) struct Gap {
    pub(super) offsets: Range<Offset>,
    /// The problem that stands if the source has a batch there.
    pub(super) problem: Problem,
}

/// The search for the gaps of one log. It is valid for one epoch of this cluster's leader.
///
/// Offsets that it has not read count as a gap, so that no loss passes unnoticed.
#[derive(Clone, Debug, Default)]
pub struct GapSearch {
    found: Vec<Range<Offset>>,
    unread: Range<Offset>,
}

impl GapSearch {
    /// Begins a search. It reads nothing unless this cluster has elected a log with a hole before `--start`.
    pub fn new(terms: &Terms, local: &CopiedLog) -> Self {
        // A copy cuts its own holes. Once it has a batch of so high an epoch, the older holes are checked.
        let copy_epoch = terms.start_epoch.map(|start| start.saturating_add(EPOCH_GAP));
        let Some(copy_epoch) = copy_epoch.filter(|first| local.last_epoch() < *first) else {
            return Self::default();
        };
        let unread = local
            .holes
            .before(copy_epoch)
            .map(|(elected, hole)| hole..end_at_election(local, elected))
            .filter(|offsets| !offsets.is_empty() && !terms.may_skip(offsets.start + 1))
            .reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
        Self { found: Vec::new(), unread: unread.unwrap_or_default() }
    }

    /// Returns the offset from which the log must be read. `None` when the search is over.
    pub fn next_offset(&self) -> Option<Offset> {
        (!self.unread.is_empty() && self.found.len() < MAX_GAPS).then_some(self.unread.start)
    }

    /// Reads some of the `headers`, which are those of all local batches from the
    /// [next offset](Self::next_offset) on.
    ///
    /// # Errors
    /// The first error of `headers`. A later call continues there.
    pub fn read(
        &mut self,
        mut headers: impl Iterator<Item = Result<BatchHeader, Problem>>,
    ) -> Result<(), Problem> {
        let mut bytes = 0;
        while bytes < STEP_BYTES && self.next_offset().is_some() {
            let Some(header) = headers.next().transpose()? else {
                self.found.push(std::mem::take(&mut self.unread));
                break;
            };
            if is_substitute(&header) {
                continue;
            }
            if self.unread.start < header.base_offset {
                self.found.push(self.unread.start..header.base_offset.min(self.unread.end));
            }
            self.unread.start = header.next_offset();
            bytes += header.size_in_bytes();
        }
        Ok(())
    }

    /// Returns the gaps to look up within the `shared` offsets of the source. The lowest one is the last.
    pub(super) fn within(&self, terms: &Terms, local: &CopiedLog, shared: &Range<Offset>) -> Vec<Gap> {
        let gaps = self.found.iter().chain([&self.unread]).rev().map(|missing| Gap {
            offsets: missing.start.max(shared.start)..missing.end.min(shared.end),
            problem: Problem::Hole { fork: missing.start, end: local.end, epoch: local.last_epoch() },
        });
        gaps.filter(|gap| !gap.offsets.is_empty() && !terms.may_skip(gap.offsets.end)).collect()
    }
}

/// True for the substitute of a lost marker. It counts as a gap, because its outcome may be a guess.
pub(super) fn is_substitute(header: &BatchHeader) -> bool {
    BatchInfo::from(header).is_substitute()
}

/// Returns the end that the log had at an election, or a later offset.
fn end_at_election(local: &CopiedLog, elected: LeaderEpoch) -> Offset {
    let first = local.epochs.entries().iter().find(|(epoch, _)| *epoch >= elected);
    first.map_or(local.end, |(_, start)| *start)
}
