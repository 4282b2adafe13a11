//! Decides when the offsets that groups have committed at the source may be stored in this cluster.
//!
//! Offsets can arrive sooner than records. For example, an application reads input up to offset 100, writes
//! its output and commits. If the source is lost when the commit is here but the output is not, the
//! application skips that input after the cutover.
//!
//! A broker therefore takes a [`Snapshot`]: it reads the offsets of the groups that it coordinates, and
//! *then* the source's end offsets of all topics. An application writes its output before it commits, so that
//! output lies before these ends. The snapshot is *covered*, and its offsets are stored, when each local
//! partition has [settled](crate::PartitionStatus::settled) up to its end. A restore from the bucket has the
//! same rule (ADR 0044), but applies it to a stored history.
//!
//! Kafka Connect keeps the positions of its source connectors as records in a compacted topic, a *position
//! topic*. A snapshot reads its ends first, and they limit what is copied of it.
//!
//! The module `groups` chooses the offsets of one group, and `leader` has the part of a partition's leader.

mod groups;
mod leader;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use ottla_types::{Millis, Offset, TopicPartition};

pub use self::{
    groups::{LocalPositions, Position, PositionOrigin, SourceGroup},
    leader::LeaderCoverage,
};
use crate::{Note, PartitionStatus, Status, TopicStatus};

/// Maximum number of snapshots that wait. A further one replaces the newest, so that the oldest is covered in
/// the end even if the mirror never catches up.
const MAX_SNAPSHOTS: usize = 4;
/// Milliseconds that a snapshot may wait for a healthy partition before a note names its topic.
const PATIENCE_MS: i64 = 60_000;

/// One offset for each partition.
pub type Offsets = BTreeMap<TopicPartition, Offset>;

/// What one broker has read from the source, in the order of the fields.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Monotonic time before the first request.
    pub taken_at: Millis,
    /// The end offsets of the position topics.
    pub position_ends: Offsets,
    /// True if the mirror has any group or position topic, so that some broker waits for records to settle.
    pub is_awaited: bool,
    /// The selected groups that this broker coordinates.
    pub groups: BTreeMap<Arc<str>, SourceGroup>,
    /// The local partitions of `__consumer_offsets` of which no group is missing from `groups`.
    pub shards: BTreeSet<i32>,
    /// The end offsets of all selected topics that are not cut over, including those that do not exist here
    /// yet. An unknown end is `Offset::MAX`. The map may be empty if there is no group and no position topic.
    pub ends: Offsets,
}

impl Snapshot {
    /// A share group may have acknowledged records beyond its start offset, and Kafka even reports that
    /// offset as it was before the last acknowledgement. The lag tells how many there are, but not which, so
    /// the position advances only if nothing is left before the ends that were read earlier.
    fn apply_share_lags(&mut self, earlier_ends: &Offsets) {
        for SourceGroup { lags, positions, repeats, .. } in self.groups.values_mut() {
            for (at, lag) in lags {
                let end =
                    earlier_ends.get(at).filter(|end| **end < Offset::MAX && Some(*end) <= self.ends.get(at));
                match positions.get_mut(at).zip(end) {
                    Some((position, end)) if *lag == 0 => position.offset = position.offset.max(*end),
                    Some((position, end)) if end - *lag > position.offset => drop(repeats.insert(at.clone())),
                    _ => {}
                }
            }
        }
    }
}

/// The snapshots of one broker that are not stored yet, and the local logs that must cover them.
#[derive(Debug, Default)]
pub struct Snapshots {
    /// Oldest first.
    queue: VecDeque<Snapshot>,
    /// True if the oldest snapshot is covered.
    is_covered: bool,
    /// The merged reports of all local leaders.
    logs: Status,
    /// The ends of the last snapshot that was covered.
    covered_ends: Option<Offsets>,
}

impl Snapshots {
    /// Begins a round. `logs` must have been reported *before* `snapshot` was taken, so that the next round
    /// notices each gap that has appeared since. `snapshot` is `None` if the source is unreachable.
    pub fn update(&mut self, logs: Status, mut snapshot: Option<Snapshot>) {
        if let Some((new, previous)) = snapshot.as_mut().zip(self.queue.back()) {
            new.apply_share_lags(&previous.ends);
        }
        // The covered snapshot of the last round stays only as long as there is no later one.
        if self.is_covered && snapshot.is_some() {
            self.queue.pop_front();
        }
        let before = std::mem::replace(&mut self.logs, logs);
        self.queue.retain(|it| it.ends.iter().all(|(at, end)| !may_have_gap(&before, &self.logs, at, *end)));
        if let Some(snapshot) = snapshot {
            self.push(snapshot);
        }
        let covered = self.queue.iter().rposition(|it| self.obstacles(it).next().is_none());
        self.is_covered = covered.is_some();
        if let Some(index) = covered {
            self.queue.drain(..index);
            self.covered_ends = Some(self.queue[0].ends.clone());
        }
    }

    fn push(&mut self, mut new: Snapshot) {
        // A log that has become shorter will never reach its earlier end with the same records.
        let is_shorter =
            |(at, end): (&TopicPartition, &Offset)| new.ends.get(at).is_some_and(|new| new < end);
        self.queue.retain(|old| !new.ends.is_empty() && !old.ends.iter().any(is_shorter));
        self.queue.truncate(MAX_SNAPSHOTS - 1);
        // No snapshot waits for a topic that has since been deleted at the source, excluded or cut over.
        for old in &mut self.queue {
            old.ends.retain(|at, _| new.ends.contains_key(at));
        }
        // An offset beyond the end of its log would skip the first records after a cutover.
        for group in new.groups.values_mut() {
            group.positions.retain(|at, _| new.ends.contains_key(at));
            group.positions.iter_mut().for_each(|(at, it)| it.offset = it.offset.min(new.ends[at]));
        }
        self.queue.push_back(new);
    }

    fn log(&self, at: &TopicPartition) -> Option<&PartitionStatus> {
        self.logs.partition(&at.topic, at.partition)
    }

    /// Returns the partitions that have not settled up to their ends in a snapshot.
    fn obstacles<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a TopicPartition> {
        let settled = |at: &TopicPartition| self.log(at).and_then(|log| log.settled).unwrap_or(0);
        snapshot.ends.iter().filter(move |(at, end)| settled(at) < **end).map(|(at, _)| at)
    }

    /// Returns the newest snapshot.
    pub fn newest(&self) -> Option<&Snapshot> {
        self.queue.back()
    }

    /// True if the source has listed all groups of a local partition of `__consumer_offsets`, but not this
    /// one. Until then, the copied offsets of that group are kept from expiring.
    pub fn lacks(&self, shard: i32, group: &str) -> bool {
        self.newest().is_some_and(|it| it.shards.contains(&shard) && !it.groups.contains_key(group))
    }

    /// Returns the newest snapshot that is covered.
    pub fn covered(&self) -> Option<&Snapshot> {
        self.is_covered.then(|| &self.queue[0])
    }

    /// Returns the offsets up to which position topics may be copied. They do not wait for each other.
    pub fn position_limits(&self) -> Option<&Offsets> {
        let is_covered = |it: &&Snapshot| self.obstacles(it).all(|at| it.position_ends.contains_key(at));
        self.queue.iter().rfind(is_covered).map(|it| &it.position_ends)
    }

    /// Returns a note if the offsets have waited for long, or wait for a topic that needs an operator.
    pub fn note(&self, now: Millis) -> Option<Note> {
        let oldest = self.queue.front()?;
        let is_late = now.since(oldest.taken_at) > PATIENCE_MS;
        let topics: BTreeSet<&str> = self.obstacles(oldest).map(|at| &*at.topic).collect();
        let halted =
            topics.iter().find(|name| self.logs.topics.get(**name).is_some_and(TopicStatus::is_halted));
        let topic = if is_late { halted.or(topics.first()) } else { halted }?;
        let remedy =
            if halted.is_some() { "Resume or repair it" } else { "Let it catch up and end its transactions" };
        Some(Note::warning(format!(
            "the offsets of all groups wait for the topic {topic}, which may have their output. {remedy}, or \
             add it to topics.exclude"
        )))
    }

    /// Returns the topics that lack records which the stored offsets may rely on, as while a topic is copied
    /// anew. Until a snapshot has been covered, that is possible for each topic that is behind.
    pub fn incomplete_topics(&self) -> BTreeSet<String> {
        let ends = self.covered_ends.as_ref().or(self.queue.front().map(|it| &it.ends));
        let lacks =
            |(at, end): &(&TopicPartition, &Offset)| self.log(at).is_some_and(|log| log.offset < **end);
        ends.into_iter().flatten().filter(lacks).map(|(at, _)| at.topic.to_string()).collect()
    }
}

/// True if a partition may have passed over records below `end` between two reports. The source deleted them
/// after they were processed, but the output for them may lie beyond the ends of a snapshot from before that
/// time. A new leader cannot tell, and neither can a log that was replaced.
fn may_have_gap(before: &Status, now: &Status, at: &TopicPartition, end: Offset) -> bool {
    let [before, now] = [before, now].map(|logs| logs.partition(&at.topic, at.partition));
    let Some(now) = now else { return false };
    let Some(before) = before else { return end > 0 };
    let is_same = (before.leader_epoch, before.gaps) == (now.leader_epoch, now.gaps);
    now.offset < before.offset || (!is_same && before.offset < end)
}

#[cfg(test)]
mod tests;
