//! Applies retention to one log.
//!
//! Old segments leave the disk in two ways. They *expire* under `retention.ms` or `retention.bytes`, which
//! advances the log start offset. With tiered storage, they are *offloaded* under the local retention limits,
//! which advances only the local log start offset, because the records stay readable in remote storage. While
//! uploads are enabled, this file only offloads, and tiered storage expires the records. Otherwise, it
//! expires local records only after tiered storage has expired all older ones.
//!
//! The periodic retention job of a log directory runs each step for all its logs before it begins the next,
//! so that one sync covers the new start offsets of all of them:
//!
//! 1. [`Replica::check_retention`] finds out whether anything is due, and changes nothing.
//! 2. [`Replica::expire`] repeats that check under the lock, and advances the start offset.
//! 3. [`Replica::detach_expired`] takes the segments below that offset out of the log. The job removes their
//!    files after `file.delete.delay.ms`.

use std::sync::{Arc, atomic::Ordering};

use ottla_config::TopicConfig;
use ottla_replica_core::{Effects, Event};
use ottla_storage::{DetachedSegments, LogReader, SegmentInfo};
use ottla_storage_core::{
    Lineage,
    retention::{ExpiredSegments, RetentionLimits, RetentionLog, RetentionSegment},
};
use ottla_types::{Millis, Offset};

use super::{Replica, ReplicaState};
use crate::{DiskState, log_dirs::Dir, producer_state};

/// The result of a retention check.
#[derive(Clone, Copy)]
pub(crate) enum RetentionAction {
    /// Records expire.
    Delete(ExpiredSegments),
    /// Segments are deleted locally, but their records stay readable in remote storage.
    Offload(ExpiredSegments),
    /// This segment cannot expire, because it has a timestamp in the future.
    FutureTimestamp(RetentionSegment),
}

impl Replica {
    /// Returns the sizes and ages of the segments. `None` if the log is not in service.
    pub(crate) fn stored_segments(&self, state: &ReplicaState, now: Millis) -> Option<Vec<RetentionSegment>> {
        if state.log.is_none() || self.is_offline() || self.disk_state() != DiskState::Healthy {
            return None;
        }
        let settings = self.settings.load();
        let location = self.location();
        let needs_age = limits(&settings).ms >= 0 || settings.tiering.is_some();
        let segments = location.reader.segments();
        let active = segments.last().map_or(0, |segment| segment.base_offset);
        let describe = |segment| retention_segment(segment, active, &location.reader, needs_age, now);
        Some(segments.iter().map(describe).collect())
    }

    /// Applies the rules of retention to the log. `None` if there is nothing to do or to report.
    pub(crate) fn check_retention(&self, state: &ReplicaState, now: Millis) -> Option<RetentionAction> {
        let mut segments = self.stored_segments(state, now)?;
        if self.tiering().is_some_and(|tiering| tiering.uploads_enabled && tiering.local_retention_ms >= 0) {
            // Local retention expires no records, so it can use the file's modification time instead of
            // letting a timestamp in the future fill the disk (KAFKA-20609).
            for segment in segments.iter_mut().filter(|segment| segment.newest > now) {
                segment.newest = self.location().reader.last_write(segment.base).unwrap_or(segment.newest);
            }
        }
        let partition = &state.partition;
        let log = partition.stored_log(&segments);
        let mut limits =
            if self.begins_in_remote_storage() { RetentionLimits::NONE } else { self.retention_limits() };
        let action = match self.tiering().filter(|tiering| tiering.uploads_enabled) {
            Some(tiering) => {
                limits =
                    RetentionLimits { ms: tiering.local_retention_ms, bytes: tiering.local_retention_bytes };
                self.segments_to_offload(&log, &partition.lineage(), limits, now)
                    .map(RetentionAction::Offload)
            }
            // If the log start offset stays the same, segments are only deleted locally, and no record
            // expires.
            None => log.expired(limits, now).map(|expired| match expired.log_start > log.log_start {
                true => RetentionAction::Delete(expired),
                false => RetentionAction::Offload(expired),
            }),
        };
        action.or_else(|| {
            log.blocked_by_future_timestamp(limits, now).copied().map(RetentionAction::FutureTimestamp)
        })
    }

    /// Returns the retention limits of the whole log that apply now.
    pub(crate) fn retention_limits(&self) -> RetentionLimits {
        let settings = self.settings.load();
        let is_paused = (settings.cleanup_compact || settings.tiering.is_some())
            && self.remote().is_some_and(|it| it.is_retention_paused_after_restore());
        if is_paused { RetentionLimits::NONE } else { limits(&settings) }
    }

    /// True if the oldest records are only in remote storage. The age and size of local segments say nothing
    /// about them, so the expiry of those segments must not move the log start past them.
    fn begins_in_remote_storage(&self) -> bool {
        let view = self.view();
        view.log_start < view.local_start
            && !self.discards_remote_records()
            && self.remote().is_some_and(|it| it.has_records(self, view.log_start))
    }

    /// Returns the segments to offload: those that are past the local retention limits and whose uploads this
    /// broker has verified.
    fn segments_to_offload(
        &self,
        log: &RetentionLog<'_>,
        lineage: &Lineage,
        limits: RetentionLimits,
        now: Millis,
    ) -> Option<ExpiredSegments> {
        let remote = self.remote()?;
        // The first call finds the segments that are due, so that only their uploads need to be verified. The
        // second call limits the result to those whose verification has completed.
        let due = log.offloaded(limits, now, remote.uploaded_end(self, lineage).unwrap_or(0))?;
        log.offloaded(limits, now, remote.verified_end(self, lineage, due.log_start))
    }

    pub(crate) fn warn_of_future_timestamp(&self, segment: &RetentionSegment, now: Millis) {
        tracing::warn!(
            "{}: retention waits for a timestamp in the future: {} has a record that is {} s ahead. This segment and all \
             later ones stay. Correct the producer's clock, or lower message.timestamp.after.max.ms",
            self.name,
            self.location().reader.segment_path(segment.base).display(),
            segment.newest.since(now) / 1000
        );
    }

    /// Advances the log start offset past the expired segments, or the local log start offset past those to
    /// offload. `None` if nothing is due, or if the disk fails.
    pub(crate) fn expire(&self, now: Millis) -> Option<()> {
        if self.tiering().is_some() {
            // Sync the sealed segments first, or a power failure could leave a log that ends before its new
            // local start offset. The sync runs outside the lock, so that appends do not wait for it.
            let reader = Arc::clone(&self.location().reader);
            let synced = reader.sync_up_to(reader.sealed_end());
            synced.inspect_err(|error| self.handle_storage_error(error)).ok()?;
        }
        self.change(|state, effects| {
            let action = self.check_retention(state, now)?;
            let (RetentionAction::Delete(ExpiredSegments { log_start, roll })
            | RetentionAction::Offload(ExpiredSegments { log_start, roll })) = action
            else {
                return None;
            };
            if roll {
                let log = state.log.as_mut()?;
                self.on_disk(|| log.roll())?;
            }
            match action {
                RetentionAction::Delete(_) => _ = self.advance_log_start(state, effects, log_start),
                _ => self.offload(state, effects, log_start)?,
            }
            Some(())
        })
    }

    /// Advances the local log start offset to `to`. The earlier records stay readable in remote storage.
    fn offload(&self, state: &mut ReplicaState, effects: &mut Effects, to: Offset) -> Option<()> {
        let is_synced = self.location().reader.recovery_point() >= to;
        // Wait while the log is being copied to another directory, because the copy has different segment
        // boundaries and must start at one of them. Also wait while corruption may hide an abort marker,
        // because the producer state that is saved below would lack it.
        let must_wait = state.future.is_some() || self.may_lack_aborts.load(Ordering::Acquire);
        if to > state.partition.local_start() && is_synced && !must_wait {
            // Save the producer state at the new local start, including the transactions that span it,
            // because it can no longer be rebuilt from local segments.
            let aborted = self.aborted_in(state, to..to)?;
            let producers =
                producer_state::snapshot(&state.partition.producers().at_local_start(to, &aborted));
            let log = state.log.as_mut()?;
            self.on_disk(|| log.offload(to, producers))?;
            state.partition.on(Millis(0), Event::Offloaded { to }, effects);
        }
        Some(())
    }

    /// Removes the segments below the log start from the log. Returns the files that are left to remove.
    /// Does not take the partition's lock, because appends would then wait for syncs.
    pub(crate) fn detach_expired(&self, dir: &Dir) -> Option<DetachedSegments> {
        let location = Arc::clone(&self.location());
        let mut detached = DetachedSegments::default();
        if !self.is_in_service() || location.dir.number != dir.number {
            return None;
        }
        dir.fail_on_error(location.reader.detach_below_start(&mut detached));
        if detached.deletion.segments == 0 {
            // The disk may have been too full to store the new log start offset.
            return None;
        }
        tracing::info!(
            partition = %self.name, segments = detached.deletion.segments, bytes = detached.deletion.bytes,
            log_start = self.view().local_start, "deleted old segments"
        );
        Some(detached)
    }
}

/// Returns the topic's retention limits, if [they apply](TopicConfig::has_retention).
pub(crate) fn limits(topic: &TopicConfig) -> RetentionLimits {
    if topic.has_retention() {
        RetentionLimits { ms: topic.retention_ms, bytes: topic.retention_bytes }
    } else {
        RetentionLimits::NONE
    }
}

/// Returns the size and age of a segment. `active` is the base offset of the active segment.
fn retention_segment(
    segment: &SegmentInfo,
    active: Offset,
    log: &LogReader,
    needs_age: bool,
    now: Millis,
) -> RetentionSegment {
    let is_new = segment.size == 0 && segment.base_offset == active;
    let newest = match segment.max_timestamp {
        // Records of old clients have no timestamps, and compaction can remove all records of a segment. Both
        // are rare, so the time of the file's last write is seldom read.
        -1 if !is_new && needs_age => log.last_write(segment.base_offset).unwrap_or(now),
        timestamp => Millis(timestamp),
    };
    RetentionSegment { base: segment.base_offset, size: segment.size, newest }
}
