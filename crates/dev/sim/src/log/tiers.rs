//! A log whose older records are in remote storage.
//!
//! The log remembers its remote batches, so that the oracle knows which records belong to the replica's log.
//! The broker reads them only from the bucket, and `oracle/tiers.rs` checks that the bucket has them.

use ottla_storage_core::{
    LeaderEpochs, RemotePrefix,
    recovery::{KnownOutcomes, LostMarkers},
    retention::RetentionSegment,
};
use ottla_types::{Millis, Offset};

use super::{Batch, Log, SegmentFile};

impl Log {
    /// Returns the log start, if it is before the local one.
    pub(crate) fn remote_start(&self) -> Option<Offset> {
        self.remote_start
    }

    /// Returns the first offset on disk.
    pub(crate) fn local_start(&self) -> Offset {
        self.start
    }

    /// Returns the files as segments, with one byte for each offset. The last one is active.
    pub(crate) fn stored_files(&self) -> Vec<RetentionSegment> {
        let stored = |base: Offset, end: Offset| RetentionSegment {
            base,
            size: (end - base).unsigned_abs(),
            newest: Millis(0),
        };
        if self.files.is_empty() {
            return vec![stored(self.end, self.end)];
        }
        self.files.iter().map(|file| stored(file.base, file.end)).collect()
    }

    /// Begins a new file, unless the last one is empty.
    pub(crate) fn roll(&mut self) {
        if self.files.last().is_some_and(|file| file.base < file.end) {
            self.files.push(SegmentFile { base: self.end, end: self.end, is_torn: false });
        }
    }

    /// Deletes the files before `offset`. The log start and the epochs stay. The change is synced.
    pub(crate) fn offload(&mut self, log_start: Offset, offset: Offset) {
        self.remote_start = Some(log_start);
        self.start = offset;
        self.files.retain(|file| file.end > offset);
        self.corruption.retain(|last, _| *last >= offset);
        self.checkpoint_recovery_point();
    }

    /// Removes all local records, and continues after the remote prefix `head`. The change is synced.
    pub(crate) fn start_from(&mut self, head: &RemotePrefix) {
        self.reset_to(head.local_start);
        self.remote_start = Some(head.log_start);
        self.epochs = head.epochs.clone();
        self.head = Some((head.local_start, head.producers.clone()));
    }

    /// Puts the remote prefix `head` before the local records. `remote` contains its batches, and possibly
    /// more.
    pub(crate) fn attach_head(&mut self, head: &RemotePrefix, remote: &[Batch]) {
        self.epochs.advance_start(self.local_start());
        let gap = head.local_start..self.start;
        self.start = head.local_start;
        self.remote_start = Some(head.log_start);
        self.epochs = LeaderEpochs::new(head.epochs.entries().iter().chain(self.epochs.entries()).copied());
        self.head = Some((head.local_start, head.producers.clone()));
        let is_remote = |batch: &Batch| batch.info.last_offset < head.local_start;
        let local = self.batches.partition_point(is_remote);
        self.batches.splice(..local, remote.iter().filter(|it| is_remote(it)).cloned());
        if !gap.is_empty()
            && let Some(first) = remote.first()
        {
            let markers = LostMarkers::new(&head.producers, [gap.clone()]).decide(&KnownOutcomes::default());
            self.fill(first.tp, gap, &markers.by_gap[0]);
        }
    }

    /// Records the leader's batches that precede the local log, for the oracle. Must be called right after
    /// [`start_from`](Self::start_from).
    pub(crate) fn set_remote_batches(&mut self, batches: Vec<Batch>) {
        self.batches = batches;
    }
}
