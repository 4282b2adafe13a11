//! Computes which partitions each member's endpoint serves, for interactive queries.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use ottla_metadata::Image;
use ottla_types::CollectTree;

use super::{ConfiguredTopology, Endpoint, Role, Streams, Subtopology, Task};
use crate::types::modern::CurrentAssignment;

/// A snapshot of the members that have an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    pub(crate) topology: Arc<ConfiguredTopology>,
    pub(crate) members: Vec<(Endpoint, Arc<CurrentAssignment<Streams>>)>,
}

/// The partitions of one member's tasks, by topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The member's address.
    pub endpoint: Endpoint,
    /// Source partitions of the active tasks.
    pub active: BTreeMap<Arc<str>, Vec<i32>>,
    /// Source partitions of the standby and warm-up tasks.
    pub standby: BTreeMap<Arc<str>, Vec<i32>>,
}

impl Endpoints {
    /// Returns one entry per member. The caller computes this without the shard's lock.
    pub fn partitions(&self, image: &Image) -> Vec<EndpointPartitions> {
        let subtopologies = self.topology.subtopologies.iter();
        let inputs: Inputs<'_> =
            subtopologies.map(|(id, it)| (id, inputs_of(&it.topics, image))).collect_tree();
        let describe = |(endpoint, current): &(Endpoint, Arc<CurrentAssignment<Streams>>)| {
            let tasks = || current.assigned.keys();
            EndpointPartitions {
                endpoint: endpoint.clone(),
                active: partitions_of(tasks().filter(|task| task.role == Role::Active), &inputs),
                standby: partitions_of(tasks().filter(|task| task.role != Role::Active), &inputs),
            }
        };
        self.members.iter().map(describe).collect()
    }
}

/// A topic that a subtopology reads.
#[derive(PartialEq, Eq)]
struct Input<'a> {
    name: &'a Arc<str>,
    partitions: i32,
}

/// The input topics of each subtopology, by descending partition count.
type Inputs<'a> = BTreeMap<&'a Arc<str>, Vec<Input<'a>>>;

fn inputs_of<'a>(subtopology: &'a Subtopology, image: &Image) -> Vec<Input<'a>> {
    let mut inputs: Vec<Input<'a>> = subtopology
        .input_topics()
        .filter_map(|name| Some(Input { name, partitions: image.topic(name)?.partition_count() }))
        .collect();
    inputs.sort_unstable_by_key(|input| (Reverse(input.partitions), input.name));
    inputs.dedup();
    inputs
}

/// Returns the existing partitions that the tasks read. Because the inputs are sorted by size, each task only
/// visits the topics that have its partition.
fn partitions_of<'a>(
    tasks: impl Iterator<Item = &'a Task>,
    inputs: &Inputs<'_>,
) -> BTreeMap<Arc<str>, Vec<i32>> {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for task in tasks {
        let Some(read) = inputs.get(&task.subtopology) else { continue };
        for input in read.iter().take_while(|input| (0..input.partitions).contains(&task.partition)) {
            topics.entry(input.name.clone()).or_default().push(task.partition);
        }
    }
    for partitions in topics.values_mut() {
        partitions.sort_unstable();
        partitions.dedup();
    }
    topics
}

#[cfg(test)]
mod tests;
