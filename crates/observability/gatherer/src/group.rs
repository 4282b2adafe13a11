//! Collects the members and offsets of a group in a form common to all four group types, and changes them.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{Client, Error, GroupListing, Topic, by_topic};
use ottla_diagnosis::{Age, GroupIndex, text::count};
use ottla_report::GroupLag;
use ottla_types::{CollectTree as _, NodeId, SharedSort as _, TopicPartition};

use crate::contents::{leaders, ranges};

/// A member of a group.
pub struct Member {
    /// Member id.
    pub id: String,
    /// Client id.
    pub client_id: String,
    /// Address of the client.
    pub host: String,
    /// The assigned partitions.
    pub partitions: Vec<TopicPartition>,
}

/// The progress of a group in one partition.
pub struct Position {
    /// The partition.
    pub partition: TopicPartition,
    /// Its leader, or -1.
    pub leader: NodeId,
    /// The first record that the group has not finished. `None` before its first commit.
    pub next_offset: Option<i64>,
    /// The offset range of the partition. `None` if its leader does not respond.
    pub offsets: Option<Range<i64>>,
    /// The number of records that wait. `None` if it is unknown.
    pub lag: Option<i64>,
    /// The offset of the next record that the group has to process.
    pub waiting_offset: Option<i64>,
    /// The age of that record.
    pub age: Age,
}

/// A group with its members and its offsets.
#[derive(Default)]
pub struct GroupProgress {
    /// The id, type and state of the group.
    pub listed: GroupLag,
    /// The members that have been described.
    pub members: Vec<Member>,
    /// The group's positions, with unknown and large lags first.
    pub positions: Vec<Position>,
}

impl GroupProgress {
    /// Adds the members to a group that an Ottla broker has reported.
    ///
    /// # Errors
    /// The coordinator's error.
    pub async fn of<'a>(
        client: &Client,
        groups: &GroupIndex<'a>,
        listed: &'a GroupLag,
    ) -> Result<Self, Error> {
        let position = |it: &ottla_diagnosis::Position<'_>| Position {
            partition: it.partition(),
            leader: it.group_position.leader,
            next_offset: (it.group_position.offset >= 0).then_some(it.group_position.offset),
            offsets: it.log.map(|log| log.start..log.end.max(log.start)),
            lag: it.lag(),
            waiting_offset: it.waiting_offset(),
            age: it.age(),
        };
        let positions = groups.positions(listed).iter().map(position).collect();
        Ok(Self::new(listed.clone(), Box::pin(members(client, listed)).await?, positions))
    }

    /// Describes a group with Kafka's own APIs, which do not tell the age of a record. The lag includes
    /// transaction markers. `topics` are those of the cluster.
    ///
    /// # Errors
    /// The coordinator's error.
    pub async fn without_reports(
        client: &Client,
        group: &GroupListing,
        topics: &[Topic],
    ) -> Result<Self, Error> {
        // Brokers before Kafka 3.8 have only classic groups, and do not name the type.
        let kind = if group.kind.is_empty() { "classic".into() } else { group.kind.to_lowercase() };
        let listed =
            GroupLag { id: group.id.clone(), kind, state: group.state.clone(), ..GroupLag::default() };
        let members = Box::pin(members(client, &listed)).await?;
        let mut offsets: BTreeMap<_, _> = if listed.is_share_group() {
            let all = client.share_progress(&group.id).await?;
            all.into_iter().map(|(at, it)| (at, (it.start_offset, it.lag))).collect_tree()
        } else {
            let all = client.committed(&group.id).await?;
            all.into_iter().map(|(at, it)| (at, (it.map(|it| it.offset), None))).collect_tree()
        };
        for at in members.iter().flat_map(|member| &member.partitions) {
            offsets.entry(at.clone()).or_default();
        }
        let mut leaders = leaders(topics);
        leaders.retain(|at, _| offsets.contains_key(at));
        let mut logs = ranges(client, &leaders).await;
        let position = |(partition, (next_offset, lag)): (TopicPartition, (Option<i64>, Option<i64>))| {
            let offsets = logs.remove(&partition);
            let after =
                offsets.as_ref().zip(next_offset).map(|(log, next)| log.end - next.clamp(log.start, log.end));
            let leader = leaders.get(&partition).copied().unwrap_or(-1);
            let lag = lag.or(after).or(offsets.as_ref().is_some_and(Range::is_empty).then_some(0));
            let age = Age::default();
            Position { partition, leader, next_offset, offsets, lag, waiting_offset: None, age }
        };
        let positions = offsets.into_iter().map(position).collect();
        Ok(Self::new(GroupLag { members: members.len(), ..listed }, members, positions))
    }

    fn new(listed: GroupLag, members: Vec<Member>, mut positions: Vec<Position>) -> Self {
        positions.shared_sort_by_key(|position| std::cmp::Reverse(position.lag.unwrap_or(i64::MAX)));
        Self { listed, members, positions }
    }
}

/// Sets the offsets of a group without members.
///
/// # Errors
/// The coordinator's error.
pub async fn reset_offsets(
    client: &Client,
    group: &GroupLag,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), Error> {
    match group.is_share_group() {
        true => client.set_start_offsets(&group.id, offsets).await,
        false => client.commit(&group.id, None, offsets).await,
    }
}

/// Deletes a group's offsets in these partitions. A share group loses those of the whole topics.
///
/// # Errors
/// The coordinator's first error.
pub async fn delete_offsets(
    client: &Client,
    group: &GroupLag,
    partitions: &[TopicPartition],
) -> Result<(), Error> {
    if group.is_share_group() {
        let topics = Vec::from_iter(by_topic(partitions).into_keys());
        let failed = client.delete_share_offsets(&group.id, &topics).await?.pop_first();
        return failed.map_or(Ok(()), |(_, error)| Err(error));
    }
    let codes = client.delete_offsets(&group.id, partitions).await?;
    codes.values().try_for_each(|code| Error::check(code.0, None))
}

/// Describes the effect of moving an offset from `old` to `new`, such as `skips 3 records`.
pub fn reset_effect(old: Option<i64>, new: i64) -> String {
    match old.map(|old| new - old) {
        None => "first offset".into(),
        Some(0) => "no change".into(),
        Some(more @ 1..) => format!("skips {}", count(more, "record")),
        Some(less) => format!("repeats {}", count(-less, "record")),
    }
}

/// Describes how many records a group would reprocess or skip if it lost these offsets.
pub fn lost_progress<'a>(positions: impl Iterator<Item = &'a Position>) -> String {
    let mut repeated = 0;
    let mut skipped = 0;
    let mut bound = "";
    for position in positions {
        match (position.next_offset, &position.offsets) {
            (Some(next), Some(log_range)) => {
                let next = next.clamp(log_range.start, log_range.end);
                repeated += next - log_range.start;
                skipped += log_range.end - next;
            }
            (Some(_), None) => bound = "at least ",
            (None, _) => {}
        }
    }
    format!(
        "If it returns, it repeats {bound}{} with the offset reset earliest, or skips {bound}{} with latest.",
        count(repeated, "record"),
        count(skipped, "record")
    )
}

/// Describes the group with the API of its type, and returns its members with their partitions. The members
/// of a streams group are assigned tasks, so their partitions are derived from the input topics of each
/// task's subtopology.
async fn members(client: &Client, group: &GroupLag) -> Result<Vec<Member>, Error> {
    let member = |id: &str, client_id: &str, host: &str, partitions| Member {
        id: id.to_owned(),
        client_id: client_id.to_owned(),
        host: host.trim_start_matches('/').to_owned(),
        partitions,
    };
    let of_topic = |name: &str, indexes: &[i32]| {
        Vec::from_iter(indexes.iter().map(|index| TopicPartition::new(name, *index)))
    };
    let described = match group.kind.as_str() {
        "share" => client.share_group(&group.id).await.map(|group| {
            Vec::from_iter(group.members.iter().map(|it| {
                let topics = it.assignment.topic_partitions.iter();
                let partitions = topics.flat_map(|it| of_topic(&it.topic_name, &it.partitions)).collect();
                member(&it.member_id, &it.client_id, &it.client_host, partitions)
            }))
        }),
        "streams" => client.streams_group(&group.id).await.map(|group| {
            Vec::from_iter(group.members.iter().map(|it| {
                let mut partitions = Vec::new();
                for tasks in &it.assignment.active_tasks {
                    let id = &tasks.subtopology_id;
                    for subtopology in group.subtopologies.iter().filter(|it| it.subtopology_id == *id) {
                        let own = subtopology.repartition_source_topics.iter().map(|it| it.name.as_str());
                        let topics = subtopology.source_topics.iter().map(|name| name.as_str()).chain(own);
                        partitions.extend(topics.flat_map(|name| of_topic(name, &tasks.partitions)));
                    }
                }
                member(&it.member_id, &it.client_id, &it.client_host, partitions)
            }))
        }),
        _ => client.consumer_group(&group.id).await.map(|group| {
            let members = group.members.into_iter();
            members.map(|it| member(&it.id, &it.client_id, &it.host, it.assignment)).collect()
        }),
    };
    match described {
        // Some groups have no partition assignments, such as those of Kafka Connect workers.
        Err(Error::NoConsumerGroup { .. } | Error::NoTopology { .. }) => Ok(Vec::new()),
        described => described,
    }
}
