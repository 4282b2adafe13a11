//! Checks of a topology that do not depend on the cluster's topics.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::ApiError;

use super::{Subtopology, Topology, invalid, truncate_name};
use crate::types::streams::MAX_SUBTOPOLOGY_ID;

/// Checks counts, indexes and duplicates.
pub(super) fn check_form(topology: &Topology) -> Result<(), ApiError> {
    // Kafka could not load a record with a negative epoch.
    if topology.epoch < 0 {
        return Err(invalid("Topology epoch must be non-negative."));
    }
    for (id, subtopology) in &topology.subtopologies {
        if id.len() > MAX_SUBTOPOLOGY_ID {
            return Err(invalid(format!(
                "Subtopology id {} is longer than {MAX_SUBTOPOLOGY_ID} bytes.",
                truncate_name(id)
            )));
        }
        check_internal_topics(subtopology)?;
        if !has_valid_indexes(subtopology) {
            return Err(invalid(format!(
                "A copartition group of subtopology {id} has a topic index that is out of range."
            )));
        }
    }
    Ok(())
}

fn check_internal_topics(subtopology: &Subtopology) -> Result<(), ApiError> {
    if let Some(topic) = subtopology.changelog_topics.iter().find(|it| it.partitions != 0) {
        return Err(invalid(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            truncate_name(&topic.name),
            topic.partitions
        )));
    }
    for topics in [&subtopology.repartition_source_topics, &subtopology.changelog_topics] {
        if let Some(name) = first_repeated(topics.iter().map(|it| &it.name)) {
            return Err(invalid(format!(
                "Internal topic {} is listed twice in one subtopology.",
                truncate_name(name)
            )));
        }
    }
    for topic in subtopology.internal_topics() {
        let name = truncate_name(&topic.name);
        if topic.partitions < 0 {
            return Err(invalid(format!("Internal topic {name} has a negative partition count.")));
        }
        if let Some(key) = first_repeated(topic.configs.iter().map(|(key, _)| key)) {
            return Err(invalid(format!(
                "Internal topic {name} has the config {} twice.",
                truncate_name(key)
            )));
        }
    }
    Ok(())
}

fn first_repeated<'a>(mut names: impl Iterator<Item = &'a Arc<str>>) -> Option<&'a Arc<str>> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}

/// True if each index of the copartition groups points into its list.
fn has_valid_indexes(subtopology: &Subtopology) -> bool {
    let are_below = |indexes: &[i16], length: usize| {
        indexes.iter().all(|&index| usize::try_from(index).is_ok_and(|index| index < length))
    };
    subtopology.copartition_groups.iter().all(|group| {
        are_below(&group.source_topics, subtopology.source_topics.len())
            && are_below(&group.source_regexes, subtopology.source_regexes.len())
            && are_below(&group.repartition_source_topics, subtopology.repartition_source_topics.len())
    })
}
