//! Chooses the *positions* at which consumers resume after a cluster is restored from its backup: committed
//! offsets, the start offsets of share partitions, and Kafka Connect's source offsets (ADR 0044).
//!
//! Positions reach the bucket sooner than records do. If an application got its newest position back but the
//! output that it wrote before that commit is lost, it would skip input. The backup therefore keeps a history
//! of objects with positions, and brokers record their log end offsets after each of them. An object is
//! *covered* if every log is restored at least up to end offsets that were recorded after it, because all
//! output for its positions is then restored.
//!
//! The restore uses a [`Chooser`] in four steps:
//!
//! 1. `new` works out which objects are covered.
//! 2. `add_groups`, called for each partition of `__consumer_offsets`, gives each group its newest covered
//!    positions. The operator can ask for the newest positions or the log starts instead.
//! 3. `add_sources` applies the same rule to Connect. Its source offsets are records in a compacted topic, so
//!    they are rewound by choosing where that log ends.
//! 4. `finish` fails if topics without any backup may have held output, unless the operator has made a
//!    choice.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::{Image, Topic};
use ottla_tiered_core::backup::object::BackupObjectName;
use ottla_types::{TopicId, TopicPartitionId};

use super::{
    OffsetChoice, Positions, RestoredLog, RestoredLogs,
    ends::{Coverage, LogEndHistory, Offsets},
    snapshot::{Group, Position, Snapshot},
};

/// Name suffixes of the topics through which a Streams application sends records to itself. Their names begin
/// with the group id. The last two are used by foreign-key joins.
const REPARTITION_ENDINGS: [&str; 3] =
    ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// The objects of one partition of `__consumer_offsets`, newest first.
type History = [(BackupObjectName, Snapshot)];

/// The inputs for choosing positions, and the positions that have been chosen so far.
pub(super) struct Chooser<'a> {
    image: &'a Image,
    logs: &'a RestoredLogs,
    ends: &'a LogEndHistory,
    coverage: Coverage<'a>,
    /// The repartition topics of each group.
    repartitions: BTreeMap<&'a str, Vec<&'a Topic>>,
    /// The operator's choice.
    operator_choice: Option<OffsetChoice>,
    chosen: Positions,
}

impl<'a> Chooser<'a> {
    /// `groups` has the ids of all groups.
    pub(super) fn new(
        image: &'a Image,
        logs: &'a RestoredLogs,
        ends: &'a LogEndHistory,
        groups: &BTreeSet<Arc<str>>,
        operator_choice: Option<OffsetChoice>,
    ) -> Self {
        let mut repartitions: BTreeMap<&str, Vec<&Topic>> = BTreeMap::new();
        for topic in image.topics.iter() {
            if let Some(group) = repartitioning_group(&topic.name, groups) {
                repartitions.entry(group).or_default().push(topic);
            }
        }
        let coverage = ends.coverage_for(&logs.iter().map(|(id, log)| (*id, log.complete_until)).collect());
        let chosen = Positions { choice: operator_choice.unwrap_or_default(), ..Positions::default() };
        Self { image, logs, ends, coverage, repartitions, operator_choice, chosen }
    }

    /// Chooses positions for the groups of one partition of `__consumer_offsets`. Only the groups in the
    /// newest object of `history` are restored.
    pub(super) fn add_groups(&mut self, history: &History) {
        for (id, newest) in history.iter().take(1).flat_map(|(_, groups)| groups) {
            // The objects from the newest back to the chosen one. Without any, the group gets the log starts.
            let since_chosen = match self.chosen.choice {
                OffsetChoice::Earliest => &[],
                OffsetChoice::Covered => {
                    &history[..self.newest_safe(id, history).map_or(0, |index| index + 1)]
                }
                OffsetChoice::Newest => &history[..1],
            };
            let mut group = Group { is_share: newest.is_share, ..Group::default() };
            for partition in self.partitions_of(newest) {
                // Use the lowest position since the chosen object, because an operator may have rewound the
                // group in the meantime.
                let candidates = since_chosen.iter().map(|(_, groups)| position(groups, id, partition));
                let lowest = candidates.min_by_key(|stored| stored.map(|stored| stored.offset)).flatten();
                let restored = self.clamp_to_log(partition, lowest);
                let last = self.clamp_to_log(partition, newest.positions.get(&partition));
                if last.offset > restored.offset {
                    let repeats = self.chosen.repeats.entry(id.clone()).or_default();
                    *repeats = repeats.saturating_add(last.offset - restored.offset);
                }
                let epoch = self.chosen.leader_epochs.entry(partition).or_default();
                *epoch = restored.leader_epoch.max(*epoch);
                group.positions.insert(partition, restored);
            }
            if group.positions.is_empty() {
                self.chosen
                    .losses
                    .push(format!("group {}, whose topics are not restored", id.escape_debug()));
            } else {
                self.chosen.groups.insert(id.clone(), group);
            }
        }
    }

    /// Returns the index of the newest object whose positions make the group skip nothing. For most groups,
    /// that is the newest covered object.
    ///
    /// A Kafka Streams application also sends records to itself through repartition topics, and those records
    /// are lost or already deleted. It must therefore go further back, to positions whose output to these
    /// topics it had already consumed at the positions chosen so far. A record can pass through each
    /// repartition topic once, so this step is repeated once per topic.
    fn newest_safe(&self, group: &str, history: &History) -> Option<usize> {
        let mut index = history.iter().position(|(name, _)| self.coverage.covers(*name))?;
        let topics = self.repartitions.get(group).map_or(&[][..], Vec::as_slice);
        for _ in topics {
            // The limit of each repartition partition is the position up to which the group has consumed it.
            let processed =
                |id| (id, position(&history[index].1, group, id).map_or(0, |stored| stored.offset));
            let coverage = self
                .ends
                .coverage_for(&topics.iter().flat_map(|topic| partition_ids(topic)).map(processed).collect());
            index += history[index..].iter().position(|(name, _)| coverage.covers(*name))?;
        }
        Some(index)
    }

    /// Returns the partitions for which a group gets a position. This includes partitions of its topics that
    /// have no committed offset, because `auto.offset.reset=latest` would skip their records.
    fn partitions_of(&self, group: &Group) -> BTreeSet<TopicPartitionId> {
        let topics: BTreeSet<TopicId> = group.positions.keys().map(|id| id.topic).collect();
        let mut partitions = BTreeSet::new();
        for topic in topics.into_iter().filter_map(|topic| self.image.topic_by_id(topic)) {
            // Partitions may have been added after the backup of the metadata.
            let first = TopicPartitionId { topic: topic.id, partition: 0 };
            let restored = self.logs.range(first..).map(|(id, _)| *id).take_while(|id| id.topic == topic.id);
            partitions.extend(partition_ids(topic).chain(restored));
        }
        if self.chosen.choice == OffsetChoice::Newest {
            partitions.retain(|id| group.positions.get(id).is_some_and(|stored| stored.offset >= 0));
        }
        partitions
    }

    /// Clamps a position to the restored log, because a consumer whose offset is out of range may reset to
    /// the end.
    fn clamp_to_log(&self, partition: TopicPartitionId, position: Option<&Position>) -> Position {
        let log = self.log(partition);
        match position {
            Some(position) if position.offset > log.end => Position::at(log.end),
            Some(position) if position.offset > log.start => position.clone(),
            _ => Position::at(log.start),
        }
    }

    fn log(&self, partition: TopicPartitionId) -> RestoredLog {
        self.logs.get(&partition).copied().unwrap_or_default()
    }

    /// Chooses the offset at which each log with Connect's source offsets must end. `history` has the last
    /// stable offsets that the leaders of these logs have recorded over time, and the highest covered one is
    /// used.
    pub(super) fn add_sources(&mut self, history: &[(BackupObjectName, Offsets)]) {
        let covered: Vec<_> = history.iter().filter(|(name, _)| self.coverage.covers(*name)).collect();
        for (id, log) in self.logs.iter().filter(|(_, log)| log.has_source_offsets) {
            let end = match self.chosen.choice {
                OffsetChoice::Earliest => None,
                OffsetChoice::Covered => covered.iter().filter_map(|(_, ends)| ends.get(id).copied()).max(),
                OffsetChoice::Newest => Some(log.end),
            };
            let end = end.unwrap_or(0).max(log.start).min(log.end);
            if end < log.end {
                let name = self.name_of(*id);
                let loss = format!(
                    "Connect's source offsets in {name} from offset {end}, so connectors repeat input"
                );
                self.chosen.losses.push(loss);
            }
            self.chosen.source_ends.insert(*id, end);
        }
    }

    /// Returns the positions. Fails if an application might skip input and the operator has not passed
    /// `--offsets`.
    pub(super) fn finish(mut self) -> Result<Positions, String> {
        self.chosen.limited_by = self.coverage.limited_by.map(|id| self.name_of(id));
        let group_positions = self.chosen.groups.values().flat_map(|group| &group.positions);
        let mut chosen_offsets =
            group_positions.map(|(id, stored)| (id, &stored.offset)).chain(&self.chosen.source_ends);
        // Topics without a backup only matter if some position is past its log start, because otherwise all
        // input is processed again.
        if chosen_offsets.any(|(id, offset)| *offset > self.log(*id).start) {
            self.chosen.topics_without_backup = self.topics_without_backup();
        }
        if self.operator_choice.is_none() && !self.chosen.topics_without_backup.is_empty() {
            return Err(self.chosen.refusal());
        }
        Ok(self.chosen)
    }

    /// Returns the names of the topics whose records are all lost, and which could have been the output of
    /// any group.
    fn topics_without_backup(&self) -> BTreeSet<String> {
        let repartitions = self.repartitions.values().flatten().map(|topic| topic.id);
        let harmless: BTreeSet<TopicId> = self.logs.keys().map(|id| id.topic).chain(repartitions).collect();
        let name = |id: &TopicId| match self.image.topic_by_id(*id) {
            Some(topic) => Some(topic.name.to_string()),
            None => self.ends.has_topic(*id).then(|| format!("the topic with id {id}")),
        };
        self.ends.used_topics().difference(&harmless).filter_map(name).collect()
    }

    fn name_of(&self, id: TopicPartitionId) -> String {
        let topic = self.image.topic_by_id(id.topic).map_or("", |topic| &topic.name);
        format!("{topic}-{}", id.partition)
    }
}

/// Returns the group of a repartition topic. The longest matching id wins, because one id may be a prefix of
/// another.
fn repartitioning_group<'a>(topic: &'a str, groups: &BTreeSet<Arc<str>>) -> Option<&'a str> {
    let stem = REPARTITION_ENDINGS.iter().find_map(|ending| topic.strip_suffix(ending))?;
    stem.rmatch_indices('-').map(|(at, _)| &stem[..at]).find(|id| groups.contains(*id))
}

fn position<'a>(groups: &'a Snapshot, group: &str, partition: TopicPartitionId) -> Option<&'a Position> {
    groups.get(group)?.positions.get(&partition)
}

fn partition_ids(topic: &Topic) -> impl Iterator<Item = TopicPartitionId> {
    (0..topic.partition_count()).map(|partition| TopicPartitionId { topic: topic.id, partition })
}
