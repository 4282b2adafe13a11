//! Logs that recovery has refused to open (closed logs), and their salvage. Simulates `salvage.rs` and
//! `stray.rs` of `ottla-storage`. The real [`LostMarkers`] decides the outcomes of transactions whose markers
//! were lost.
//!
//! A salvage fills each gap with placeholder batches and synthetic markers, which replicas copy and clients
//! read. The checks of records still treat these offsets as a gap, and `oracle/markers.rs` checks the effect
//! of the markers.

use std::ops::Range;

use ottla_storage_core::{
    BatchInfo, EpochEnd,
    recovery::{KnownOutcomes, LogLoss, LostMarkers, SyntheticMarker},
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{Batch, CompactionState, Log, Payload, SegmentFile, new_batch_info};
use crate::{
    InjectedBug,
    env::{Env, Observation},
};

/// Number of offsets between two snapshots of the producers.
const SNAPSHOT_INTERVAL: Offset = 16;
/// The `content_id` of a batch that fills a gap, and of a synthetic marker whose outcome is a guess.
const PLACEHOLDER: u64 = u64::MAX;
const GUESS: u64 = u64::MAX - 1;

impl Batch {
    /// True for a placeholder batch or synthetic marker that has replaced a lost batch.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.content_id >= GUESS
    }

    /// True for a synthetic marker that aborts a transaction whose real outcome is unknown.
    pub(crate) fn is_guess(&self) -> bool {
        self.content_id == GUESS
    }
}

impl Log {
    /// Builds the producer snapshot that the last checkpoint would have stored. It is needed only after a
    /// loss of files.
    pub(super) fn build_producer_snapshot(&mut self) {
        let end = self.checkpoint.unwrap_or(0) / SNAPSHOT_INTERVAL * SNAPSHOT_INTERVAL;
        let producers = self.producers_before(end);
        self.outcomes.get_or_insert(KnownOutcomes { end, producers, stored: Vec::new() });
        self.producers_before_loss = Some(Box::new(self.producers()));
    }

    /// Returns the log that has the files: this one, or the closed log for which this one is a placeholder.
    pub(crate) fn files(&self) -> &Self {
        self.closed.as_deref().unwrap_or(self)
    }

    /// Returns the end offset of all records on the disk, including those of a closed log or of an old log
    /// that a resync has kept.
    pub(crate) fn stored_end(&self) -> Offset {
        let files = self.files();
        files.old_end.map_or(0, |it| it.end_offset).max(files.end)
    }

    /// Salvages the log at startup if the operator has requested it, like `ottla storage salvage`.
    pub(crate) fn salvage_if_asked(&mut self, env: &mut Env<'_>, tp: TopicPartitionId) {
        let has_consent = match &mut self.closed {
            Some(files) => &mut files.has_consent,
            None => &mut self.has_consent,
        };
        if std::mem::take(has_consent) {
            self.salvage(env, tp);
        }
    }

    /// Opens a closed log without its lost records. Does nothing to an open one.
    pub(crate) fn salvage(&mut self, env: &mut Env<'_>, tp: TopicPartitionId) {
        let Some(files) = self.closed.take() else { return };
        *self = *files;
        let mut judgement = self.judge(env);
        self.open(&judgement, true);
        self.loss = Some(judgement.salvaged(self.loss, self.end));
        let known = self.outcomes.take().unwrap_or_default();
        loop {
            let mut lost = LostMarkers::new(&self.producers_before(self.start), judgement.gaps.clone());
            for batch in
                self.batches.iter().filter(|it| it.info.last_offset >= self.start && !it.is_removed())
            {
                lost.record(&batch.info, batch.stored_end());
            }
            let markers = lost.decide(&known);
            if !markers.undecided.is_empty() {
                // A real broker refuses this salvage. The operator then removes the files before the gap, as
                // the error message advises.
                let former_start = Some(self.start);
                self.forget(0..judgement.gaps[0].end);
                self.head = None;
                self.start = judgement.gaps.remove(0).end;
                self.files.retain(|file| file.base >= self.start);
                self.epochs.advance_start(self.remote_start.unwrap_or(self.start));
                self.loss = Some(LogLoss::salvaged(self.loss, former_start, self.end));
                continue;
            }
            for (gap, markers) in judgement.gaps.iter().cloned().zip(markers.by_gap) {
                let producer = |one: &SyntheticMarker| (one.batch.producer_id, one.batch.epoch);
                self.guessed
                    .extend(markers.iter().filter(|one| one.is_guess && known.end < gap.end).map(producer));
                self.fill(tp, gap, if env.has_bug(InjectedBug::SkipSubstitutes) { &[] } else { &markers });
            }
            let log = Box::new(self.clone());
            env.note(Observation::Salvaged { tp, log, gaps: judgement.gaps, known_end: known.end });
            return self.checkpoint_recovery_point();
        }
    }

    /// Adds a file with one batch for each offset of `gap`.
    pub(super) fn fill(&mut self, tp: TopicPartitionId, gap: Range<Offset>, markers: &[SyntheticMarker]) {
        self.files.retain(|file| file.base != gap.start);
        self.files.push(SegmentFile { base: gap.start, end: gap.end, is_torn: false });
        for offset in gap {
            let marker = markers.iter().find(|one| one.batch.base_offset == offset);
            let empty = BatchInfo {
                base_offset: offset,
                last_offset: offset,
                ..new_batch_info((-1, -1, -1), 1, Millis(-1))
            };
            let metadata = marker.map_or(empty, |one| one.batch);
            let is_guess = self.guessed.contains(&(metadata.producer_id, metadata.epoch))
                || marker.is_some_and(|one| one.is_guess && self.remote_start.is_some());
            self.batches.push(Batch {
                info: metadata,
                tp,
                leader_epoch: self.epochs.epoch_of(offset).unwrap_or(-1),
                content_id: if is_guess { GUESS } else { PLACEHOLDER },
                payload: marker.map_or(Payload::Values(Vec::new()), |one| Payload::End(one.end)).into(),
                stored: CompactionState::Whole,
            });
        }
        self.files.sort_by_key(|file| file.base);
        self.batches.sort_by_key(|batch| batch.info.base_offset);
    }

    /// Gives the batches from `from` on another epoch, and syncs them.
    pub(crate) fn restamp(&mut self, from: Offset, epoch: LeaderEpoch) {
        self.leave_journal();
        self.high_watermark = self.high_watermark.min(from);
        let later = self.batches.iter_mut().filter(|batch| batch.info.base_offset >= from);
        later.for_each(|batch| batch.leader_epoch = epoch);
        self.epochs.truncate_to(from);
        self.epochs.assign(epoch, from);
        self.sync_to(self.end);
        self.checkpoint_recovery_point();
    }

    /// Moves the intact batches to a `-stray` directory before the log is replicated again.
    pub(crate) fn quarantine(&mut self) {
        self.leave_journal();
        let files = self.files();
        let end_offset = files.files.last().map_or(files.start, |last| last.end);
        let epoch = files.epochs.epoch_of(end_offset - 1).unwrap_or(-1);
        let mut batches = files.read(files.start, end_offset, usize::MAX);
        batches.retain(|batch| !files.corruption.contains_key(&batch.info.last_offset));
        self.stray_batches = [files.stray_batches.clone(), batches].concat();
        self.old_end = Some(EpochEnd { epoch, end_offset });
        self.loss = Some(LogLoss::End);
    }

    /// Finishes a resync. The old log is deleted if the new one has replaced it.
    pub(crate) fn end_resync(&mut self, is_replaced: bool) {
        self.sync_to(self.end);
        self.old_end = None;
        self.stray_batches.retain(|_| !is_replaced);
    }
}
