//! The report with which a broker responds to a query about a mirror (the private API OttlaMirror).
//!
//! A mirror copies topics, committed offsets and ACLs from a *source* cluster, until a *cutover* makes the
//! topics writable here. No broker knows the whole state of a mirror, because each one copies only the
//! partitions that it leads and the groups that it coordinates. Whoever needs that state, such as
//! `kafka-cluster-mirrors` or the broker that runs a cutover, therefore queries all brokers and combines
//! their reports with [`Status::merge`].
//!
//! A query also names an *action* that the broker performs before it responds, such as copying offsets.
//! [`Status::group_partitions`] and [`PartitionStatus::is_complete`] tell where that action has succeeded.

use std::collections::{BTreeMap, BTreeSet};

use ottla_mirror_state::MirrorChange;
use ottla_types::{LeaderEpoch, MirrorState, Offset, ProducerId};
use serde::{Deserialize, Serialize};

use crate::MirrorProblem;

/// The report of one broker, or the merged reports of several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Name of the mirror.
    pub name: String,
    /// `bootstrap.servers` of the source.
    pub servers: String,
    /// Cluster id of the source.
    pub cluster_id: String,
    /// The topics by name.
    pub topics: BTreeMap<String, TopicStatus>,
    /// Selected topics of the source that exist here as writable topics.
    pub writable: BTreeSet<String>,
    /// The groups with offsets in the topics.
    pub groups: Vec<GroupStatus>,
    /// The partitions of `__consumer_offsets`, each with true if the query's action has processed all its
    /// groups.
    pub group_partitions: BTreeMap<i32, bool>,
    /// Errors and warnings about everything else that is not copied.
    pub notes: BTreeSet<Note>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// The name of its [`MirrorState`].
    pub state: String,
    /// The partitions by index. `None` if no leader has reported.
    pub partitions: Vec<Option<PartitionStatus>>,
}

impl TopicStatus {
    /// Returns the state.
    pub fn state(&self) -> MirrorState {
        MirrorState::named(&self.state)
    }

    /// True if all leaders have reported, and `holds` is true for each partition.
    pub fn all(&self, holds: fn(&PartitionStatus) -> bool) -> bool {
        self.partitions.iter().all(|partition| partition.as_ref().is_some_and(holds))
    }

    /// Returns the end offset of the mirrored records in each partition. It is 0 if the leader has not
    /// reported.
    pub fn ends(&self) -> Vec<Offset> {
        self.partitions.iter().map(|partition| partition.as_ref().map_or(0, |it| it.offset)).collect()
    }

    /// Returns the [`PartitionStatus::complete_at`] of each partition, if all leaders want theirs stored in
    /// the metadata.
    pub fn complete_at(&self) -> Option<Vec<(Offset, i64)>> {
        self.partitions.iter().map(|partition| partition.as_ref()?.complete_at).collect()
    }

    /// Returns the lowest value of all partitions. `None` if one has no value, or has not reported.
    pub fn lowest<T: Ord>(&self, value: fn(&PartitionStatus) -> Option<T>) -> Option<T> {
        self.partitions.iter().map(|partition| value(partition.as_ref()?)).min()?
    }
}

/// A partition, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    /// Epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// The offset up to which mirrored records are committed. After the cutover, the end of the mirrored
    /// records.
    pub offset: Offset,
    /// Leader epoch of the last committed batch; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// The last known end at the source.
    pub source_offset: Option<Offset>,
    /// Milliseconds since that end was seen.
    pub source_age_ms: Option<i64>,
    /// Number of offsets that are not mirrored yet. `None` if that is unknown.
    pub lag: Option<i64>,
    /// Milliseconds since the partition was last caught up. `None` if that is unknown.
    pub lag_ms: Option<i64>,
    /// The reason why the partition is not being mirrored, if it should be.
    pub problem: Option<MirrorProblem>,
    /// The offset from which the log may differ from the source's, according to the last problem that had one
    /// ([`MirrorProblem::fork`]). It is kept during an outage of the source, until the logs are found equal.
    pub fork: Option<Offset>,
    /// True if a transaction has no marker yet.
    pub has_open_transactions: bool,
    /// True if the query's action has found nothing missing, and the log is replicated and fsynced.
    pub is_complete: bool,
    /// True if a formerly writable topic is about to be mirrored, and this partition has committed the
    /// markers of all its local transactions. See
    /// [`MirroredLog::is_sealed`](ottla_replica_core::MirroredLog::is_sealed).
    pub is_sealed: bool,
    /// An offset that the log has reached, and the time in milliseconds at which it was the source's end
    /// offset. It is set if a compacted topic should store it in the metadata, from which a later leader
    /// learns whether it may have missed a tombstone.
    pub complete_at: Option<(Offset, i64)>,
    /// First offset and producer id of each transaction that this leader has aborted for the cutover.
    pub aborted: Vec<(Offset, ProducerId)>,
}

impl PartitionStatus {
    /// Returns the offset and leader epoch to store for an offset that a group has committed at the source.
    /// `None` if the logs may differ.
    ///
    /// The offset is capped at the end of the mirrored records, because the group would otherwise skip the
    /// first records written after a cutover. An epoch that the log has not reached is dropped, because a
    /// consumer would wait for it.
    pub fn clamp(&self, offset: Offset, epoch: LeaderEpoch) -> Option<(Offset, LeaderEpoch)> {
        let is_known = offset <= self.offset && epoch <= self.last_epoch;
        self.problem.is_none().then_some((offset.min(self.offset), if is_known { epoch } else { -1 }))
    }

    /// Returns the state of a group that has committed `offset` at the source.
    pub fn group_state(&self, offset: Offset, has_members: bool) -> GroupState {
        // An offset beyond the source's own end can never be reached, so a group is not behind if there is no
        // lag.
        if offset > self.offset && self.lag != Some(0) {
            GroupState::Behind
        } else if has_members && offset < self.offset {
            GroupState::Active
        } else {
            GroupState::Ready
        }
    }
}

/// The offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Id of the group.
    pub group: String,
    /// Name of the topic.
    pub topic: String,
    /// The least ready state among the partitions.
    pub state: GroupState,
    /// Sum of the source's offsets. It shows whether the group still commits there.
    pub offset_sum: i64,
}

/// Whether a group is ready to continue in this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupState {
    /// It has the same offsets here.
    Ready,
    /// It reads or has committed here, so its offsets are not replaced.
    Local,
    /// It has members and unread records at the source, or offsets in an open transaction.
    Active,
    /// The mirror has not reached the group's offsets yet, so the group would read records twice here.
    Behind,
}

/// A message about something that is not copied, including the remedy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note {
    /// `None` if it concerns all topics.
    pub topic: Option<String>,
    /// A sentence.
    pub text: String,
    /// True if it blocks a planned cutover.
    pub is_error: bool,
}

impl Note {
    /// Returns an error that concerns all topics.
    pub fn error(text: String) -> Self {
        Self { topic: None, text, is_error: true }
    }

    /// Returns the error of a topic.
    pub fn of_topic(topic: &str, text: &str) -> Self {
        Self { topic: Some(topic.to_owned()), text: format!("topic {topic}: {text}"), is_error: true }
    }
}

impl Status {
    /// Merges in the report of another broker. If the reports disagree, the earlier state of a topic wins,
    /// and for a partition the leader with the higher epoch.
    pub fn merge(&mut self, other: Self) {
        self.name = other.name;
        self.servers = other.servers;
        self.cluster_id = other.cluster_id;
        for (name, theirs) in other.topics {
            let new = || TopicStatus { state: theirs.state.clone(), partitions: Vec::new() };
            let ours = self.topics.entry(name).or_insert_with(new);
            ours.state = ours.state().min(theirs.state()).name().to_owned();
            ours.partitions.resize(ours.partitions.len().max(theirs.partitions.len()), None);
            for (ours, theirs) in ours.partitions.iter_mut().zip(theirs.partitions) {
                let epoch = |it: &Option<PartitionStatus>| it.as_ref().map(|it| it.leader_epoch);
                if epoch(&theirs) > epoch(ours) {
                    *ours = theirs;
                }
            }
        }
        for (partition, is_covered) in other.group_partitions {
            *self.group_partitions.entry(partition).or_default() |= is_covered;
        }
        self.writable.extend(other.writable);
        self.notes.extend(other.notes);
        self.groups.extend(other.groups);
        self.groups.sort();
    }

    /// Returns each partition with its topic's name and state, and its index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, MirrorState, i32, Option<&PartitionStatus>)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let state = topic.state();
            (0..).zip(&topic.partitions).map(move |(index, it)| (name.as_str(), state, index, it.as_ref()))
        })
    }

    /// Returns the change that begins the planned cutover of these topics at their reported end offsets.
    pub fn stop_at_ends(&self, names: Vec<String>) -> MirrorChange {
        let topics = names.into_iter().filter_map(|name| {
            let ends = self.topics.get(&name)?.ends();
            Some((name, ends))
        });
        MirrorChange::StopAt(topics.collect())
    }

    /// Returns the report of one partition.
    pub fn partition(&self, topic: &str, index: i32) -> Option<&PartitionStatus> {
        self.topics.get(topic)?.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// True if the query's action has reached the coordinators of all groups.
    pub fn covers_all_groups(&self) -> bool {
        self.group_partitions.values().all(|is_covered| *is_covered)
    }

    /// Removes everything about other topics.
    pub fn retain_topics(&mut self, keeps: &dyn Fn(&str) -> bool) {
        self.topics.retain(|name, _| keeps(name));
        self.writable.retain(|name| keeps(name));
        self.groups.retain(|group| keeps(&group.topic));
        self.notes.retain(|note| note.topic.as_deref().is_none_or(keeps));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowers_a_commit_when_the_copy_has_not_reached_it() {
        let copy = PartitionStatus { offset: 10, last_epoch: 3, ..PartitionStatus::default() };
        let clamped = [(10, 3), (11, 3), (9, 4)].map(|(offset, epoch)| copy.clamp(offset, epoch));
        assert_eq!(clamped, [Some((10, 3)), Some((10, -1)), Some((9, -1))]);
        assert_eq!(PartitionStatus { problem: Some(MirrorProblem::Recreated), ..copy }.clamp(1, 0), None);
    }
}
