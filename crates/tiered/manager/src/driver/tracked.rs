//! Decides which background jobs are due for one tiered partition that this broker leads. The *driver*, the
//! task that schedules the jobs of all partitions, calls `evaluate_if_due` in each of its passes.
//!
//! | Job | Due when |
//! |---|---|
//! | `Copy` | a sealed segment is below the last stable offset, and its copy lag (KIP-1241) is over |
//! | `Expiry` | retention moves the log start, or remote segments have to be marked or deleted |
//! | `Scrub` | the catalog (the segments in `__remote_log_metadata`) is to be compared with the bucket |
//!
//! Each job goes from `Idle` to `Queued` here. The driver moves it to `Running` when a slot is free, and back
//! to `Idle` when it ends.
//!
//! Records should not wait longer than `ottla.remote.copy.max.delay.ms` for their upload, so this file also
//! tracks when each segment was first seen with records. If the active segment is overdue, the `Copy` job
//! rolls it.

use std::{collections::BTreeMap, sync::Arc};

use ottla_config::TopicTiering;
use ottla_replica_manager::{LeaderLog, Replica};
use ottla_storage_core::retention::RetentionSegment;
use ottla_tiered_core::{CopyLag, LocalLog, PartitionSegments, sweep::Expiry};
use ottla_types::{LeaderEpoch, Millis, Offset};

use super::{TICK_MS, last_tick};
use crate::{
    Progress, SegmentTotals, expiry, log_start,
    repair::scrub,
    shared::{JobContext, PartitionMeasurement, local_log},
};

/// Upper bound in ms for a waiting time that is derived from a record timestamp, unless
/// `ottla.remote.copy.max.delay.ms` is greater.
const MAX_INHERITED_MS: i64 = 7 * 24 * 3_600_000;

/// A partition has at most one job of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobKind {
    Copy,
    Expiry,
    Scrub,
}

impl JobKind {
    pub(super) const ALL: [Self; 3] = [Self::Copy, Self::Expiry, Self::Scrub];

    /// Returns the name for log lines.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Copy => "Uploading to the bucket",
            Self::Expiry => "Deleting from the bucket",
            Self::Scrub => "Comparing the catalog with the bucket",
        }
    }
}

/// The task of a job. Offsets are the base offsets of segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Roll(Offset),
    Copy(Offset),
    Expire,
    Scrub,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Idle,
    Queued(LeaderEpoch, Work),
    Running,
}

#[derive(Debug, Default)]
pub(super) struct Job {
    pub(super) stage: Stage,
    /// Number of failures in a row.
    pub(super) failures: u32,
    /// End of the backoff after a failure.
    pub(super) not_before: Millis,
}

/// Leader epoch, number of segments, log start and local log start. When any of them changes, there may be
/// new work.
type LogFingerprint = (LeaderEpoch, usize, Offset, Offset);

/// A tiered replica. All times are monotonic.
pub(super) struct TrackedPartition {
    pub(super) replica: Arc<Replica>,
    /// False if the replica is removed, or not tiered any more.
    pub(super) is_hosted: bool,
    pub(super) next_check: Millis,
    /// Indexed by [`JobKind`].
    pub(super) jobs: [Job; JobKind::ALL.len()],
    /// Time since which an upload has been continuously due, including any time that it waits for a
    /// transaction.
    pub(super) behind_since: Option<Millis>,
    /// `None` while this broker does not lead.
    fingerprint: Option<LogFingerprint>,
    /// The offset that the last stable offset must reach before the next upload can begin. `None` once it
    /// has.
    awaited_stable: Option<Offset>,
    /// The log end, while the active segment is empty.
    empty_at: Option<Offset>,
    /// Time at which each segment that is not uploaded yet was first seen with records, by base offset.
    first_seen: BTreeMap<Offset, Millis>,
    /// True if the last evaluation has updated `first_seen`. Otherwise the waiting records are inherited from
    /// an earlier leader, and their age is estimated from their timestamps.
    has_updated_first_seen: bool,
}

impl TrackedPartition {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            is_hosted: true,
            next_check: Millis(0),
            jobs: Default::default(),
            behind_since: None,
            fingerprint: None,
            awaited_stable: None,
            empty_at: None,
            first_seen: BTreeMap::new(),
            has_updated_first_seen: false,
        }
    }

    /// True if a job is queued or running.
    pub(super) fn has_jobs(&self) -> bool {
        self.jobs.iter().any(|job| job.stage != Stage::Idle)
    }

    /// Returns the last stable offset, if the next upload is waiting for it to advance.
    pub(super) fn unstable_from(&self) -> Option<Offset> {
        self.awaited_stable.map(|_| self.replica.view().last_stable_offset)
    }

    /// Clears the state that only a leader needs. Any remaining jobs end by themselves.
    pub(super) fn clear_leader_state(&mut self, shared: &JobContext) {
        self.jobs.iter_mut().for_each(|job| job.failures = 0);
        if self.fingerprint.take().is_some() {
            self.behind_since = None;
            self.has_updated_first_seen = false;
            self.first_seen.clear();
            shared.progress.lock().remove(&self.replica.id());
            shared.stored_starts.lock().remove(&self.replica.id());
            shared.scrubs.lock().remove(&self.replica.id());
        }
    }

    /// Evaluates the partition if its log has changed or its next check is due. Returns the kinds of the jobs
    /// that were queued.
    pub(super) fn evaluate_if_due(&mut self, shared: &JobContext, now: Millis) -> Vec<JobKind> {
        let view = self.replica.view();
        let fingerprint =
            Some((view.leader_epoch, self.replica.segment_count(), view.log_start, view.local_start));
        let is_due = now >= self.next_check
            || fingerprint != self.fingerprint
            || self.awaited_stable.is_some_and(|offset| view.last_stable_offset >= offset)
            || self.empty_at.is_some_and(|end| view.log_end > end);
        if !is_due {
            return Vec::new();
        }
        self.fingerprint = fingerprint;
        // Clear the triggers. `evaluate` sets them again, along with a more exact `next_check`.
        self.awaited_stable = None;
        self.empty_at = None;
        self.next_check = now.plus(TICK_MS);
        let (Some(log), Some(tiering)) = (self.replica.leader_log(), self.replica.tiering()) else {
            return Vec::new();
        };
        let id = self.replica.id();
        let works = shared.metadata.with_segments(id, |segments| {
            let [copy, expiry] = self.evaluate(shared, segments, &log, tiering, now);
            let config = shared.replicas.config();
            let schedule = scrub::schedule(shared, id, segments, &log, now);
            let is_scrub_due =
                schedule.is_due(now, config.remote.scrub_interval_ms, config.remote.task_interval_ms);
            // Expiry waits until a scrub has tried to fill a new gap in the catalog, because it could mistake
            // the gap for deleted records. It also waits for a running scrub, which may be uploading a
            // segment again. Expiry would mistake a slow upload for a failed one, because other segments in
            // the catalog hold the same records.
            let must_expiry_wait =
                schedule.has_new_gap() || self.jobs[JobKind::Scrub as usize].stage == Stage::Running;
            [copy, if must_expiry_wait { None } else { expiry }, is_scrub_due.then_some(Work::Scrub)]
        });
        let works = JobKind::ALL.into_iter().zip(works.unwrap_or_default());
        works
            .filter(|(kind, work)| self.queue(*kind, log.leader_epoch, *work, now))
            .map(|(kind, _)| kind)
            .collect()
    }

    /// Returns the upload and expiry work that is due, and publishes the partition's metrics.
    fn evaluate(
        &mut self,
        shared: &JobContext,
        segments: &PartitionSegments,
        log: &LeaderLog,
        tiering: TopicTiering,
        now: Millis,
    ) -> [Option<Work>; 2] {
        let config = shared.replicas.config();
        let wall = shared.clock.wall();
        let local = local_log(log);
        let interval_ms = config.remote.task_interval_ms;
        let max_delay_ms = config.remote.copy_max_delay_ms;
        self.next_check = last_tick(now, interval_ms).plus(interval_ms);
        let uncopied: &[RetentionSegment] = if tiering.uploads_enabled {
            local.segments_from(segments.copied_end(&log.lineage))
        } else {
            &[]
        };
        // A new leader estimates how long the records of its predecessor have waited. The leader of epoch 0
        // has no predecessor, so it skips the estimate, which old producer timestamps would distort.
        if !std::mem::replace(&mut self.has_updated_first_seen, tiering.uploads_enabled)
            && log.leader_epoch > 0
        {
            self.estimate_first_seen(uncopied, max_delay_ms, wall, now);
        }
        self.record_uncopied(uncopied, log, now);
        let oldest = self.first_seen.first_key_value().map(|(base, seen)| (*base, *seen));
        let deadline = if max_delay_ms >= 0 { oldest.map(|(_, seen)| seen.plus(max_delay_ms)) } else { None };
        let is_overdue = deadline.is_some_and(|deadline| deadline <= now);
        self.next_check =
            deadline.filter(|at| *at > now).map_or(self.next_check, |at| at.min(self.next_check));
        let lag = CopyLag { ms: tiering.copy_lag_ms, bytes: tiering.copy_lag_bytes };
        // An explicitly set `ottla.remote.copy.max.delay.ms` overrides the topic's copy lag.
        let lag = if is_overdue && config.remote.copy_max_delay_is_set { CopyLag::default() } else { lag };
        let copy = match uncopied {
            [] => None,
            // Roll only when all earlier segments are uploaded. Otherwise a failing store would cause many
            // small segments.
            [active] => is_overdue.then_some(Work::Roll(active.base)),
            _ => segments.next_copy(&local, lag, wall).map(Work::Copy),
        };
        // An upload that only waits for the last stable offset also counts as due in the lag metric.
        let if_stable = LocalLog { last_stable_offset: Offset::MAX, ..local };
        let is_upload_due = tiering.uploads_enabled && segments.next_copy(&if_stable, lag, wall).is_some();
        self.behind_since = is_upload_due.then(|| self.behind_since.unwrap_or(now));
        let Expiry { log_start, obsolete } = expiry::plan(shared, segments, log);
        let amounts = Progress {
            // The last segment is the active one, which does not count.
            copy_lag: SegmentTotals::from_sizes(uncopied.iter().rev().skip(1).map(|sealed| sealed.size)),
            delete_lag: SegmentTotals::from_sizes(obsolete.iter().map(|segment| u64::from(segment.size))),
            remote: SegmentTotals::stored(segments),
            ..Progress::default()
        };
        let topic = Arc::clone(&self.replica.name().topic);
        let uncopied_since = oldest.map(|(_, seen)| seen);
        let measured =
            PartitionMeasurement { topic, amounts, uncopied_since, behind_since: self.behind_since };
        shared.progress.lock().insert(self.replica.id(), measured);
        let has_new_start = log_start > log.lineage.log_start
            || log_start::unstored(shared, segments, &log.lineage).is_some();
        [copy, (has_new_start || !obsolete.is_empty()).then_some(Work::Expire)]
    }

    /// Estimates the waiting times from the timestamps of the segments' first records, so that an election
    /// does not reset them.
    fn estimate_first_seen(
        &mut self,
        uncopied: &[RetentionSegment],
        max_delay_ms: i64,
        wall: Millis,
        now: Millis,
    ) {
        let first_timestamps = self.replica.first_timestamps();
        let seen = |segment: &RetentionSegment| {
            let first = first_timestamps.get(&segment.base).copied();
            (segment.base, now.plus(-inherited_ms(first, wall, max_delay_ms)))
        };
        self.first_seen = uncopied.iter().map(seen).collect();
    }

    /// Records when each waiting segment was first seen, and the offsets at which the partition must be
    /// evaluated again.
    fn record_uncopied(&mut self, uncopied: &[RetentionSegment], log: &LeaderLog, now: Millis) {
        let log_end = log.lineage.log_end;
        let nonempty_bases = uncopied.iter().map(|segment| segment.base).filter(|base| *base < log_end);
        self.first_seen =
            nonempty_bases.map(|base| (base, self.first_seen.get(&base).copied().unwrap_or(now))).collect();
        self.empty_at = uncopied.last().filter(|active| active.base >= log_end).map(|_| log_end);
        self.awaited_stable =
            // The base of the second segment is the end of the next one to upload.
            uncopied.get(1).map(|next| next.base).filter(|end| *end > log.last_stable_offset);
    }

    /// Queues work, unless a job of its kind is queued, running or backing off. Returns true if the work was
    /// queued.
    fn queue(&mut self, kind: JobKind, epoch: LeaderEpoch, work: Option<Work>, now: Millis) -> bool {
        let job = &mut self.jobs[kind as usize];
        match work {
            _ if job.stage != Stage::Idle => {}
            None => job.failures = 0,
            Some(_) if now < job.not_before => self.next_check = self.next_check.min(job.not_before),
            Some(work) => {
                job.stage = Stage::Queued(epoch, work);
                return true;
            }
        }
        false
    }
}

/// Returns the age in ms of the first record of an inherited segment. Timestamps are chosen by producers, so
/// the age is capped, and a segment counts as overdue if its timestamp is missing or in the future.
fn inherited_ms(first: Option<Millis>, wall: Millis, max_delay_ms: i64) -> i64 {
    let age = first.map(|first| wall.0.saturating_sub(first.0)).filter(|age| *age >= 0);
    age.unwrap_or(max_delay_ms).clamp(0, MAX_INHERITED_MS.max(max_delay_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_inherited_age_when_timestamp_is_wrong() {
        let age = |at| inherited_ms(Some(Millis(at)), Millis(900), 5000);
        assert_eq!([100, i64::MAX, i64::MIN].map(age), [800, 5000, MAX_INHERITED_MS]);
        assert_eq!([5000, -1].map(|delay_ms| inherited_ms(None, Millis(900), delay_ms)), [5000, 0]);
    }
}
