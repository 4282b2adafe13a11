//! Failures of the disk under a log: power failures, failed syncs and lost files.
//!
//! These failures are injected while no process is running. They can leave gaps, which recovery must detect.

use ottla_storage_core::recovery::LogLoss;
use ottla_types::Offset;

use super::{Log, journal::Journal};
use crate::rng::Rng;

impl Log {
    /// Simulates a power failure. Each file keeps a random prefix of its unsynced batches, independently of
    /// the other files. Returns the first lost offset.
    pub(crate) fn power_cut(&mut self, rng: &mut Rng) -> Option<Offset> {
        let before = self.bases();
        for at in (0..self.files.len()).rev() {
            let base = self.files[at].base;
            let end = self.files[at].end;
            let dirty: Vec<Offset> = self.dirty.range(base..end).copied().collect();
            let unwritten = match rng.below(3) {
                0 => dirty.first().copied(),
                1 => rng.pick(&dirty),
                _ => None,
            };
            let hole = self.failed_sync.range(base..end).next().copied();
            if let Some(kept) = unwritten.into_iter().chain(hole).min() {
                self.shorten(at, kept, hole == Some(kept) || rng.permille(300));
                // The directory entry of a new file can be lost, too.
                if kept == base && rng.permille(500) {
                    self.files.remove(at);
                }
            }
        }
        self.dirty.clear();
        if rng.permille(500) {
            self.high_watermark = 0;
        }
        before.into_iter().find(|base| self.lacks(*base))
    }

    /// Makes the last batch dirty again, unless the checkpoint covers it. Only an injected bug calls this.
    pub(crate) fn unsync_last(&mut self) {
        let last = self.batches.last().map(|it| it.info.base_offset);
        self.dirty.extend(last.filter(|base| Some(*base) >= self.checkpoint));
    }

    /// Fails a sync. As on Linux, the pages that were not written become clean and stay readable. Returns
    /// the first offset in such a page.
    pub(crate) fn fail_sync(&mut self, rng: &mut Rng) -> Option<Offset> {
        let failed = self.dirty.extract_if(.., |_| rng.permille(600));
        self.failed_sync.extend(failed.filter(|base| self.journal.restores(*base) == *base));
        self.failed_sync.first().map(|first| self.end_before(*first))
    }

    /// Writes the dirty pages and drops all pages, so that reads show what the disk has.
    pub(super) fn drop_cache(&mut self) {
        self.dirty.clear();
        for at in 0..self.files.len() {
            if let Some(hole) = self.failed_sync.range(self.files[at].base..self.files[at].end).next() {
                self.shorten(at, *hole, true);
            }
        }
    }

    /// Shortens a file, removes one, or removes the whole directory. Returns the first lost offset.
    pub(crate) fn lose_files(&mut self, rng: &mut Rng) -> Option<Offset> {
        if self.files.is_empty() {
            return None;
        }
        let before = self.bases();
        self.build_producer_snapshot();
        let at = rng.index(self.files.len());
        let base = self.files[at].base;
        let end = self.files[at].end;
        match rng.below(5) {
            0 | 1 => {
                let cut = self.batch_at(rng.between(base, end)).map_or(end, |batch| batch.info.base_offset);
                self.shorten(at, cut.max(base), rng.permille(500));
            }
            2 | 3 => self.remove_file(at),
            _ => {
                self.forget(self.start..Offset::MAX);
                self.files.clear();
                self.journal = Journal::default();
            }
        }
        self.check_journaled_segment();
        // Recovery may also truncate the log at a torn file or at a new gap, even if no batch is missing
        // there.
        let mut pairs = self.files.windows(2);
        let cut = pairs.find(|it| it[0].is_torn || it[0].end < it[1].base).map(|it| it[0].end);
        before.into_iter().find(|base| self.lacks(*base)).or(cut)
    }

    /// Removes the segment file with this index.
    pub(crate) fn remove_file(&mut self, at: usize) {
        self.shorten(at, self.files[at].base, false);
        self.files.remove(at);
    }

    /// True if no failure has left a gap or a torn file before this offset.
    pub(crate) fn is_whole_to(&self, offset: Offset) -> bool {
        let mut pairs = self.files.windows(2).filter(|it| it[1].base <= offset);
        self.loss.is_none_or(|loss| loss == LogLoss::End)
            && self.files.first().is_some_and(|first| first.base <= self.start)
            && pairs.all(|it| !it[0].is_torn && it[0].end == it[1].base)
    }

    fn bases(&self) -> Vec<Offset> {
        self.batches.iter().map(|batch| batch.info.base_offset).collect()
    }

    fn lacks(&self, base: Offset) -> bool {
        self.batches.binary_search_by_key(&base, |batch| batch.info.base_offset).is_err()
    }

    /// Returns the end offset of a log that has lost the batch at `offset`. The end is earlier if compaction
    /// has removed the preceding batches, because only a checkpoint can tell that a log ends with a gap.
    fn end_before(&self, mut offset: Offset) -> Offset {
        let known = self.checkpoint.unwrap_or(0);
        while let Some(gap) =
            self.batch_at(offset - 1).filter(|it| it.is_removed() && it.info.base_offset >= known)
        {
            offset = gap.info.base_offset;
        }
        offset
    }

    /// Removes the batches of a file from `end` on, except those that the journal restores.
    pub(super) fn shorten(&mut self, at: usize, end: Offset, is_torn: bool) {
        let file = self.files[at];
        let restored = if end < file.end { self.journal.restores(end) } else { end };
        if restored > end && restored == file.end {
            return;
        }
        let end = self.end_before(restored).max(self.files[at].base);
        let offsets = end.max(self.start)..self.files[at].end;
        let records: Vec<_> = offsets.clone().filter_map(|it| Some((it, self.entry(it)?))).collect();
        self.destroyed.extend(records);
        self.forget(offsets);
        self.files[at].end = end;
        self.files[at].is_torn = is_torn;
    }
}
