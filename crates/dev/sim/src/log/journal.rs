//! A log's part of the write-ahead journal of its log directory. Simulates `log/journaling.rs` and
//! `journal/replay.rs` of `ottla-storage`.
//!
//! The journal makes records durable without advancing the recovery point. When a failure removes such
//! records from their segment, the log keeps their batches, because the oracle must know that the disk still
//! has them. It only notes where the segment ends, which takes effect if the entries are never replayed.

use std::{mem::take, ops::Range};

use ottla_types::Offset;

use super::{Batch, Log};
use crate::{InjectedBug, env::Env, rng::Rng};

/// The most records that one entry holds. A log with more new records syncs its segment instead.
const MAX_ENTRY_RECORDS: Offset = 5;

/// What the journal has of one log.
#[derive(Clone, Debug, Default)]
pub(super) struct Journal {
    /// The key file, which names a segment by its base offset.
    key: Option<Offset>,
    /// The records in the live entries that have this key.
    live: Range<Offset>,
    /// The first of those records that a failure has removed from the segment.
    missing: Option<Offset>,
    /// True if the key file refers to a journal that is gone.
    pub(super) is_lost: bool,
    /// The first record that was destroyed with the journal. Only the oracle reads it.
    destroyed: Option<Offset>,
    /// The live entries whose records a truncation has removed. Only an injected bug reads them.
    truncated: Vec<Batch>,
}

impl Journal {
    /// True if a replay restores the record at `offset`.
    pub(super) fn has(&self, offset: Offset) -> bool {
        self.live.contains(&offset)
    }

    /// Records that the segment has lost its bytes from `offset` on. Returns the offset at which the segment
    /// ends after a replay.
    pub(super) fn restores(&mut self, offset: Offset) -> Offset {
        if !self.has(offset) {
            return offset;
        }
        self.missing = Some(self.missing.map_or(offset, |earlier| earlier.min(offset)));
        self.live.end
    }
}

impl Log {
    /// Returns the offset before which the broker believes all records to be synced or in the journal.
    pub(crate) fn believed_durable_end(&self) -> Offset {
        self.recovery_point.max(self.journal.live.end)
    }

    /// Makes the batches that begin before `offset` durable, like the `Syncer` of `ottla-replica-manager`.
    /// The first call for each segment syncs it and writes a key, and later ones use the journal.
    pub(crate) fn make_durable(&mut self, offset: Offset) {
        let from = self.believed_durable_end();
        let end = self.batch_at(offset - 1).map_or(offset.min(self.end), |it| it.info.last_offset + 1);
        if end <= from {
            return;
        }
        let active = self.files.last().map(|file| file.base).filter(|base| *base < end);
        if active.is_none() || self.journal.key != active || end - from > MAX_ENTRY_RECORDS {
            self.sync_to(end);
            if active.is_some() && self.journal.key != active {
                self.journal = Journal {
                    key: active,
                    truncated: take(&mut self.journal.truncated),
                    ..Journal::default()
                };
            }
        } else if from == self.journal.live.end {
            self.journal.live.end = end;
        } else {
            // The records of the earlier entries have been synced since, so they need no replay.
            self.journal.live = from..end;
        }
    }

    /// Syncs the log if it has live entries, and releases them, like `LogDir::checkpoint_journal`.
    pub(crate) fn checkpoint_journal(&mut self, env: &Env<'_>) {
        if !self.journal.live.is_empty() && !env.has_bug(InjectedBug::ReleaseUnsynced) {
            self.sync_to(self.end);
        }
        self.journal.live.start = self.journal.live.end;
        self.journal.truncated.clear();
    }

    /// Syncs the log and removes its key, so that its segments may change. Does nothing if it has no key.
    pub(crate) fn leave_journal(&mut self) {
        if self.journal.key.take().is_some() {
            self.sync_to(self.end);
            self.journal.live = 0..0;
        }
    }

    /// Leaves the journal before a truncation to `offset`.
    pub(super) fn leave_journal_to_truncate(&mut self, offset: Offset) {
        let Range { start, end } = self.journal.live;
        self.journal.truncated = self.read(start.max(offset), end, usize::MAX);
        self.leave_journal();
    }

    /// Removes the journal of a stopped node, or corrupts it from a random entry on. Returns the first lost
    /// offset, which is the log end if the segment has all records, or `None` if the log has no key.
    pub(crate) fn lose_journal(&mut self, rng: &mut Rng) -> Option<Offset> {
        self.journal.key?;
        self.journal.is_lost = true;
        self.build_producer_snapshot();
        // Whatever the page cache still has of the entries' records is written back before the restart.
        self.dirty.retain(|base| !self.journal.has(*base));
        if let Some(missing) = self.journal.missing
            && rng.permille(300)
        {
            let corrupt = self.batch_at(rng.between(missing, self.journal.live.end - 1));
            self.journal.missing = Some(corrupt.map_or(missing, |it| it.info.base_offset.max(missing)));
        }
        self.journal.destroyed = self.skip_replay();
        self.journal.destroyed.or(Some(self.end))
    }

    /// Discards the live entries if their segment is gone or ends before them. Startup then treats the log
    /// like one whose journal is lost, unless it begins after that segment.
    pub(super) fn check_journaled_segment(&mut self) {
        let Some(key) = self.journal.key else { return };
        if self.journal.live.is_empty() {
            return;
        }
        let segment = self.files.iter().find(|file| file.base == key);
        if segment.is_none_or(|segment| segment.end < self.journal.live.start) {
            self.journal.live = 0..0;
            self.journal.missing = None;
            if self.files.first().map_or(self.start, |first| first.base) <= key {
                self.journal.is_lost = true;
            }
        }
    }

    /// Returns the first record that was destroyed with the journal since the last call.
    pub(crate) fn take_journal_loss(&mut self) -> Option<Offset> {
        self.journal.destroyed.take()
    }

    /// Writes the live entries into their segment, syncs them, and removes the key unless its journal is
    /// lost.
    pub(super) fn replay_journal(&mut self, env: &Env<'_>) {
        if env.has_bug(InjectedBug::SkipReplay) {
            self.skip_replay();
        }
        let Journal { live, is_lost, truncated, .. } = take(&mut self.journal);
        self.journal.is_lost = is_lost;
        self.dirty.retain(|base| !live.contains(base));
        if env.has_bug(InjectedBug::KeepJournalKey) {
            self.overwrite_with(truncated);
        }
    }

    /// Discards the live entries, and with them the records that the segment lacks. Returns the offset at
    /// which the segment then ends, if it lacks any.
    fn skip_replay(&mut self) -> Option<Offset> {
        self.journal.live = 0..0;
        let missing = self.journal.missing.take()?;
        let at = self.files.iter().position(|file| (file.base..file.end).contains(&missing))?;
        self.shorten(at, missing, false);
        Some(self.files[at].end)
    }

    /// Replays entries whose records a truncation has removed. Only an injected bug calls this.
    fn overwrite_with(&mut self, truncated: Vec<Batch>) {
        let Some(from) = truncated.first().map(|batch| batch.info.base_offset) else { return };
        let has_place = self.files.iter().any(|file| file.base < from && from <= file.end);
        let is_boundary = self.batch_at(from).is_none_or(|batch| batch.info.base_offset == from);
        if has_place && is_boundary && from >= self.start {
            let high_watermark = self.high_watermark;
            self.truncate_to(from);
            truncated.into_iter().for_each(|batch| self.append(batch));
            self.high_watermark = high_watermark;
        }
    }
}
