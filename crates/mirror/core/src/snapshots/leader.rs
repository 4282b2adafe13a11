//! Decides when the log start of a mirrored partition may follow the source's.
//!
//! Kafka Streams deletes the records of a repartition topic as soon as it has committed them. If they were
//! deleted here before their output has arrived, an emergency cutover would have neither. A leader therefore
//! applies a log start only when every group coordinator has stored a snapshot that was taken after the
//! leader saw that log start. The brokers exchange ages, so their clocks need not agree.

use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{Status, TopicStatus};

/// Milliseconds after which a log start follows anyway. A mirror topic has no retention of its own, so the
/// disk would otherwise fill up while offsets cannot be stored.
const MAX_DELAY_MS: i64 = 3_600_000;

/// What the leader of a partition keeps for the snapshots of all brokers.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderCoverage {
    /// [`PartitionStatus::settled`](crate::PartitionStatus::settled), and the leader epoch in which it holds.
    pub settled: Option<(LeaderEpoch, Offset)>,
    /// A log start of the source that has not been applied, and a monotonic time after it was seen. It is not
    /// replaced by later ones, because it would never be old enough otherwise.
    waiting_start: Option<(Offset, Millis)>,
}

impl Status {
    /// Returns the monotonic time before which all log starts may be applied. These are the merged reports of
    /// all brokers, which were requested at `asked_at`.
    pub fn deletable_before(&self, asked_at: Millis) -> Millis {
        let is_halted = self.topics.values().any(TopicStatus::is_halted);
        let age_ms = if is_halted { Some(0) } else { self.offsets_age_ms() };
        asked_at.plus(-age_ms.unwrap_or(MAX_DELAY_MS).clamp(0, MAX_DELAY_MS))
    }
}

impl LeaderCoverage {
    /// Returns the log start to apply now, if any. `source_start` is the source's latest one. It is `None` if
    /// the logs may differ. `before` is from [`Status::deletable_before`].
    pub fn next_start(
        &mut self,
        source_start: Option<Offset>,
        before: Millis,
        now: Millis,
    ) -> Option<Offset> {
        let due = self.waiting_start.take_if(|(_, seen_at)| *seen_at <= before).map(|(start, _)| start);
        self.waiting_start = source_start.map(|start| self.waiting_start.unwrap_or((start, now)));
        due.min(source_start)
    }
}
