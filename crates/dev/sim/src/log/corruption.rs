//! Corrupt batches, and their detection by reads and by the scrub. Simulates `verify.rs` and `scrub.rs` of
//! `ottla-storage`.

use std::ops::Range;

use ottla_storage_core::RepairResult;
use ottla_types::{ErrorCode, Offset};

use super::{Batch, Log, SegmentFile};
use crate::{InjectedBug, env::Env};

/// The corruption of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Corruption {
    /// False if the batch cannot be written again in place, as on a bad sector.
    pub(crate) is_writable: bool,
    /// True if the running process has detected the corruption.
    pub(crate) is_found: bool,
    /// How many permitted removals of the partition's records from replicas the oracle had recorded when the
    /// corruption occurred. Only later ones can excuse a failed repair.
    pub(crate) removals: usize,
    /// True if the corruption occurred after the scrub on which an ongoing reassignment relies.
    pub(crate) follows_scrub: bool,
}

impl Log {
    /// Reads batches from the disk, up to the first corrupt one. Fails if the read begins at a corrupt batch.
    pub(crate) fn read_verified(
        &mut self,
        env: &Env<'_>,
        from: Offset,
        bound: Offset,
    ) -> Result<Vec<Batch>, ErrorCode> {
        let mut batches = self.read_stored(from, bound, 4);
        let is_corrupt = |batch: &Batch| self.corruption.contains_key(&batch.info.last_offset);
        let Some(at) = batches.iter().position(is_corrupt) else { return Ok(batches) };
        batches[at].content_id ^= u64::MAX;
        if env.has_bug(InjectedBug::ServeDamage) {
            return Ok(batches);
        }
        self.corruption
            .entry(batches[at].info.last_offset)
            .and_modify(|corruption| corruption.is_found = true);
        batches.truncate(batches[..at].iter().rposition(|it| !it.is_removed()).map_or(0, |last| last + 1));
        if batches.is_empty() { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(batches) }
    }

    /// True if no batch that ends in `offsets` is corrupt. Otherwise marks the first corrupt batch as
    /// detected.
    pub(crate) fn verify_range(&mut self, offsets: Range<Offset>) -> bool {
        let Some((_, corruption)) = self.corruption.range_mut(offsets).next() else { return true };
        corruption.is_found = true;
        false
    }

    /// Returns the intact batch at `offset` from the log or from its `-stray` segments, like `unconfirmed.rs`
    /// of `ottla-storage`.
    pub(crate) fn unconfirmed(&self, offset: Offset) -> Option<&Batch> {
        let log = self.files();
        let own = log.batch_at(offset).filter(|batch| !log.corruption.contains_key(&batch.info.last_offset));
        own.or_else(|| log.stray_batches.iter().rfind(|batch| batch.entry(offset).is_some()))
    }

    /// Removes the corrupt batches from the files of a stopped broker, and requests a salvage at its next
    /// startup. Returns the first discarded offset.
    pub(crate) fn discard_corruption(&mut self) -> Option<Offset> {
        let corrupt = self.corruption.keys().filter_map(|last| self.batch_at(*last));
        let gaps: Vec<_> =
            corrupt.map(|it| it.info.base_offset.max(self.start)..it.info.last_offset + 1).collect();
        self.build_producer_snapshot();
        for gap in &gaps {
            let at = self.files.iter().position(|file| (file.base..file.end).contains(&gap.start))?;
            let rest = SegmentFile { base: gap.end, ..self.files[at] };
            self.files[at].end = gap.start;
            self.files.extend(Some(rest).filter(|rest| rest.base < rest.end));
            self.files.sort_by_key(|file| file.base);
            self.forget(gap.clone());
        }
        self.has_consent = true;
        gaps.first().map(|gap| gap.start)
    }

    /// Detects a random subset of the corrupt batches.
    pub(crate) fn scrub(&mut self, env: &mut Env<'_>) {
        self.corruption.values_mut().for_each(|corruption| corruption.is_found |= env.rng.permille(400));
    }

    /// Returns the last offsets of the corrupt batches that have been detected.
    pub(crate) fn found_corruption(&self) -> impl Iterator<Item = Offset> {
        self.corruption.iter().filter(|(_, corruption)| corruption.is_found).map(|(last, _)| *last)
    }

    /// Replaces the corrupt batch that ends at `last`, if `copy` has the batch's original bytes.
    pub(crate) fn repair(&mut self, last: Offset, copy: &Batch) -> RepairResult {
        let is_equal = |own: &Batch| own.content_id == copy.content_id && own.stored == copy.stored;
        if self
            .corruption
            .get(&last)
            .is_some_and(|it| !it.is_writable || !self.batch_at(last).is_some_and(is_equal))
        {
            return RepairResult::ContentDiffers;
        }
        self.corruption.remove(&last);
        RepairResult::All
    }
}
