//! Logs the reader's problems, each only once for as long as it persists.

use std::task::Poll;

use ottla_replica_manager::Replica;
use ottla_tiered_core::SegmentId;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{
    Reader,
    caches::{CachePoll, RemoteReadError},
    memo::Memo,
};

/// Time in ms for which a problem must have been absent before it is logged again.
const QUIET_MS: i64 = 300_000;

/// Time in ms before a missing segment is logged. The leader's scrub usually fills a gap within this time,
/// and a follower's catalog catches up with the leader's.
const LOG_DELAY_MS: i64 = 10_000;

/// A problem that is logged once.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ProblemKey {
    Store,
    Segment(SegmentId),
    /// No segment has the records just before this offset.
    Gap(TopicPartitionId, Offset),
    /// A follower's catalog lacks the remote segment after which its local log must start.
    MissingPrefix(TopicPartitionId),
}

/// The recent problems, each with the monotonic time at which it began and a flag that is true once it has
/// been logged.
#[derive(Default)]
pub(super) struct Problems(Memo<ProblemKey, (Millis, bool)>);

impl Problems {
    /// Records an occurrence of a problem. Returns true exactly once, when the problem has persisted for
    /// `log_delay_ms`.
    fn record(&mut self, key: ProblemKey, log_delay_ms: i64, now: Millis) -> bool {
        let (since, is_logged) = self.0.get(key, now).copied().unwrap_or((now, false));
        let is_due = now.since(since) >= log_delay_ms;
        self.0.insert(key, (since, is_logged || is_due), now);
        is_due && !is_logged
    }

    /// Forgets a problem that is solved.
    pub(super) fn end(&mut self, key: ProblemKey) {
        self.0.remove(key);
    }

    /// Forgets the problems that have not occurred lately.
    pub(super) fn expire(&mut self, now: Millis) {
        self.0.expire(now, QUIET_MS);
    }
}

impl Reader {
    /// Records an occurrence of a problem, and returns true if it is time to log it.
    pub(super) fn should_log(&self, key: ProblemKey) -> bool {
        let is_transient = matches!(key, ProblemKey::Gap(..) | ProblemKey::MissingPrefix(_));
        self.problems.lock().record(
            key,
            if is_transient { LOG_DELAY_MS } else { 0 },
            self.shared.clock.ticks(),
        )
    }

    /// True if the log start has passed `offset`, or the replica is gone.
    pub(super) fn starts_after(&self, id: TopicPartitionId, offset: Offset) -> bool {
        self.shared.replicas.by_id(id).is_none_or(|replica| replica.view().log_start > offset)
    }

    /// Converts the cache's result into the one that the replica expects, and reports missing offsets.
    pub(super) fn to_replica_result<T>(
        &self,
        replica: &Replica,
        result: CachePoll<T>,
    ) -> Poll<Result<T, ErrorCode>> {
        if let Poll::Ready(Err(RemoteReadError::Gap(gap))) = &result {
            if self.starts_after(replica.id(), gap.start) {
                // The caller retries, and then sees the new log start offset.
                self.wake(vec![replica.id()]);
                return Poll::Pending;
            }
            self.shared.counts.for_topic(&replica.name().topic).fetch_errors.add(1);
            if self.should_log(ProblemKey::Gap(replica.id(), gap.end)) {
                self.shared.counts.corrupt.add(1);
                tracing::error!(
                    "No remote segment of {} has the offsets {} to {}. The leader looks for their manifests. \
                     If they are lost, restore the objects, or delete the records before offset {}.",
                    replica.name(),
                    gap.start,
                    gap.end - 1,
                    gap.end
                );
            }
        }
        result.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// Records that a follower finds no remote segment with the record of `epoch` at `offset`, and logs a
    /// warning if this persists.
    pub(super) fn report_missing_prefix(&self, replica: &Replica, offset: Offset, epoch: LeaderEpoch) {
        if self.should_log(ProblemKey::MissingPrefix(replica.id())) {
            tracing::warn!(
                "The replica of {} cannot follow its leader: this broker knows no remote segment with offset \
                 {offset} of leader epoch {epoch}. Check that __remote_log_metadata is online and complete. \
                 If the segment is lost, delete the records before offset {}.",
                replica.name(),
                offset + 1
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_once_when_problem_outlasts_the_patience() {
        let mut problems = Problems::default();
        let logged = [0, 9, 10, 11].map(|at| problems.record(ProblemKey::Store, 10, Millis(at)));
        assert_eq!(logged, [false, false, true, false]);
        problems.end(ProblemKey::Store);
        assert!(!problems.record(ProblemKey::Store, 10, Millis(12)));
        assert!(problems.record(ProblemKey::Store, 10, Millis(22)));
    }
}
