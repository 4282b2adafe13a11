//! Chooses the offsets that one group gets in this cluster, and reports how they compare with the source's.
//! The rules are the same for committed offsets and for the start offsets of share groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{LeaderEpoch, Offset, TopicPartition};

use super::{Snapshot, Snapshots};
use crate::{GroupState, GroupStatus, Note, compare::DifferenceKind};

/// Where a group continues in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The next offset to read; -1 for none.
    pub offset: Offset,
    /// Leader epoch of the last record that was read; -1 for none.
    pub leader_epoch: LeaderEpoch,
    /// The text that the consumer has committed with the offset.
    pub metadata: Arc<str>,
}

impl Position {
    /// Returns a position without leader epoch and metadata.
    pub fn at(offset: Offset) -> Self {
        Self { offset, leader_epoch: -1, metadata: Arc::default() }
    }
}

/// A group at the source.
#[derive(Clone, Debug, Default)]
pub struct SourceGroup {
    /// True for a share group.
    pub is_share: bool,
    /// True if it has members, or offsets that cannot be read now, as in an open transaction.
    pub has_members: bool,
    /// The topics in which it has a position or an assignment.
    pub topics: BTreeSet<Arc<str>>,
    /// Its positions. None is negative.
    pub positions: BTreeMap<TopicPartition, Position>,
    /// The number of records that a share group has not finished, where the source reports it.
    pub lags: BTreeMap<TopicPartition, i64>,
    /// The partitions in which a share group has acknowledged records beyond its position.
    pub repeats: BTreeSet<TopicPartition>,
}

/// Who has written a position in this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionOrigin {
    /// The mirror.
    Mirror,
    /// A client, before the topic became a mirror topic in a failback. The source's position replaces it.
    BeforeStart,
    /// A client that reads the mirror topic. The position is never replaced.
    Client,
}

/// The positions of a group in this cluster.
pub type LocalPositions = BTreeMap<TopicPartition, (Position, PositionOrigin)>;

impl Snapshots {
    /// Returns the positions to store for a group. They include unchanged ones, which the coordinator renews
    /// so that they do not expire. The offset -1 removes a position.
    pub fn plan(&self, id: &str, local: &LocalPositions) -> BTreeMap<TopicPartition, Position> {
        let planned = self.partitions_of(id, local).into_iter().filter_map(|at| {
            let position = match local.get(&at) {
                Some((_, PositionOrigin::Client)) => return None,
                stored => self.choose(id, &at, stored.map(|(it, _)| it).filter(|it| it.offset >= 0))?,
            };
            Some((at, position))
        });
        planned.collect()
    }

    /// Returns the partitions of mirror topics in which a group needs a position, or has a current one.
    fn partitions_of(&self, id: &str, local: &LocalPositions) -> BTreeSet<TopicPartition> {
        let group = self.newest().and_then(|it| it.groups.get(id));
        let stored =
            local.iter().filter(|(_, (it, origin))| *origin != PositionOrigin::BeforeStart && it.offset >= 0);
        let mut partitions: BTreeSet<_> = stored.map(|(at, _)| at.clone()).collect();
        partitions.extend(group.iter().flat_map(|it| it.positions.keys().cloned()));
        // Members may be reading a partition in which they have not committed yet. Without a position,
        // `auto.offset.reset=latest` would skip its records.
        for name in group.iter().filter(|it| it.has_members).flat_map(|it| &it.topics) {
            let count = self.logs.topics.get(&**name).map_or(0, |it| it.partitions.len() as i32);
            partitions.extend((0..count).map(|index| TopicPartition::new(name.clone(), index)));
        }
        partitions.retain(|at| {
            let topic = self.logs.topics.get(&*at.topic);
            topic.is_some_and(|it| {
                it.state().follows_source() && (at.partition as usize) < it.partitions.len()
            })
        });
        partitions
    }

    fn choose(&self, id: &str, at: &TopicPartition, stored: Option<&Position>) -> Option<Position> {
        let has_none = |snapshot: &Snapshot| {
            let group = snapshot.groups.get(id).filter(|it| !it.has_members);
            snapshot.ends.contains_key(at) && group.is_some_and(|it| !it.positions.contains_key(at))
        };
        if self.is_covered && self.queue.iter().all(has_none) {
            return stored.map(|_| Position::at(-1));
        }
        let log = self.log(at);
        let start = Position::at(log.map_or(0, |it| it.log_start));
        let safe = self.covered().and_then(|it| it.position(id, at)).or(stored).unwrap_or(&start);
        // A lower position is taken at once, because an operator may have rewound the group.
        let later = self.queue.iter().filter_map(|it| it.position(id, at));
        let mut chosen = later.fold(safe, |low, it| if it.offset < low.offset { it } else { low }).clone();
        // A consumer whose offset is out of range may jump to the end. That is only right if it would do the
        // same at the source.
        let newest = self.newest().and_then(|it| it.position(id, at));
        if chosen.offset < start.offset && newest.is_none_or(|it| it.offset != chosen.offset) {
            return Some(start);
        }
        match log.filter(|log| log.settled.is_some()) {
            // This cluster has lost records, and is copying them again.
            Some(log) if chosen.offset > log.offset => chosen = Position::at(log.offset),
            // A consumer would wait for an epoch that the log has not reached.
            Some(log) if chosen.leader_epoch > log.last_epoch => chosen.leader_epoch = -1,
            _ => {}
        }
        Some(chosen)
    }

    /// True if a group's positions rely on output, because one that the mirror wrote is beyond the log start.
    pub fn has_progress(&self, local: &LocalPositions) -> bool {
        let mut copied = local.iter().filter(|(_, (_, origin))| *origin == PositionOrigin::Mirror);
        copied.any(|(at, (it, _))| self.log(at).is_some_and(|log| it.offset > log.log_start))
    }

    /// Returns a difference for each topic in which a group has a position from before a failback that the
    /// source cannot replace, because it has none. `shard` is the group's partition of `__consumer_offsets`.
    ///
    /// If the group's output was in a topic that has been copied anew, it would skip the input for that
    /// output. Only the operator can resolve this, because no request tells where a group writes.
    pub fn stale_positions(&self, shard: i32, id: &str, local: &LocalPositions) -> BTreeSet<Note> {
        let Some(newest) = self.newest().filter(|it| it.shards.contains(&shard)) else {
            return BTreeSet::new();
        };
        let stale = local.iter().filter(|(at, (position, origin))| {
            *origin == PositionOrigin::BeforeStart
                && position.offset > self.log(at).map_or(0, |log| log.log_start)
                && newest.position(id, at).is_none()
        });
        let note = |topic: &str| {
            let text = format!(
                "the group {id:?} has offsets from before the failback that the source lacks, so it skips \
                 input if its output was in a topic that was set aside or deleted here. Reset its offsets \
                 here, or delete the group"
            );
            Note::difference(DifferenceKind::Groups, Some(topic), &text)
        };
        stale.map(|(at, _)| note(&at.topic)).collect()
    }

    /// Returns the state of a group in each of its topics. Without any snapshot, as after a restart while the
    /// source is down, its positions count as different from the source's.
    pub fn statuses(&self, id: &str, local: &LocalPositions) -> Vec<GroupStatus> {
        let group = self.newest().and_then(|it| it.groups.get(id));
        let has_members = group.is_some_and(|it| it.has_members);
        let mut topics = BTreeMap::<Arc<str>, GroupStatus>::new();
        for at in self.partitions_of(id, local) {
            if self.newest().is_some_and(|it| group.is_none() || !it.ends.contains_key(&at)) {
                continue;
            }
            let (stored, origin) =
                local.get(&at).cloned().unwrap_or((Position::at(-1), PositionOrigin::Mirror));
            let source = group.and_then(|it| it.positions.get(&at));
            let (start, end) = self.log(&at).map_or((0, 0), |log| (log.log_start, log.offset));
            let is_local = origin == PositionOrigin::Client;
            let is_lower = group.is_none() || source.is_some_and(|it| stored.offset < it.offset);
            let differs = match source {
                Some(source) if is_local => source.offset != stored.offset,
                None if is_local => stored.offset > start,
                Some(source) => (source.offset, &source.metadata) != (stored.offset, &stored.metadata),
                None => stored.offset >= 0 && !has_members,
            };
            let state = match (has_members && (differs || stored.offset < end), is_local, differs) {
                (true, ..) => GroupState::Active,
                (_, true, _) => GroupState::Local,
                (.., true) => GroupState::Behind,
                _ => GroupState::Ready,
            };
            let status = topics.entry(at.topic.clone()).or_default();
            status.state = status.state.max(state);
            status.offset_sum = status.offset_sum.wrapping_add(source.map_or(0, |it| it.offset));
            status.repeats |= !has_members && !is_local && group.is_some_and(|it| it.repeats.contains(&at));
            status.has_own_offsets |= is_local && differs;
            // `choose` moves a position up to the log start, after which it has no epoch and no metadata.
            let is_deleted = start > 0 && (stored.offset < start || stored == Position::at(start));
            status.is_before_log_start |= is_deleted && is_lower && !is_local;
        }
        let named = |(topic, status): (Arc<str>, _)| GroupStatus {
            group: id.to_owned(),
            topic: topic.to_string(),
            has_members,
            ..status
        };
        topics.into_iter().map(named).collect()
    }
}

impl Snapshot {
    fn position(&self, group: &str, at: &TopicPartition) -> Option<&Position> {
        self.groups.get(group)?.positions.get(at)
    }
}
