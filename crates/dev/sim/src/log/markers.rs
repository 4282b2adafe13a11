//! Substitutes for lost markers, like `markers.rs` of `ottla-storage`. The real [`LostMarkers`] decides.
//!
//! Replicas copy a substitute, and clients read it. The checks of records take its offset for a part of the
//! gap, and `oracle/markers.rs` checks its effect.

use std::ops::Range;

use ottla_replica_core::recovery::{LostMarkers, Outcomes, Substitute};
use ottla_types::Offset;

use super::{Batch, File, Log, Payload};

/// Number of offsets between two snapshots of the producers.
const SNAPSHOT_INTERVAL: Offset = 16;

impl Batch {
    /// True for a substitute that aborts a transaction of unknown outcome.
    pub(crate) fn is_guess(&self) -> bool {
        self.facts.is_substitute() && self.content == 1
    }
}

impl Log {
    /// Builds the snapshot that the last checkpoint has stored. Only a loss of files needs it.
    pub(super) fn keep_outcomes(&mut self) {
        let end = self.checkpoint.unwrap_or(0) / SNAPSHOT_INTERVAL * SNAPSHOT_INTERVAL;
        let producers = self.producers_before(end);
        self.outcomes.get_or_insert(Outcomes { end, producers, stored: Vec::new() });
        self.producers_before_loss = Some(Box::new(self.producers()));
    }

    /// Ends the transactions whose markers may be in `holes`.
    pub(super) fn replace_lost_markers(&mut self, holes: impl IntoIterator<Item = Range<Offset>>) {
        let known = self.outcomes.take().unwrap_or_default();
        let Some(tp) = self.batches.first().map(|batch| batch.tp) else { return };
        let mut lost = LostMarkers::new(&self.producers_before(self.start), holes);
        for batch in self.batches.iter().filter(|batch| batch.facts.last_offset >= self.start) {
            lost.record(&batch.facts, batch.end());
        }
        for markers in lost.decide(&known).by_hole {
            let base = markers[0].batch.base_offset;
            let end = markers[markers.len() - 1].batch.last_offset + 1;
            self.files.retain(|file| file.base != base || file.end > base);
            if !self.files.iter().any(|file| (file.base..file.end).contains(&base)) {
                self.files.push(File { base, end, is_torn: false });
            }
            let producer = |one: &Substitute| (one.batch.producer_id, one.batch.epoch);
            self.guessed.extend(markers.iter().filter(|one| one.is_guess && known.end < end).map(producer));
            self.batches.extend(markers.iter().map(|one| Batch {
                facts: one.batch,
                tp,
                leader_epoch: self.epochs.epoch_of(one.batch.base_offset).unwrap_or(-1),
                content: self.guessed.contains(&producer(one)).into(),
                payload: Payload::End(one.end).into(),
            }));
            self.files.sort_by_key(|file| file.base);
            self.batches.sort_by_key(|batch| batch.facts.base_offset);
        }
    }
}
