//! The part of a partition's log that all threads share. Reads are safe during appends, rolls and
//! truncations.
//!
//! A read returns whole batches, either from the tail cache (the newest batches, in memory) or as verified
//! ranges of segment files.
//!
//! - `seek` finds batches by offset. Begin reading at [`LogReader::read`].
//! - `timestamp` finds records by timestamp.
//! - `batches` iterates over the batches of a log.
//! - `slice` defines the result of a read.
//! - `view` gives access to a segment's file and index without the log's lock.
//! - `verify` checks batches before they are returned, and remembers corruption until it is repaired.
//! - `backlog` loads older data for lagging readers, within the read-ahead budget.

use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use parking_lot::{Mutex, RwLock};

use crate::{
    disk::{background::BackgroundThrottle, gradual_delete::OpenFiles},
    log::{dir_state::DirState, state::LogState},
    names,
};

pub(crate) mod backlog;
pub(crate) mod batches;
mod seek;
pub(crate) mod slice;
mod timestamp;
pub(crate) mod verify;
pub(crate) mod view;

/// State that all logs of a log directory share.
pub(crate) type SharedDir = DirState<LogReader>;

/// The part of a log that all threads share, for reads and syncs.
pub struct LogReader {
    pub(crate) shared: Arc<SharedDir>,
    partition: TopicPartition,
    /// Name of the directory of a future log; `None` if the directory has the partition's name.
    future: RwLock<Option<String>>,
    /// Empty while the topic id is unknown.
    topic_id: OnceLock<TopicId>,
    pub(crate) state: RwLock<LogState>,
    /// Held while files are synced, and during truncations.
    pub(crate) syncing: Mutex<()>,
    /// Held while `leader-epoch-checkpoint` is written.
    pub(crate) writing_epochs: Mutex<()>,
    /// True if the log may have written a key file for the journal. Changes only under the `syncing` lock.
    pub(crate) has_key_file: AtomicBool,
    dirty: AtomicBool,
    removed: AtomicBool,
    pub(crate) high_watermark: AtomicI64,
    /// Offset up to which the log is cleaned; -1 if it never was.
    pub(crate) cleaned: AtomicI64,
}

/// Record that a search by timestamp found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampHit {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: i64,
    /// Leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// Information about one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Base offset, which is also the file's name.
    pub base_offset: Offset,
    /// Size of the log file in bytes.
    pub size: u64,
    /// Greatest timestamp in the segment; -1 if there is none.
    pub max_timestamp: i64,
    /// Greatest timestamp of the first batch; -1 if there is none.
    pub first_timestamp: i64,
}

impl std::fmt::Debug for LogReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogReader").field("partition", &self.partition).finish_non_exhaustive()
    }
}

impl LogReader {
    pub(crate) fn new(
        shared: &Arc<SharedDir>,
        partition: &TopicPartition,
        topic_id: TopicId,
        state: RwLock<LogState>,
        future: Option<String>,
    ) -> Self {
        Self {
            shared: Arc::clone(shared),
            partition: partition.clone(),
            future: RwLock::new(future),
            topic_id: if topic_id == TopicId::ZERO { OnceLock::new() } else { OnceLock::from(topic_id) },
            state,
            syncing: Mutex::new(()),
            writing_epochs: Mutex::new(()),
            has_key_file: AtomicBool::new(false),
            dirty: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            high_watermark: AtomicI64::new(-1),
            cleaned: AtomicI64::new(-1),
        }
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the topic's id, or [`TopicId::ZERO`] while it is unknown.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.topic_id.get().copied().unwrap_or(TopicId::ZERO)
    }

    /// Sets the topic's id if it is unknown.
    pub(crate) fn set_topic_id(&self, topic_id: TopicId) {
        let _ = self.topic_id.set(topic_id);
    }

    /// Returns the throttle for background I/O on the log's disk.
    #[must_use]
    pub fn background(&self) -> &BackgroundThrottle {
        &self.shared.background
    }

    /// Returns the first readable offset.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.state.read().log_start
    }

    /// Returns the offset of the next record.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.state.read().log_end
    }

    /// Returns the recovery point: all batches before it are synced in their segments.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.state.read().recovery_point
    }

    /// Returns the total size of all segments in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        let state = self.state.read();
        state.closed.as_ref().map_or_else(|| state.size(), |closed| closed.size)
    }

    /// Returns the segments, oldest first. The last one is active.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let info = |s: &crate::log::state::Segment| SegmentInfo {
            base_offset: s.base,
            size: s.size,
            max_timestamp: s.max_timestamp,
            first_timestamp: s.first_timestamp,
        };
        self.state.read().segments.iter().map(info).collect()
    }

    /// Returns the number of segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.state.read().segments.len()
    }

    /// Returns the end of the sealed segments: the base offset of the active one.
    #[must_use]
    pub fn sealed_end(&self) -> Offset {
        self.state.read().active().base
    }

    /// Returns the offset up to which compaction has cleaned the log, from Kafka's
    /// `cleaner-offset-checkpoint`. `None` if it was never cleaned.
    #[must_use]
    pub fn cleaned_to(&self) -> Option<Offset> {
        let offset = self.cleaned.load(Ordering::Relaxed);
        (offset >= 0).then_some(offset)
    }

    /// Returns the leader epochs and their start offsets, both in ascending order.
    #[must_use]
    pub fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.state.read().epochs.entries().to_vec()
    }

    /// Returns the partition's directory.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        match &*self.future.read() {
            Some(future) => self.shared.path.join(future),
            None => self.shared.path.join(self.partition.to_string()),
        }
    }

    /// True if this is a future log: a copy that will replace the partition's log in another log dir.
    #[must_use]
    pub fn is_future(&self) -> bool {
        self.future.read().is_some()
    }

    /// Records that the future log's directory was renamed to the partition's own name.
    pub(crate) fn set_promoted(&self) {
        *self.future.write() = None;
    }

    /// Returns the path of the segment file that begins at `base`.
    #[must_use]
    pub fn segment_path(&self, base: Offset) -> PathBuf {
        let mut path = self.path();
        path.push(names::segment(base));
        path
    }

    /// Adds the log to the list for the next checkpoint, once.
    pub(crate) fn mark_dirty(self: &Arc<Self>) {
        if !self.dirty.load(Ordering::Relaxed) && !self.dirty.swap(true, Ordering::AcqRel) {
            self.shared.dirty.lock().push(Arc::downgrade(self));
        }
    }

    pub(crate) fn clear_dirty(&self) {
        self.dirty.store(false, Ordering::Release);
    }

    /// Marks the log as removed after its directory was renamed. All batches then count as synced, so that no
    /// caller waits for a sync. Returns the files that readers have not finished with, with their base
    /// offsets.
    pub(crate) fn remove(&self) -> OpenFiles {
        self.removed.store(true, Ordering::Release);
        let mut state = self.state.write();
        state.recovery_point = state.log_end;
        state.tail.clear();
        let closed = state.segments.iter().map(|segment| (segment.base, segment.handle.close()));
        closed.filter(|(_, file)| file.strong_count() > 0).collect()
    }

    /// Sets whether the log counts as removed, also while its directory is being renamed.
    pub(crate) fn set_removed(&self, removed: bool) {
        self.removed.store(removed, Ordering::Release);
    }

    /// True if the log was removed or replaced, in which case a failed read does not indicate a disk failure.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Acquire)
    }

    /// Evicts cached batches that end at or before `up_to`.
    pub(crate) fn evict_tail(&self, up_to: Offset) {
        let mut state = self.state.write();
        while state.tail.front().is_some_and(|batch| batch.next <= up_to) {
            state.tail.pop_front();
        }
        if state.tail.is_empty() {
            state.tail.shrink_to_fit();
        }
    }
}
