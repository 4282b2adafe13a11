//! Members and offsets of a group, in one form for all four types.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{Client, Error};
use ottla_report::{GroupLag, Report, part};
use ottla_types::{CollectTree as _, NodeId, SharedSort as _, TopicPartition};

use crate::{
    cluster::{self, Answers},
    request::{PageError, Result},
};

/// A member of a group.
pub(crate) struct Member {
    pub id: String,
    pub client_id: String,
    pub host: String,
    pub partitions: Vec<TopicPartition>,
}

/// The progress of a group in one partition.
pub(crate) struct Position {
    pub at: TopicPartition,
    pub leader: NodeId,
    /// The first record that the group has not finished. `None` before its first commit.
    pub next: Option<i64>,
    /// The offsets of the partition. `None` if its leader does not answer.
    pub offsets: Option<Range<i64>>,
    pub lag: Option<i64>,
}

/// A group.
pub(crate) struct Facts {
    pub listed: GroupLag,
    pub reports: Answers<Report>,
    pub members: Vec<Member>,
    /// The group's positions, with the largest lag first.
    pub positions: Vec<Position>,
}

impl Facts {
    pub(crate) async fn gather(client: &Client, id: &str) -> Result<Self> {
        let reports = cluster::reports(client, part::GROUPS, Some(id)).await?;
        let Some(listed) = reports.all().find_map(|report| report.groups.first()).cloned() else {
            // This request tells whether the user may see the group, and whether its coordinator runs.
            client.committed(id).await?;
            if reports.all().any(|report| report.lacks_groups) {
                return Err(PageError::busy(
                    "A coordinator does not answer. Try again, or look at the overview.",
                ));
            }
            return Err(PageError::missing(format!(
                "The group {id} does not exist. Check its name in the list of groups."
            )));
        };
        let members = members(client, &listed).await?;
        let mut progress: BTreeMap<TopicPartition, (Option<i64>, Option<i64>)> = match listed.kind.as_str() {
            "share" => client
                .share_progress(id)
                .await?
                .into_iter()
                .map(|(at, it)| (at, (it.start_offset, it.lag)))
                .collect_tree(),
            _ => client
                .committed(id)
                .await?
                .into_iter()
                .map(|(at, it)| (at, (it.map(|it| it.offset), None)))
                .collect_tree(),
        };
        members
            .iter()
            .flat_map(|member| &member.partitions)
            .for_each(|at| _ = progress.entry(at.clone()).or_default());
        let leaders = cluster::leaders_of(client, &Vec::from_iter(progress.keys().cloned())).await?;
        let mut ranges = cluster::ranges(client, &leaders).await;
        let position = |(at, leader): (TopicPartition, NodeId)| {
            let (next, lag) = progress.get(&at).copied().unwrap_or_default();
            let offsets = ranges.remove(&at);
            let lag = lag.or_else(|| Some((offsets.as_ref()?.end - next?).max(0)));
            Position { at, leader, next, offsets, lag }
        };
        let mut positions: Vec<_> = leaders.into_iter().map(position).collect();
        positions.shared_sort_by_key(|position| std::cmp::Reverse(position.lag));
        Ok(Self { listed, reports, members, positions })
    }

    pub(crate) fn is_queue(&self) -> bool {
        self.listed.kind == "share"
    }

    pub(crate) fn lag(&self) -> i64 {
        self.positions.iter().filter_map(|position| position.lag).fold(0, i64::saturating_add)
    }

    /// Returns the name of the tool for this type of group.
    pub(crate) fn tool(&self) -> &'static str {
        match self.listed.kind.as_str() {
            "share" => "kafka-share-groups",
            "streams" => "kafka-streams-groups",
            _ => "kafka-consumer-groups",
        }
    }
}

async fn members(client: &Client, group: &GroupLag) -> Result<Vec<Member>> {
    let member = |id: &str, client_id: &str, host: &str, partitions| Member {
        id: id.to_owned(),
        client_id: client_id.to_owned(),
        host: host.trim_start_matches('/').to_owned(),
        partitions,
    };
    let of_topic = |name: &str, indexes: &[i32]| {
        Vec::from_iter(indexes.iter().map(|index| TopicPartition::new(name, *index)))
    };
    let found = match group.kind.as_str() {
        "share" => client.share_group(&group.id).await.map(|group| {
            Vec::from_iter(group.members.iter().map(|it| {
                let topics = it.assignment.topic_partitions.iter();
                member(
                    &it.member_id,
                    &it.client_id,
                    &it.client_host,
                    topics.flat_map(|it| of_topic(&it.topic_name, &it.partitions)).collect(),
                )
            }))
        }),
        "streams" => client.streams_group(&group.id).await.map(|group| {
            Vec::from_iter(group.members.iter().map(|it| {
                let mut partitions = Vec::new();
                for tasks in &it.assignment.active_tasks {
                    for part in
                        group.subtopologies.iter().filter(|part| part.subtopology_id == tasks.subtopology_id)
                    {
                        let own = part.repartition_source_topics.iter().map(|topic| topic.name.as_str());
                        let topics = part.source_topics.iter().map(|name| name.as_str()).chain(own);
                        partitions.extend(topics.flat_map(|name| of_topic(name, &tasks.partitions)));
                    }
                }
                member(&it.member_id, &it.client_id, &it.client_host, partitions)
            }))
        }),
        _ => client.consumer_group(&group.id).await.map(|group| {
            group
                .members
                .into_iter()
                .map(|it| member(&it.id, &it.client_id, &it.host, it.assignment))
                .collect()
        }),
    };
    match found {
        // Workers of Connect, for example, have no partitions.
        Err(Error::NoConsumerGroup { .. } | Error::NoTopology { .. }) => Ok(Vec::new()),
        found => Ok(found?),
    }
}
