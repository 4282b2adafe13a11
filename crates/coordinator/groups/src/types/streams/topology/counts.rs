//! Derives the partition counts of a Streams topology's internal topics from those of its source topics.
//!
//! An application usually leaves the counts of its repartition and changelog topics open (0), but the
//! coordinator needs them to create these topics and to determine the number of tasks. A repartition topic
//! whose count the application has chosen is called *fixed*. [`PartitionCounts::derive`] has three steps:
//!
//! 1. Each other repartition topic gets the largest count among the inputs of the subtopology that writes to
//!    it. The counts thus propagate from the source topics through the topology.
//! 2. The topics of a copartition group need equal counts, so its repartition topics take the count of its
//!    source topics. If it has no source topics, they take the count of the fixed topics, or else the largest
//!    count in the group.
//! 3. Each changelog topic gets one partition per task of its subtopology.
//!
//! The results must equal those of Kafka 4.4, even where they depend on its iteration order, because Kafka
//! may already have created the topics, and a topic with another count makes the topology unusable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_types::{CollectTree, java_string_hash};

use super::{
    ConfigureError, CopartitionGroup, Subtopology, Topology, existing_count, invalid, truncate_name,
};

/// Maximum number of topics that the message about unequal partition counts lists.
const MAX_LISTED_TOPICS: usize = 20;

/// Partition counts by topic name.
type ByTopic<'a> = BTreeMap<&'a str, i32>;

/// The partition counts of a topology's topics.
pub(super) struct PartitionCounts<'a> {
    image: &'a Image,
    /// The counts that the internal topics should have.
    derived: ByTopic<'a>,
}

/// The repartition topics that subtopologies read.
struct Repartitions<'a> {
    names: BTreeSet<&'a str>,
    /// The topics whose counts the application has chosen.
    fixed: BTreeSet<&'a str>,
    /// The distinct counts of the fixed topics.
    fixed_counts: BTreeSet<i32>,
}

impl<'a> PartitionCounts<'a> {
    /// Derives all counts. The source topics must exist.
    pub(super) fn derive(topology: &'a Topology, image: &'a Image) -> Result<Self, ConfigureError> {
        let ordered = in_kafka_order(topology);
        let subtopologies: Vec<&'a Subtopology> = ordered.iter().map(|&(_, it)| it).collect();
        let mut counts = Self { image, derived: BTreeMap::new() };
        counts.derive_repartitions(&subtopologies);
        counts.check_repartitions(&subtopologies)?;

        let repartitions = counts.repartitions(&subtopologies);
        for &subtopology in &subtopologies {
            for group in &subtopology.copartition_groups {
                counts.copartition(&topics_of(group, subtopology), &repartitions)?;
            }
        }

        let mut changelogs = ByTopic::new();
        for (id, subtopology) in ordered {
            let Some(tasks) = counts.tasks(subtopology) else {
                return Err(ConfigureError::Topology(invalid(format!(
                    "No source topics found for subtopology {id}"
                ))));
            };
            changelogs.extend(subtopology.changelog_topics.iter().map(|it| (&*it.name, tasks)));
        }
        counts.derived.extend(changelogs);
        Ok(counts)
    }

    /// Returns the count that an internal topic should have.
    pub(super) fn derived(&self, name: &str) -> Option<i32> {
        self.derived.get(name).copied()
    }

    /// Returns the count that a topic has, or will have after its creation.
    fn actual_count(&self, name: &str) -> Option<i32> {
        existing_count(self.image, name).or_else(|| self.derived(name))
    }

    /// Returns the number of tasks. `None` if the subtopology reads no topic.
    pub(super) fn tasks(&self, subtopology: &Subtopology) -> Option<i32> {
        subtopology.input_topics().filter_map(|name| self.actual_count(name)).max()
    }

    /// Gives each repartition topic without a count the largest known count among the inputs of the first
    /// subtopology that writes to it.
    ///
    /// Kafka iterates over all subtopologies repeatedly, and its result depends on that order. The queue
    /// reproduces the order, but only revisits a subtopology after one of its inputs has got a count.
    fn derive_repartitions(&mut self, subtopologies: &[&'a Subtopology]) {
        let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, &subtopology) in subtopologies.iter().enumerate() {
            for topic in &subtopology.repartition_source_topics {
                readers.entry(&*topic.name).or_default().push(index);
                if topic.partitions != 0 {
                    self.derived.insert(&*topic.name, topic.partitions);
                }
            }
        }
        let mut queue: BTreeSet<(usize, usize)> =
            (0..subtopologies.len()).map(|index| (0, index)).collect_tree();
        let mut is_done = vec![false; subtopologies.len()];
        while let Some((round, index)) = queue.pop_first() {
            if is_done[index] {
                continue;
            }
            let subtopology = subtopologies[index];
            let sources = subtopology.source_topics.iter().filter_map(|name| self.actual_count(name));
            let internal =
                subtopology.repartition_source_topics.iter().filter_map(|it| self.derived(&it.name));
            let Some(count) = sources.chain(internal).max() else { continue };
            is_done[index] = true;
            for sink in &subtopology.repartition_sink_topics {
                self.derived.entry(&**sink).or_insert(count);
                for reader in readers.remove(&**sink).unwrap_or_default() {
                    // The queue holds (round, index). A reader at or before this index is visited in the next
                    // round.
                    queue.insert((round + usize::from(reader <= index), reader));
                }
            }
        }
    }

    /// Checks that each repartition topic has a count.
    fn check_repartitions(&self, subtopologies: &[&Subtopology]) -> Result<(), ConfigureError> {
        let mut sinks = subtopologies.iter().flat_map(|it| &it.repartition_sink_topics);
        let mut sources = subtopologies.iter().flat_map(|it| &it.repartition_source_topics);
        let reason = if sinks.any(|name| self.derived(name).is_none()) {
            ". There may be loops in the topology that cannot be resolved."
        } else if sources.any(|it| self.derived(&it.name).is_none()) {
            ", because a repartition source topic is never used as a sink topic."
        } else {
            return Ok(());
        };
        let message = format!("Failed to compute number of partitions for all repartition topics{reason}");
        Err(ConfigureError::Topology(invalid(message)))
    }

    fn repartitions(&self, subtopologies: &[&'a Subtopology]) -> Repartitions<'a> {
        let mut names = BTreeSet::new();
        let mut fixed = BTreeSet::new();
        let mut fixed_counts = BTreeSet::new();
        for topic in subtopologies.iter().flat_map(|&it| &it.repartition_source_topics) {
            names.insert(&*topic.name);
            if topic.partitions != 0 {
                fixed.insert(&*topic.name);
                fixed_counts.extend(self.actual_count(&topic.name));
            }
        }
        Repartitions { names, fixed, fixed_counts }
    }

    /// Gives the repartition topics of a copartition group the count of its other topics.
    fn copartition(
        &mut self,
        topics: &[&'a str],
        repartitions: &Repartitions<'_>,
    ) -> Result<(), ConfigureError> {
        let (internal, external): (ByTopic<'a>, ByTopic<'a>) = topics
            .iter()
            .filter_map(|&name| Some((name, self.actual_count(name)?)))
            .partition(|&(name, _)| repartitions.names.contains(name));
        let Some(&largest) = external.values().max().or_else(|| internal.values().max()) else {
            return Ok(());
        };
        if external.values().any(|&count| count != largest) {
            return Err(unequal_counts_error(&external));
        }
        // Here Kafka considers the fixed topics of the whole topology, including those outside the
        // copartition group.
        let wanted = match repartitions.fixed_counts.first() {
            Some(_) if external.is_empty() && repartitions.fixed_counts.len() > 1 => {
                return Err(unequal_counts_error(&internal));
            }
            Some(&fixed) if external.is_empty() => fixed,
            _ => largest,
        };
        for (name, count) in internal {
            if count != wanted && repartitions.fixed.contains(name) {
                return Err(ConfigureError::wrong_partitions(format!(
                    "Number of partitions [{count}] of repartition topic [{}] doesn't match number of \
                     partitions [{wanted}] of the source topic.",
                    truncate_name(name)
                )));
            }
            self.derived.insert(name, wanted);
        }
        Ok(())
    }
}

/// Returns the subtopologies in the iteration order of Java's `HashMap`, because some counts depend on the
/// order and must match the internal topics that Kafka has already created.
fn in_kafka_order(topology: &Topology) -> Vec<(&Arc<str>, &Subtopology)> {
    let mut ordered: Vec<_> = topology.subtopologies.iter().collect();
    // A `HashMap` has at least 16 buckets and a load factor of 0.75.
    let buckets = (ordered.len() * 4).div_ceil(3).next_power_of_two().max(16);
    ordered.sort_by_cached_key(|&(id, _)| {
        let hash = java_string_hash(id).cast_unsigned();
        (hash ^ (hash >> 16)) as usize % buckets
    });
    ordered
}

fn topics_of<'a>(group: &CopartitionGroup, subtopology: &'a Subtopology) -> Vec<&'a str> {
    let to_usize = |index: &i16| usize::try_from(*index).ok();
    let sources =
        group.source_topics.iter().filter_map(|index| subtopology.source_topics.get(to_usize(index)?));
    let internal = group
        .repartition_source_topics
        .iter()
        .filter_map(|index| subtopology.repartition_source_topics.get(to_usize(index)?));
    sources.chain(internal.map(|it| &it.name)).map(|name| &**name).collect()
}

fn unequal_counts_error(topics: &ByTopic<'_>) -> ConfigureError {
    let listed =
        topics.iter().take(MAX_LISTED_TOPICS).map(|(name, count)| format!("{}={count}", truncate_name(name)));
    let listed = listed.collect::<Vec<_>>().join(", ");
    let rest = if topics.len() > MAX_LISTED_TOPICS { ", ..." } else { "" };
    ConfigureError::wrong_partitions(format!(
        "Following topics do not have the same number of partitions: [{{{listed}{rest}}}]"
    ))
}
