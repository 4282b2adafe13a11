//! Log recovery at startup. The real `plan_recovery` decides where the log ends, and whether it must stay
//! closed because its files contradict its checkpoint. A log whose journal is lost stays closed, too.
//!
//! Simulates `recovery/load.rs` and `recovery/rebuild.rs` of `ottla-storage`.

use ottla_storage_core::recovery::{
    ExpectedLog, GapPolicy, LogLoss, RecoveryPlan, VerifiedSegment, plan_recovery,
};
use ottla_types::Offset;

use super::{Log, SegmentFile};
use crate::{InjectedBug, env::Env};

impl Log {
    /// Finds the end of the log from its files. `unclean` is true if the last process did not close the log.
    pub(crate) fn recover(&mut self, env: &Env<'_>, unclean: bool) {
        if let Some(files) = self.closed.take() {
            *self = *files;
        }
        self.replay_journal(env);
        if !self.failed_sync.is_empty() && !env.has_bug(InjectedBug::TrustPageCache) {
            self.drop_cache();
        }
        self.corruption.values_mut().for_each(|corruption| corruption.is_found = false);
        let mut judgement = self.judge(env);
        let mut found = if env.has_bug(InjectedBug::HideLoss) { None } else { judgement.loss };
        if self.journal.is_lost && !env.has_bug(InjectedBug::HideLostJournal) {
            let end = self.files[..judgement.keep].last().map_or(self.start, |last| last.end.max(self.start));
            found = found.filter(|loss| loss.is_closed()).or(Some(LogLoss::Closed { end, missing: 0 }));
        }
        if found.is_some_and(LogLoss::is_closed) {
            *self = Self { closed: Some(Box::new(std::mem::take(self))), loss: found, ..Self::default() };
            return;
        }
        judgement.keep -=
            usize::from(unclean && env.has_bug(InjectedBug::DropLastSegment) && judgement.keep > 0);
        self.open(&judgement, unclean);
        self.outcomes = None;
        self.loss = LogLoss::merge(self.loss, found, self.start);
        if self.checkpoint.is_some() {
            self.checkpoint_recovery_point();
        }
    }

    pub(super) fn judge(&self, env: &Env<'_>) -> RecoveryPlan {
        let gaps = if env.has_bug(InjectedBug::AcceptGaps) {
            GapPolicy::NormalUpTo(Offset::MAX)
        } else {
            GapPolicy::Known
        };
        let found: Vec<VerifiedSegment> = self.files.iter().map(|file| self.verify(file)).collect();
        plan_recovery(&ExpectedLog { start: self.start, synced: self.checkpoint.unwrap_or(0), gaps }, &found)
    }

    /// Removes what a crash has left after the valid end of the log. If the oldest segments were lost,
    /// advances the log start to the first remaining file.
    pub(super) fn open(&mut self, judgement: &RecoveryPlan, unclean: bool) {
        self.journal.is_lost = false;
        self.files.truncate(judgement.keep);
        if judgement.lost_start.is_some()
            && let Some(first) = self.files.first()
        {
            self.start = first.base;
            self.epochs.advance_start(self.remote_start.unwrap_or(self.start));
        }
        let end = self.files.last().map_or(self.start, |last| last.end.max(self.start));
        if end < self.end || unclean {
            self.epochs.truncate_to(end);
        }
        self.forget(end..Offset::MAX);
        self.files.iter_mut().for_each(|file| file.is_torn = false);
        self.end = end;
        self.high_watermark = self.high_watermark.min(end);
        self.recovery_point = self.checkpoint.unwrap_or(0).clamp(self.start, end);
    }

    fn verify(&self, file: &SegmentFile) -> VerifiedSegment {
        let empty = self.read(file.base, file.end, 1).is_empty();
        VerifiedSegment { base: file.base, end: file.end, empty, torn: file.is_torn }
    }
}
