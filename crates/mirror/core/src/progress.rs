//! Tracks on the leader how far a mirrored partition is behind the same partition in its source cluster. The
//! mirror's fetcher updates it, and status reports and metrics read it. All times are wall-clock times.
//!
//! The lag in offsets is the distance to the source's high watermark. The lag in time is harder to measure,
//! because under constant load the log may never be level with the source. The leader therefore remembers one
//! high watermark of the source as its *goal*, together with the time at which it saw it. When the local log
//! reaches the goal, it has everything that the source had at that time, and a newer high watermark becomes
//! the next goal. The lag in time counts from the last goal that was reached.

use ottla_types::{Millis, Offset};

use crate::{MirrorProblem, PartitionStatus};

/// Age in milliseconds after which the source's end offset is stale, and the lag is reported as unknown.
const FRESH_MS: i64 = 15_000;

/// The offsets of the source's partition, as a fetch response reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceOffsets {
    /// Log start offset.
    pub start: Offset,
    /// Last stable offset.
    pub stable: Offset,
    /// High watermark.
    pub end: Offset,
}

/// The progress of one partition. It survives reconnections, but not a change of leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// `None` while batches are copied.
    pub problem: Option<MirrorProblem>,
    /// The reason why no fetcher is assigned to the partition. It is kept apart from `problem`, which the
    /// former fetcher may still change when a late response arrives.
    pub route_problem: Option<MirrorProblem>,
    /// The offset from which the local log may differ from the source's. See [`PartitionStatus::fork`].
    fork: Option<Offset>,
    /// How often the copy has continued beyond the log end, because the source had deleted records. It rises
    /// before the log changes.
    pub gaps: u64,
    /// The offset up to which a [position topic](crate::snapshots) may be copied.
    pub position_limit: Offset,
    /// The source's log start offset. `None` unless this leader has found that the logs agree, because
    /// following it could otherwise delete records that only this cluster has.
    pub source_start: Option<Offset>,
    /// The source's high watermark, and the time at which it was seen.
    source_end: Option<(Offset, Millis)>,
    /// True if a [`MirrorProblem::Waiting`] has occurred since `source_end` was seen, so that the source may
    /// have grown unnoticed. This is separate from `problem`, because reports omit the problem once a cutover
    /// has stopped the mirroring, but the lag must stay unknown.
    is_outdated: bool,
    /// Earlier offsets of the source, whose end the local log has not reached yet.
    goal: Option<(SourceOffsets, Millis)>,
    /// The last goal that the leader's log has reached.
    reached: Option<(SourceOffsets, Millis)>,
    /// Timestamp of the last copied batch.
    pub(crate) last_timestamp: Option<Millis>,
    /// Time at which this leader last found the log without any batch that the source still had.
    pub(crate) found_empty_at: Option<Millis>,
}

impl Default for Progress {
    fn default() -> Self {
        let problem = Some(MirrorProblem::Unchecked);
        Self {
            problem,
            route_problem: None,
            fork: None,
            gaps: 0,
            position_limit: 0,
            source_start: None,
            source_end: None,
            is_outdated: false,
            goal: None,
            reached: None,
            last_timestamp: None,
            found_empty_at: None,
        }
    }
}

impl Progress {
    /// Returns the problem to show to an operator, or `None` while batches are copied.
    pub fn reported_problem(&self) -> Option<&MirrorProblem> {
        self.route_problem.as_ref().or(self.problem.as_ref())
    }

    /// Records why mirroring has stalled.
    pub fn record_problem(&mut self, problem: MirrorProblem) {
        self.fork = problem.fork().or(self.fork);
        self.source_start.take_if(|_| self.fork.is_some());
        self.is_outdated |= matches!(problem, MirrorProblem::Waiting(_));
        self.problem = Some(problem);
    }

    /// Records the source's high watermark.
    pub fn record_source_end(&mut self, source_end: Offset, now: Millis) {
        self.source_end = Some((source_end, now));
        self.is_outdated = false;
    }

    /// Records that the local log equals the source's up to `end`.
    pub(crate) fn record_reached(&mut self, end: Offset, source: SourceOffsets, now: Millis) {
        self.problem = None;
        self.fork = None;
        self.record_source_end(source.end, now);
        self.source_start = Some(source.start);
        // A log that has caught up has reached the newest high watermark, which supersedes an older goal.
        if end >= source.end {
            self.goal = Some((source, now));
        }
        match self.goal.take_if(|(goal, _)| goal.end <= end) {
            Some(goal) => self.reached = Some(goal),
            None => self.goal = self.goal.or(Some((source, now))),
        }
    }

    /// Returns an offset that the log has reached, and the time at which it was the source's end.
    pub fn complete_at(&self) -> Option<(Offset, Millis)> {
        self.reached.map(|(source, time)| (source.end, time))
    }

    /// Estimates since when the partition has been behind. A new leader knows only the timestamp of its last
    /// batch.
    fn behind_since(&self, now: Millis) -> Option<Millis> {
        self.reached
            .map(|(_, time)| time)
            .max(self.last_timestamp.filter(|time| (0..=now.0).contains(&time.0)))
    }

    /// Fills in what is known about the source, and the lag. `status` must already describe the local log,
    /// and have its problem.
    pub fn describe(&self, status: &mut PartitionStatus, now: Millis) {
        status.fork = self.fork;
        status.gaps = self.gaps;
        status.complete_at = self.complete_at().map(|(end, time)| (end, time.0));
        // All markers that the source had at that time are here. If a transaction before its last stable
        // offset still looks open, compaction has removed the marker, and nothing must wait for it.
        if let Some((source, _)) = self.reached.filter(|(source, _)| source.end <= status.offset) {
            status.stable_offset = status.stable_offset.max(source.stable);
            status.has_open_transactions &= source.stable < status.offset;
        }
        let Some((source_end, seen_at)) = self.source_end else { return };
        status.source_offset = Some(source_end);
        status.source_age_ms = Some(now.since(seen_at).max(0));
        if status.problem.is_none() && !self.is_outdated && now.since(seen_at) <= FRESH_MS {
            let lag = source_end.saturating_sub(status.offset).max(0);
            status.lag = Some(lag);
            let since = if lag == 0 { Some(now) } else { self.behind_since(now) };
            status.lag_ms = since.map(|since| now.since(since).max(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(progress: &Progress, offset: Offset, now: i64) -> (Option<i64>, Option<i64>) {
        let mut status = PartitionStatus { offset, ..PartitionStatus::default() };
        progress.describe(&mut status, Millis(now));
        (status.lag, status.lag_ms)
    }

    fn ending_at(end: Offset) -> SourceOffsets {
        SourceOffsets { end, ..SourceOffsets::default() }
    }

    #[test]
    fn ignores_an_open_transaction_only_when_its_marker_cannot_arrive() {
        let stable = |source_stable, offset| {
            let mut progress = Progress::default();
            progress.record_reached(10, SourceOffsets { stable: source_stable, ..ending_at(10) }, Millis(0));
            let mut status = PartitionStatus {
                offset,
                stable_offset: 2,
                has_open_transactions: true,
                ..Default::default()
            };
            progress.describe(&mut status, Millis(0));
            (status.stable_offset, status.has_open_transactions)
        };
        assert_eq!([stable(10, 10), stable(7, 10)], [(10, false), (7, true)]);
        // The marker is not written yet, or not replicated here yet.
        assert_eq!([stable(2, 10), stable(10, 9)], [(2, true); 2]);
    }

    #[test]
    fn knows_the_sources_start_only_while_the_logs_agree() {
        let mut progress = Progress::default();
        progress.record_reached(10, SourceOffsets { start: 4, ..ending_at(10) }, Millis(0));
        progress.record_problem(MirrorProblem::Waiting(String::new()));
        assert_eq!(progress.source_start, Some(4));
        progress.record_problem(MirrorProblem::Differs(8));
        assert_eq!(progress.source_start, None);
    }

    #[test]
    fn keeps_the_problem_of_the_route_when_a_late_response_arrives() {
        let mut progress = Progress { route_problem: Some(MirrorProblem::Missing), ..Progress::default() };
        progress.record_reached(10, ending_at(10), Millis(0));
        assert_eq!(progress.reported_problem(), Some(&MirrorProblem::Missing));
        progress.record_problem(MirrorProblem::Denied);
        assert_eq!(progress.reported_problem(), Some(&MirrorProblem::Missing));
        progress.route_problem = None;
        assert_eq!(progress.reported_problem(), Some(&MirrorProblem::Denied));
    }

    #[test]
    fn counts_from_the_last_reached_end_when_always_behind() {
        let mut progress = Progress::default();
        progress.record_reached(5, ending_at(10), Millis(1000));
        assert_eq!(lag(&progress, 5, 1000), (Some(5), None));
        progress.record_reached(12, ending_at(20), Millis(2000));
        assert_eq!(lag(&progress, 12, 2500), (Some(8), Some(1500)));
    }

    #[test]
    fn knows_no_lag_when_the_source_is_silent() {
        let mut progress = Progress::default();
        progress.record_reached(10, ending_at(10), Millis(0));
        assert_eq!(lag(&progress, 10, FRESH_MS), (Some(0), Some(0)));
        assert_eq!(lag(&progress, 10, FRESH_MS + 1), (None, None));
    }
}
