//! Groups of all types that this broker coordinates: Kafka's `group-coordinator-metrics` and
//! `GroupMetadataManager`, and the metrics of kafka_exporter about groups.

use std::{collections::HashSet, time::Duration};

use ottla_coordinator::{
    Coordinators,
    groups::{FetchedTopic, GroupType, ListGroups, ListedGroup, OffsetFetch},
};
use ottla_metrics::{Labels, Text};
use ottla_types::TopicPartition;
use tokio::time::timeout;

use crate::{Broker, Detail, ends::Ends};

/// Timeout for the coordinators, whose answers can wait for other replicas. Afterwards, the page has no
/// groups.
const TIMEOUT: Duration = Duration::from_secs(1);

/// States of classic groups, as in the names of Kafka's metrics.
const CLASSIC_STATES: &[&str] = &["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty"];

/// States of each type of group. Dead groups are deleted at once, so their number is 0.
const STATES: [(GroupType, &[&str]); 4] = [
    (GroupType::Classic, CLASSIC_STATES),
    (GroupType::Consumer, &["Assigning", "Reconciling", "Stable", "Dead", "Empty"]),
    (GroupType::Streams, &["NotReady", "Assigning", "Reconciling", "Stable", "Dead", "Empty"]),
    (GroupType::Share, &["Stable", "Dead", "Empty"]),
];

/// The groups of this broker, and the high watermarks of the partitions that they read.
pub(crate) struct Groups {
    groups: Vec<Group>,
    ends: Ends,
}

/// A group with its committed offsets.
struct Group {
    listed: ListedGroup,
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
        let fetch = OffsetFetch {
            group_id: id.clone(),
            member_id: None,
            member_epoch: -1,
            topics: None,
            require_stable: false,
        };
        let Ok(answer) = coordinators.submit(id, fetch).outcome().await else { continue };
        groups.push(Group { listed, topics: answer.topics });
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
        self.write_counts(text);
        if detail < Detail::Topic {
            return;
        }
        let labels = |group: &Group| Labels::new(&[("consumergroup", &group.listed.group_id)]);
        let mut members = text.gauge("kafka_consumergroup_members", "Members of a consumer group");
        for group in &self.groups {
            members.sample(&labels(group), group.listed.members);
        }
        let mut rebalancing =
            text.gauge("ottla_group_rebalancing", "1 if a group has members and is not stable");
        for group in &self.groups {
            rebalancing.sample(&labels(group), u8::from(!matches!(group.listed.state, "Stable" | "Empty")));
        }
        write_commits(text, &self.commits(), detail);
    }

    fn write_counts(&self, text: &mut Text) {
        let of_type =
            |kind: GroupType| self.groups.iter().filter(move |group| group.listed.group_type == kind);
        let in_state =
            |kind: GroupType, state: &str| of_type(kind).filter(|group| group.listed.state == state).count();
        let topics = self.groups.iter().flat_map(|group| &group.topics);
        let offsets: usize = topics.map(|topic| topic.partitions.len()).sum();
        let prefix = "kafka_server_group_coordinator_metrics";
        let name = format!("{prefix}_group_count");
        let mut protocols = text.gauge(&name, "Groups by protocol");
        for (kind, _) in STATES {
            protocols.sample(&Labels::new(&[("protocol", &kind.name())]), of_type(kind).count());
        }
        for (kind, states) in STATES {
            let name = format!("{prefix}_{}_group_count", kind.name());
            let mut counts = text.gauge(&name, "Groups of this protocol by state");
            for &state in states {
                counts.sample(&Labels::new(&[("state", &state)]), in_state(kind, state));
            }
        }
        text.gauge(&format!("{prefix}_offset_count"), "Committed offsets").value(offsets);
        // Kafka also has older names without labels. They count only classic groups, but all offsets.
        let prefix = "kafka_coordinator_group_groupmetadatamanager";
        text.gauge(&format!("{prefix}_numgroups"), "Classic groups")
            .value(of_type(GroupType::Classic).count());
        for &state in CLASSIC_STATES {
            let name = format!("{prefix}_numgroups{}", state.to_lowercase());
            text.gauge(&name, "Classic groups in this state").value(in_state(GroupType::Classic, state));
        }
        text.gauge(&format!("{prefix}_numoffsets"), "Committed offsets").value(offsets);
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
