//! Consumer groups that this broker coordinates: Kafka's `GroupMetadataManager`, and the metrics of
//! kafka_exporter about groups.

use std::{collections::HashSet, time::Duration};

use ottla_coordinator::{
    Coordinators,
    groups::{Answer, Command, FetchedTopic, ListGroups, ListedGroup, OffsetFetch},
};
use ottla_metrics::{Labels, Text};
use ottla_types::TopicPartition;
use tokio::time::timeout;

use crate::{Broker, Detail, ends::Ends};

/// Timeout for the coordinators, whose answers can wait for other replicas. Afterwards, the page has no
/// groups.
const TIMEOUT: Duration = Duration::from_secs(1);

/// States of groups, as in the names of Kafka's metrics. Dead groups are deleted at once, so their number is
/// 0.
const STATES: [&str; 5] = ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty"];

/// The groups of this broker, and the high watermarks of the partitions that they read.
pub(crate) struct Groups {
    groups: Vec<Group>,
    ends: Ends,
}

/// A group with its committed offsets.
struct Group {
    listed: ListedGroup,
    members: usize,
    topics: Vec<FetchedTopic>,
}

/// Describes all groups, sorted by id. `None` after a timeout.
pub(crate) async fn describe(broker: &Broker) -> Option<Groups> {
    let groups = timeout(TIMEOUT, describe_all(&broker.groups)).await.ok()?;
    let ends = broker.leaders.ends(&broker.replicas, partitions(&groups)).await;
    Some(Groups { groups, ends })
}

async fn describe_all(coordinators: &Coordinators) -> Vec<Group> {
    let mut groups = Vec::new();
    for listed in coordinators.list(ListGroups::default()).await.groups {
        let id = &listed.group_id;
        let members = match coordinators.submit(id, Command::DescribeGroup(id.clone())).outcome().await {
            Ok(Answer::Describe(Some(described))) => described.members.len(),
            _ => continue,
        };
        let fetch = OffsetFetch { group_id: id.clone(), topics: None, require_stable: false };
        let topics = match coordinators.submit(id, Command::OffsetFetch(fetch)).outcome().await {
            Ok(Answer::OffsetFetch(answer)) => answer.topics,
            _ => continue,
        };
        groups.push(Group { listed, members, topics });
    }
    groups
}

/// Returns the partitions with committed offsets.
fn partitions(groups: &[Group]) -> HashSet<TopicPartition> {
    let topics = groups.iter().flat_map(|group| &group.topics);
    let partition = |topic: &FetchedTopic, partition| TopicPartition { topic: topic.name.clone(), partition };
    topics.flat_map(|topic| topic.partitions.iter().map(move |one| partition(topic, one.partition))).collect()
}

impl Groups {
    pub(crate) fn write(&self, text: &mut Text, detail: Detail) {
        let in_state = |state| self.groups.iter().filter(|group| group.listed.state.name() == state).count();
        // Kafka has these numbers twice: with labels, and under older names without labels.
        let prefix = "kafka_server_group_coordinator_metrics";
        text.gauge(&format!("{prefix}_group_count"), "Groups by protocol")
            .sample(&Labels::new(&[("protocol", &"classic")]), self.groups.len());
        let name = format!("{prefix}_classic_group_count");
        let mut states = text.gauge(&name, "Classic groups by state");
        for state in STATES {
            states.sample(&Labels::new(&[("state", &state)]), in_state(state));
        }
        let prefix = "kafka_coordinator_group_groupmetadatamanager";
        text.gauge(&format!("{prefix}_numgroups"), "Consumer groups").value(self.groups.len());
        for state in STATES {
            let name = format!("{prefix}_numgroups{}", state.to_lowercase());
            text.gauge(&name, "Consumer groups in this state").value(in_state(state));
        }
        let offsets = self.groups.iter().flat_map(|group| &group.topics).map(|topic| topic.partitions.len());
        text.gauge(&format!("{prefix}_numoffsets"), "Committed offsets").value(offsets.sum::<usize>());
        if detail >= Detail::Topic {
            let mut members = text.gauge("kafka_consumergroup_members", "Members of a consumer group");
            for group in &self.groups {
                members.sample(&Labels::new(&[("consumergroup", &group.listed.group_id)]), group.members);
            }
            write_commits(text, &self.commits(), detail);
        }
    }

    /// Returns the committed offsets of each group and topic, with the lag.
    fn commits(&self) -> Vec<Commits> {
        let of_topic = |group: &Group, topic: &FetchedTopic| {
            let lag = |partition, offset: i64| {
                let end = self.ends.get(&TopicPartition { topic: topic.name.clone(), partition })?;
                Some((end - offset).max(0))
            };
            let committed = topic.partitions.iter().filter(|committed| committed.offset >= 0);
            Commits {
                labels: Labels::new(&[("consumergroup", &group.listed.group_id), ("topic", &topic.name)]),
                partitions: committed
                    .map(|one| (one.partition, one.offset, lag(one.partition, one.offset)))
                    .collect(),
            }
        };
        let groups = self.groups.iter();
        groups.flat_map(|group| group.topics.iter().map(move |topic| of_topic(group, topic))).collect()
    }
}

/// Offsets of a group in one topic.
struct Commits {
    labels: Labels,
    /// Partition, committed offset, and lag if it is known.
    partitions: Vec<(i32, i64, Option<i64>)>,
}

fn write_commits(text: &mut Text, commits: &[Commits], detail: Detail) {
    let mut sums =
        text.gauge("kafka_consumergroup_current_offset_sum", "Committed offsets of a topic, added up");
    for Commits { labels, partitions } in commits {
        sums.sample(labels, partitions.iter().map(|(_, offset, _)| offset).sum::<i64>());
    }
    let mut sums =
        text.gauge("kafka_consumergroup_lag_sum", "Records of a topic after the committed offsets");
    for Commits { labels, partitions } in commits {
        if let Some(lag) = partitions.iter().map(|(.., lag)| *lag).sum::<Option<i64>>() {
            sums.sample(labels, lag);
        }
    }
    if detail < Detail::Partition {
        return;
    }
    let mut offsets = text.gauge("kafka_consumergroup_current_offset", "Committed offset of a partition");
    for Commits { labels, partitions } in commits {
        for (partition, offset, _) in partitions {
            offsets.sample(&labels.clone().with("partition", partition), offset);
        }
    }
    let mut lags = text.gauge("kafka_consumergroup_lag", "Records after the committed offset of a partition");
    for Commits { labels, partitions } in commits {
        for (partition, _, lag) in partitions {
            if let Some(lag) = lag {
                lags.sample(&labels.clone().with("partition", partition), lag);
            }
        }
    }
}
