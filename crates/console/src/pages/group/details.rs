//! Collects the members and offsets of a group, in a form common to all four group types.

use std::ops::Range;

use ottla_client::{Client, Error};
use ottla_diagnosis::{Age, GroupDiagnosis, GroupIndex};
use ottla_report::{GroupLag, Report};
use ottla_types::{NodeId, SharedSort as _, TopicPartition};

use crate::{
    cluster::BrokerResponses,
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
    pub partition: TopicPartition,
    pub leader: NodeId,
    /// The first record that the group has not finished. `None` before its first commit.
    pub next_offset: Option<i64>,
    /// The offset range of the partition. `None` if its leader does not respond.
    pub offsets: Option<Range<i64>>,
    pub lag: Option<i64>,
    /// The offset of the next record that the group has to process.
    pub waiting_offset: Option<i64>,
    pub age: Age,
}

/// Everything that the pages show about one group.
pub(crate) struct GroupDetails {
    pub listed: GroupLag,
    pub diagnosis: GroupDiagnosis,
    pub reports: BrokerResponses<Report>,
    pub members: Vec<Member>,
    /// The group's positions, with unknown and large lags first.
    pub positions: Vec<Position>,
}

impl GroupDetails {
    pub(crate) async fn gather(client: &Client, id: &str) -> Result<Self> {
        // No additional report sections are needed.
        Self::gather_with(client, id, 0).await
    }

    /// Like [`gather`](Self::gather), but also requests the report sections in `sections`.
    pub(super) async fn gather_with(client: &Client, id: &str, sections: i32) -> Result<Self> {
        let (nodes, snapshot) =
            ottla_gatherer::gather(client, ottla_gatherer::GROUPS | sections, Some(id)).await?;
        let groups = GroupIndex::of(&snapshot);
        let Some(listed) = groups.listed().next() else {
            // This request fails with the right error if the user may not see the group, or if its
            // coordinator is down.
            client.committed(id).await?;
            let mut running = nodes.iter().filter(|node| !node.fenced);
            if running.any(|node| snapshot.reports.get(&node.id).is_none_or(|report| report.lacks_groups)) {
                return Err(PageError::busy(
                    "A coordinator does not answer. Try again, or look at the overview.",
                ));
            }
            return Err(PageError::missing(format!(
                "The group {id} does not exist. Check its name in the list of groups."
            )));
        };
        let position = |it: &ottla_diagnosis::Position<'_>| Position {
            partition: it.partition(),
            leader: it.group_position.leader,
            next_offset: (it.group_position.offset >= 0).then_some(it.group_position.offset),
            offsets: it.log.map(|log| log.start..log.end.max(log.start)),
            lag: it.lag(),
            waiting_offset: it.waiting_offset(),
            age: it.age(),
        };
        let mut positions: Vec<_> = groups.positions(listed).iter().map(position).collect();
        positions.shared_sort_by_key(|position| std::cmp::Reverse(position.lag.unwrap_or(i64::MAX)));
        Ok(Self {
            members: members(client, listed).await?,
            diagnosis: groups.diagnose(listed),
            listed: listed.clone(),
            reports: BrokerResponses { nodes, by_node: snapshot.reports },
            positions,
        })
    }

    pub(crate) fn is_share_group(&self) -> bool {
        self.listed.is_share_group()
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

/// Describes the group with the API of its type, and returns its members with their partitions. The members
/// of a streams group are assigned tasks, so their partitions are derived from the input topics of each
/// task's subtopology.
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
    let described = match group.kind.as_str() {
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
                    for subtopology in group
                        .subtopologies
                        .iter()
                        .filter(|subtopology| subtopology.subtopology_id == tasks.subtopology_id)
                    {
                        let own =
                            subtopology.repartition_source_topics.iter().map(|topic| topic.name.as_str());
                        let topics = subtopology.source_topics.iter().map(|name| name.as_str()).chain(own);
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
    match described {
        // Some groups have no partition assignments, such as those of Kafka Connect workers.
        Err(Error::NoConsumerGroup { .. } | Error::NoTopology { .. }) => Ok(Vec::new()),
        described => Ok(described?),
    }
}
