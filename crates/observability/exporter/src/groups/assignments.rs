//! Gets the partitions that are assigned to a group's members from its coordinator, in a common form for all
//! four group types.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use ottla_coordinator_manager::groups::{
    DescribeGroup, GroupType, ListedGroup,
    consumer::DescribeConsumerGroup,
    share::{DescribeShareGroup, InitializedPartitions},
    streams::{DescribeStreamsGroup, DescribedStreamsGroup, Role},
};
use ottla_metadata::Image;
use ottla_types::TopicPartitionId;

use crate::Broker;

/// The partitions of a group's members.
#[derive(Default)]
pub(super) struct Assignment {
    /// The topics that the group uses, each with the partitions that are assigned to members.
    pub(super) topics: BTreeMap<Arc<str>, HashSet<i32>>,
    /// True if the members still wait for their first partitions, although their topics exist.
    pub(super) is_due: bool,
}

impl Assignment {
    fn assign(&mut self, image: &Image, topic: &str, partition: i32) {
        if let Some(topic) = image.topic(topic).filter(|topic| topic.partition(partition).is_some()) {
            self.topics.entry(topic.name.clone()).or_default().insert(partition);
        }
    }

    fn assign_ids<'a>(&mut self, image: &Image, ids: impl Iterator<Item = &'a TopicPartitionId>) {
        for id in ids {
            if let Some(topic) = image.topic_by_id(id.topic) {
                self.assign(image, &topic.name, id.partition);
            }
        }
    }

    /// Adds the subscribed topics that exist, if no member has a partition yet.
    fn add_subscribed<'a>(&mut self, image: &Image, subscribed: impl Iterator<Item = &'a Arc<str>>) {
        if self.topics.is_empty() {
            let existing = subscribed.filter_map(|name| image.topic(name));
            self.topics.extend(existing.map(|topic| (topic.name.clone(), HashSet::new())));
            self.is_due = !self.topics.is_empty();
        }
    }

    /// Adds the input partitions of a Streams group's active tasks.
    fn assign_tasks(&mut self, image: &Image, described: &DescribedStreamsGroup) {
        let tasks = described.group.members.iter().flat_map(|member| member.current.assigned.keys());
        for task in tasks.filter(|task| task.role == Role::Active) {
            let subtopology =
                described.topology.as_ref().and_then(|it| it.subtopologies.get(&task.subtopology));
            let Some(subtopology) = subtopology else { continue };
            let own = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in subtopology.source_topics.iter().chain(own) {
                self.assign(image, topic, task.partition);
            }
        }
    }
}

/// True if the members use a protocol without partitions, as the workers of Kafka Connect do.
pub(super) fn is_opaque(group: &ListedGroup) -> bool {
    group.group_type == GroupType::Classic && group.members > 0 && &*group.protocol_type != "consumer"
}

/// Returns the assignment of a group. `None` if the coordinator cannot provide it.
pub(super) async fn fetch(broker: &Broker, image: &Image, group: &ListedGroup) -> Option<Assignment> {
    let id = &group.group_id;
    let groups = &broker.groups;
    let mut assignment = Assignment::default();
    match group.group_type {
        _ if group.members == 0 || is_opaque(group) => {}
        GroupType::Classic => {
            let described = groups.submit(id, DescribeGroup(id.clone())).outcome().await.ok()?.ok()?;
            let assigned = described.members.into_iter().flat_map(|it| ottla_client::assigned(it.assignment));
            assigned.for_each(|at| assignment.assign(image, &at.topic, at.partition));
        }
        GroupType::Consumer => {
            let described =
                groups.submit(id, DescribeConsumerGroup(id.clone())).outcome().await.ok()?.ok()?;
            let members = || described.group.members.iter();
            assignment.assign_ids(image, members().flat_map(|it| it.current.assigned.keys()));
            assignment.add_subscribed(image, members().flat_map(|it| it.metadata.details.topics.iter()));
        }
        GroupType::Share => {
            let described = groups.submit(id, DescribeShareGroup(id.clone())).outcome().await.ok()?.ok()?;
            let members = || described.members.iter();
            assignment.assign_ids(image, members().flat_map(|it| it.current.assigned.keys()));
            assignment.add_subscribed(image, members().flat_map(|it| it.metadata.details.iter()));
        }
        GroupType::Streams => {
            let described = groups.submit(id, DescribeStreamsGroup(id.clone())).outcome().await.ok()?.ok()?;
            assignment.assign_tasks(image, &described);
        }
    }
    if group.group_type == GroupType::Share {
        let topics = groups.submit(id, InitializedPartitions(id.clone())).outcome().await.ok()?;
        for topic in topics.into_values() {
            assignment.topics.entry(topic.name).or_default();
        }
    }
    Some(assignment)
}
