//! Configures a topology against the cluster's topics: determines the number of tasks of each subtopology,
//! and which internal topics are missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::CollectTree;

use super::{
    ConfigureError, ConfiguredSubtopology, ConfiguredTopology, Subtopology, TopicInfo, Topology,
    counts::PartitionCounts, existing_count, truncate_name,
};
use crate::types::streams::{Status, StatusCode};

/// Maximum number of tasks in a topology. Members of a larger topology get an error status instead of tasks.
const MAX_TASKS: i64 = 100_000;
/// Maximum number of partitions that a topology may need, summed over its subtopologies. Members of a larger
/// topology get an error status.
const MAX_PARTITIONS: i64 = 1_000_000;
/// Maximum number of missing topics that a message names, as in Kafka. Further topics are only counted.
const MAX_NAMED_TOPICS: usize = 3;

type Subtopologies = BTreeMap<Arc<str>, ConfiguredSubtopology>;

/// Returns the topology with its partition counts. The topology has passed `check_form`.
pub(super) fn configure(topology: &Topology, image: &Image) -> Result<ConfiguredTopology, ConfigureError> {
    let sources = topology.subtopologies.values().flat_map(|it| &it.source_topics);
    let missing: BTreeSet<&Arc<str>> =
        sources.filter(|name| existing_count(image, name).is_none()).collect_tree();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(missing.into_iter())).into();
        return Err(ConfigureError::Topics(Status { code: StatusCode::MissingSourceTopics, detail }));
    }
    let counts = PartitionCounts::derive(topology, image)?;
    let subtopologies: Subtopologies =
        topology.subtopologies.iter().map(|(id, it)| (id.clone(), with_counts(it, &counts))).collect_tree();
    let missing_topics = missing_internal_topics(&subtopologies, image)?;
    check_size(&subtopologies, image)?;
    let problem = (!missing_topics.is_empty()).then(|| {
        let names = summary(missing_topics.iter().map(|it| &it.name));
        let detail = format!("Internal topics are missing: {names}").into();
        Status { code: StatusCode::MissingInternalTopics, detail }
    });
    Ok(ConfiguredTopology { problem, subtopologies, missing_topics })
}

fn with_counts(subtopology: &Subtopology, counts: &PartitionCounts<'_>) -> ConfiguredSubtopology {
    let mut topics = subtopology.clone();
    for topic in topics.repartition_source_topics.iter_mut().chain(&mut topics.changelog_topics) {
        if topic.partitions == 0 {
            topic.partitions = counts.derived(&topic.name).unwrap_or(0);
        }
    }
    ConfiguredSubtopology { tasks: counts.tasks(subtopology).unwrap_or(0), topics }
}

/// Returns the internal topics that do not exist, sorted by name. Fails if an existing one has the wrong
/// partition count.
fn missing_internal_topics(
    subtopologies: &Subtopologies,
    image: &Image,
) -> Result<Vec<TopicInfo>, ConfigureError> {
    let internal = subtopologies.values().flat_map(|it| it.topics.internal_topics());
    let internal: BTreeMap<&str, &TopicInfo> = internal.map(|topic| (&*topic.name, topic)).collect_tree();
    let mut missing = Vec::new();
    for (name, topic) in internal {
        match existing_count(image, name) {
            None => missing.push(topic.clone()),
            Some(found) if found == topic.partitions => {}
            Some(found) => {
                return Err(ConfigureError::wrong_partitions(format!(
                    "Existing topic {name} has different number of partitions: expected {}, found {found}",
                    topic.partitions
                )));
            }
        }
    }
    Ok(missing)
}

/// Checks the limits that bound the size of assignments and endpoint lists, and the number of partitions to
/// create.
fn check_size(subtopologies: &Subtopologies, image: &Image) -> Result<(), ConfigureError> {
    let mut tasks = 0_i64;
    let mut partitions = 0_i64;
    for subtopology in subtopologies.values() {
        let sources = subtopology.topics.source_topics.iter().filter_map(|name| existing_count(image, name));
        let internal = subtopology.topics.internal_topics().map(|it| it.partitions);
        tasks += i64::from(subtopology.tasks);
        partitions += sources.chain(internal).map(i64::from).sum::<i64>();
    }
    let excess = if tasks > MAX_TASKS {
        format!("{tasks} tasks, but the limit is {MAX_TASKS}")
    } else if partitions > MAX_PARTITIONS {
        format!("{partitions} partitions, but the limit is {MAX_PARTITIONS}")
    } else {
        return Ok(());
    };
    Err(ConfigureError::wrong_partitions(format!(
        "The topology needs {excess}. Use topics with fewer partitions."
    )))
}

fn summary<'a>(names: impl ExactSizeIterator<Item = &'a Arc<str>>) -> String {
    let further = names.len().saturating_sub(MAX_NAMED_TOPICS);
    let named = names.take(MAX_NAMED_TOPICS).map(|name| truncate_name(name)).collect::<Vec<_>>().join(", ");
    if further == 0 { named } else { format!("{named} and {further} additional topics") }
}
