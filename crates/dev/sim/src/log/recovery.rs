//! The start of a log: the real [`judge`] decides where it ends, and whether it has lost records.
//!
//! Simulates `recover.rs` and `rebuild.rs` of `ottla-storage`.

use ottla_replica_core::recovery::{Expected, Gaps, Loss, Segment, holes, judge};
use ottla_types::Offset;

use super::{File, Log};
use crate::{PlantedFault, env::Env};

impl Log {
    /// Finds the end of the log from its files. `unclean` is true if the last process did not close the log.
    pub(crate) fn recover(&mut self, env: &Env<'_>, unclean: bool) {
        if !self.dropped.is_empty() && !env.has(PlantedFault::TrustPageCache) {
            self.drop_cache();
        }
        self.damage.values_mut().for_each(|damage| damage.is_found = false);
        let synced = self.checkpoint.unwrap_or(0);
        let gaps = match self.checkpoint {
            _ if env.has(PlantedFault::AcceptGaps) => Gaps::NormalUpTo(Offset::MAX),
            Some(_) => Gaps::Known,
            None => Gaps::NormalUpTo(0),
        };
        let found: Vec<Segment> = self.files.iter().map(|file| self.verify(file)).collect();
        let expected = Expected { start: self.start, synced, gaps };
        let judgement = judge(&expected, &found);
        self.files.truncate(judgement.keep);
        if unclean && env.has(PlantedFault::DropLastSegment) {
            self.files.pop();
        }
        let end = self.files.last().map_or(self.start, |last| last.end.max(self.start));
        if end < self.end || unclean {
            self.epochs.truncate_to(end);
        }
        self.forget(end..Offset::MAX);
        self.files.iter_mut().for_each(|file| file.is_torn = false);
        self.end = end;
        self.high_watermark = self.high_watermark.min(end);
        self.recovery_point = synced.clamp(self.start, end);
        let loss = if env.has(PlantedFault::HideLoss) { None } else { judgement.loss };
        self.loss = Loss::merge(self.loss, loss, end);
        if !env.has(PlantedFault::SkipSubstitutes) {
            let mut holes = holes(&expected, &found[..judgement.keep]);
            holes.retain(|hole| hole.start > self.first_offset());
            self.replace_lost_markers(holes);
        }
        if self.checkpoint.is_some() || loss.is_some() {
            self.accept_gaps();
            self.checkpoint_recovery_point();
        }
    }

    fn verify(&self, file: &File) -> Segment {
        let empty = self.read(file.base, file.end, 1).is_empty();
        Segment { base: file.base, end: file.end, empty, torn: file.is_torn }
    }

    /// Lets each file reach to the next one, because a new checkpoint knows the gaps.
    fn accept_gaps(&mut self) {
        let mut end = self.end;
        for file in self.files.iter_mut().rev() {
            file.end = end;
            end = file.base;
        }
        if let Some(first) = self.files.first_mut() {
            first.base = first.base.min(self.start);
        }
    }
}
