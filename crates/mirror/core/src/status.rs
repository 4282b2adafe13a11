//! The report with which a broker responds to a query about a mirror (the private API OttlaMirror).
//!
//! A mirror copies topics, committed offsets and ACLs from a *source* cluster, until a *cutover* makes the
//! topics writable here. No broker knows the whole state of a mirror, because each one copies only the
//! partitions that it leads and the groups that it coordinates. Whoever needs that state, such as
//! `kafka-cluster-mirrors` or a broker that copies offsets, therefore queries all brokers and combines
//! their reports with [`Status::merge`].
//!
//! A query also names an *action* that the broker performs before it responds, such as copying offsets.
//! [`Status::group_partitions`] and [`PartitionStatus::is_complete`] tell where that action has succeeded.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{LeaderEpoch, MirrorState, Offset, ProducerId};
use serde::{Deserialize, Serialize};

use crate::{
    MirrorProblem,
    compare::{AccessReport, DifferenceKind},
};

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
    /// For each of those partitions, the age in milliseconds of the last [snapshot](crate::snapshots) whose
    /// offsets were stored.
    pub snapshot_ages: BTreeMap<i32, i64>,
    /// Topics that lack records which the stored offsets may rely on, so that a group that writes to them may
    /// skip input.
    pub incomplete_topics: BTreeSet<String>,
    /// Errors and warnings about everything else that is not copied.
    pub notes: BTreeSet<Note>,
    /// True if a broker's last attempt to reach the source has failed.
    pub is_source_down: bool,
    /// The ACLs that the mirror has deleted during the last day, because the source did.
    pub deleted_acls: Vec<String>,
    /// The ACLs and users of both clusters. Only `CompareAccess` reports them.
    pub access: Option<AccessReport>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// The name of its [`MirrorState`].
    pub state: String,
    /// The partitions by index. `None` if no leader has reported.
    pub partitions: Vec<Option<PartitionStatus>>,
    /// True if the mirror's settings no longer select it.
    pub is_excluded: bool,
    /// True if the topic is [in doubt](crate::DOUBT).
    pub is_in_doubt: bool,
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

    /// True if the topic is paused or has failed, and therefore keeps the offsets of groups from advancing.
    pub fn is_halted(&self) -> bool {
        let is_halted = |it: &PartitionStatus| match &it.problem {
            Some(problem) => problem.is_failure() && *problem != MirrorProblem::Missing,
            None => {
                self.state() == MirrorState::Paused && it.settled < it.source_offset.filter(|end| *end > 0)
            }
        };
        !self.is_excluded && self.partitions.iter().flatten().any(is_halted)
    }

    /// Returns the [`PartitionStatus::complete_at`] of each partition, if all leaders have one.
    pub fn complete_at(&self) -> Option<Vec<(Offset, i64)>> {
        self.partitions.iter().map(|partition| partition.as_ref()?.complete_at).collect()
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
    /// The log start offset.
    pub log_start: Offset,
    /// The records before this offset, and the markers of their transactions, are replicated and fsynced.
    /// `None` after the cutover, and unless the log is known to agree with the source's.
    pub settled: Option<Offset>,
    /// How often this leader has passed over records that the source had deleted.
    pub gaps: u64,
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
    /// Each transaction that began before this offset has its marker committed here, or will never get one.
    pub stable_offset: Offset,
    /// True if a transaction has no marker yet, and can still get one from the source.
    pub has_open_transactions: bool,
    /// True if the query's action has found nothing missing, and the log is replicated and fsynced.
    pub is_complete: bool,
    /// True if the topic is cut over, and this leader accepts writes.
    pub is_writable: bool,
    /// The last known log start at the source.
    pub source_start: Option<Offset>,
    /// True if only the source moves the log start, so that both must become equal.
    pub follows_start: bool,
    /// An offset that the log has reached, and the time in milliseconds at which it was the source's end
    /// offset.
    pub complete_at: Option<(Offset, i64)>,
    /// First offset and producer id of each transaction that this leader has aborted for the cutover.
    pub aborted: Vec<(Offset, ProducerId)>,
}

/// The offsets of one group in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Id of the group.
    pub group: String,
    /// Name of the topic.
    pub topic: String,
    /// The least ready state among the partitions.
    pub state: GroupState,
    /// Sum of the source's offsets. It shows whether the group still commits there.
    pub offset_sum: i64,
    /// True if it has members at the source, or offsets in an open transaction.
    pub has_members: bool,
    /// True if a client has committed an offset here that differs from the source's, as in a trial run.
    pub has_own_offsets: bool,
    /// True if it is a share group that would receive records again which it has acknowledged at the source.
    pub repeats: bool,
    /// True if records are deleted here whose output may not have been copied, so that it may skip them.
    pub is_before_log_start: bool,
}

/// Whether a group is ready to continue in this cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupState {
    /// It has the same offsets here.
    #[default]
    Ready,
    /// It reads or has committed here, so its offsets are not replaced.
    Local,
    /// It has members at the source, and has unread records or newer offsets there.
    Active,
    /// Its offsets wait for the records that were written before them, so it would read records twice here.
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
    /// Set if it is no error, but a difference that the operator must accept for a planned cutover.
    pub kind: Option<DifferenceKind>,
}

impl Note {
    /// Returns an error that concerns all topics.
    pub fn error(text: String) -> Self {
        Self { topic: None, text, is_error: true, kind: None }
    }

    /// Returns a warning that concerns all topics.
    pub fn warning(text: String) -> Self {
        Self { is_error: false, ..Self::error(text) }
    }

    /// Returns the error of a topic.
    pub fn of_topic(topic: &str, text: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..Self::error(format!("topic {topic}: {text}")) }
    }

    /// Returns a difference between the clusters.
    pub fn difference(kind: DifferenceKind, topic: Option<&str>, text: &str) -> Self {
        let note = topic.map_or_else(|| Self::error(text.to_owned()), |topic| Self::of_topic(topic, text));
        Self { is_error: false, kind: Some(kind), ..note }
    }

    /// Returns the text without the topic's name.
    pub fn message(&self) -> &str {
        match self.text.split_once(": ") {
            Some((_, message)) if self.topic.is_some() => message,
            _ => &self.text,
        }
    }
}

impl Status {
    /// Merges in the report of another broker. If the reports disagree, the earlier state of a topic wins,
    /// and for a partition the leader with the higher epoch.
    pub fn merge(&mut self, other: Self) {
        self.name = other.name;
        self.servers = other.servers;
        self.cluster_id = other.cluster_id;
        self.is_source_down |= other.is_source_down;
        self.deleted_acls = other.deleted_acls;
        self.access = other.access;
        for (name, theirs) in other.topics {
            let new = || TopicStatus { state: theirs.state.clone(), ..TopicStatus::default() };
            let ours = self.topics.entry(name).or_insert_with(new);
            ours.state = ours.state().min(theirs.state()).name().to_owned();
            ours.is_in_doubt |= theirs.is_in_doubt;
            ours.is_excluded |= theirs.is_excluded;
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
        for (partition, age_ms) in other.snapshot_ages {
            self.snapshot_ages.entry(partition).and_modify(|it| *it = age_ms.min(*it)).or_insert(age_ms);
        }
        self.incomplete_topics.extend(other.incomplete_topics);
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

    /// Returns the topics that are neither cut over nor excluded, which a planned cutover must find complete.
    pub fn copied_topics(&self) -> impl Iterator<Item = (&String, &TopicStatus)> {
        self.topics.iter().filter(|(_, topic)| topic.state().follows_source() && !topic.is_excluded)
    }

    /// Returns each partition of [`copied_topics`](Self::copied_topics) with its topic's name and its index.
    pub fn copied_partitions(&self) -> impl Iterator<Item = (&String, i32, Option<&PartitionStatus>)> {
        self.copied_topics().flat_map(|(name, topic)| {
            (0..).zip(&topic.partitions).map(move |(index, partition)| (name, index, partition.as_ref()))
        })
    }

    /// Returns the report of one partition.
    pub fn partition(&self, topic: &str, index: i32) -> Option<&PartitionStatus> {
        self.topics.get(topic)?.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// True if the query's action has reached the coordinators of all groups.
    pub fn covers_all_groups(&self) -> bool {
        self.group_partitions.values().all(|is_covered| *is_covered)
    }

    /// Returns the age of the oldest stored offsets. `None` if a coordinator has stored none since it
    /// started.
    pub fn offsets_age_ms(&self) -> Option<i64> {
        let ages = self.group_partitions.keys().map(|partition| self.snapshot_ages.get(partition).copied());
        ages.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Removes everything about other topics.
    pub fn retain_topics(&mut self, keeps: &dyn Fn(&str) -> bool) {
        self.topics.retain(|name, _| keeps(name));
        self.writable.retain(|name| keeps(name));
        self.groups.retain(|group| keeps(&group.topic));
        self.notes.retain(|note| note.topic.as_deref().is_none_or(keeps));
    }
}
