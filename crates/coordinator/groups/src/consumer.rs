//! Consumer groups (KIP-848). [`modern`] has the rules for epochs and assignments that they share with
//! Streams groups and share groups. This file adds what is specific to consumers: subscriptions by topic name
//! or regular expression, and the choice of the assignor.

mod assignor;
mod classic_members;
pub(crate) mod embedded;
mod heartbeat;
pub(crate) mod migration;
mod regexes;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use ottla_config::ModernGroupLimits;
use ottla_metadata::{Image, Topic};
use ottla_types::{CollectTree, TopicId, TopicPartitionId};

use crate::{
    Command, CommitTopic, GroupType, GroupsConfig, Record,
    counts::adjust_count,
    memory,
    modern::{
        self, ComputedAssignment, GroupConfigKeys, GroupTypeRules, MemberMetadata, MemberView, ModernGroup,
        ModernRecord,
    },
    turn::DecisionContext,
};
use assignor::Subscriber;
use regexes::RegexRefresh;

pub use crate::types::consumer::*;
pub(crate) use heartbeat::is_too_large;

pub(crate) type ConsumerGroup = ModernGroup<Consumer>;

/// The subscriptions of a consumer group. The counts are numbers of members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriptions {
    topics: BTreeMap<Arc<str>, usize>,
    regexes: BTreeMap<Arc<str>, usize>,
    assignors: BTreeMap<Arc<str>, usize>,
    /// The topics that each regular expression matched when it was last resolved.
    resolved: BTreeMap<Arc<str>, Arc<ResolvedRegex>>,
    /// The value of the group's [`ConsumerGroupRecord::LegacyPartitionMetadata`] record, if it has one.
    legacy_partition_metadata: Option<Bytes>,
    refresh: RegexRefresh,
    /// True if a downgrade was rolled back because the log refused its records, perhaps because the classic
    /// group's record was too large. The next removal of a member then does not attempt a downgrade.
    pub(crate) skips_downgrade: bool,
}

impl Subscriptions {
    /// Returns the topics of all members by name, without those that do not exist.
    fn existing_topics(&self, image: &Image) -> BTreeMap<Arc<str>, Arc<Topic>> {
        let named = existing_topics(&self.topics, image);
        let matched =
            self.resolved.values().flat_map(|regex| &regex.topics).filter_map(|name| image.topic(name));
        named.into_iter().chain(matched).map(|topic| (topic.name.clone(), topic.clone())).collect_tree()
    }

    /// Returns the hash of the topics of all members.
    fn hash(&self, context: &mut DecisionContext<'_>) -> i64 {
        let topics = self.existing_topics(&context.cluster.image);
        context.cluster.hash(topics.keys())
    }

    /// Returns the assignor that most members prefer, or the broker's first one.
    pub(crate) fn assignor(&self, config: &GroupsConfig) -> Assignor {
        let votes = |name: &&str| self.assignors.get(*name).copied().unwrap_or(0);
        // `max_by_key` returns the last maximum, so the reversal lets the first configured assignor win a
        // tie.
        let name = config.consumer.assignors.iter().copied().rev().max_by_key(votes);
        if name == Some(Assignor::Range.name()) { Assignor::Range } else { Assignor::Uniform }
    }
}

impl ConsumerGroup {
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.type_state.topics.contains_key(topic)
            || self.type_state.resolved.values().any(|it| it.topics.contains(topic))
    }
}

/// Returns the topics among `names` that exist, in any order.
pub(crate) fn existing_topics<'a>(
    names: &BTreeMap<Arc<str>, usize>,
    image: &'a Image,
) -> Vec<&'a Arc<Topic>> {
    // Members may name far more topics than the cluster has.
    if names.len() > image.topics.len() {
        image.topics.iter().filter(|topic| names.contains_key(&topic.name)).collect()
    } else {
        names.keys().filter_map(|name| image.topic(name)).collect()
    }
}

impl GroupTypeRules for Consumer {
    type State = Subscriptions;
    const TYPE: GroupType = GroupType::Consumer;
    const KEYS: GroupConfigKeys = GroupConfigKeys {
        session_timeout: "consumer.session.timeout.ms",
        heartbeat_interval: "consumer.heartbeat.interval.ms",
        assignment_interval: "consumer.assignment.interval.ms",
        offload: "consumer.assignor.offload.enable",
    };

    fn config(config: &GroupsConfig) -> &ModernGroupLimits {
        &config.consumer.modern
    }

    fn details_memory(details: &Subscription) -> usize {
        let classic = details.classic.as_ref().map_or(0, |classic| memory::protocols(&classic.protocols));
        memory::texts(details.topics.iter()) + memory::text(&details.regex) + classic
    }

    fn state_memory(state: &Subscriptions) -> usize {
        let resolved: usize = state.resolved.values().map(|regex| regex.topics.len()).sum();
        memory::ENTRY * (state.topics.len() + resolved)
            + state.legacy_partition_metadata.as_ref().map_or(0, Bytes::len)
    }

    fn record(group: Arc<str>, record: ModernRecord<Self>) -> Record {
        Record::Consumer(group, record)
    }

    fn command(assigned: ComputedAssignment<Self>) -> Command {
        Command::Consumer(ConsumerCommand::Assigned(assigned))
    }

    fn apply(state: &mut Subscriptions, record: ConsumerGroupRecord) -> ConsumerGroupRecord {
        match record {
            ConsumerGroupRecord::Regex(regex, topics) => {
                let former = modern::replace(&mut state.resolved, &regex, topics);
                ConsumerGroupRecord::Regex(regex, former)
            }
            ConsumerGroupRecord::LegacyPartitionMetadata(value) => {
                ConsumerGroupRecord::LegacyPartitionMetadata(mem::replace(
                    &mut state.legacy_partition_metadata,
                    value,
                ))
            }
        }
    }

    fn specific_records(state: &Subscriptions) -> Vec<[ConsumerGroupRecord; 2]> {
        let regexes = (state.resolved.iter()).map(|(regex, topics)| {
            [Some(topics.clone()), None].map(|it| ConsumerGroupRecord::Regex(regex.clone(), it))
        });
        let legacy_records = state
            .legacy_partition_metadata
            .iter()
            .map(|value| [Some(value.clone()), None].map(ConsumerGroupRecord::LegacyPartitionMetadata));
        regexes.chain(legacy_records).collect()
    }

    fn recount(state: &mut Subscriptions, former: Option<&Subscription>, new: Option<&Subscription>) {
        let has_same_topics = former.map(|it| &it.topics) == new.map(|it| &it.topics);
        // Subtract the former subscription from the counts, and then add the new one.
        for (subscription, is_added) in [(former, false), (new, true)] {
            let Some(Subscription { topics, regex, assignor, .. }) = subscription else { continue };
            if !has_same_topics {
                topics.iter().for_each(|topic| adjust_count(&mut state.topics, topic, is_added));
            }
            assignor.iter().for_each(|name| adjust_count(&mut state.assignors, name, is_added));
            if !regex.is_empty() {
                adjust_count(&mut state.regexes, regex, is_added);
            }
        }
    }

    fn reset_cached_state(state: &mut Subscriptions) {
        state.refresh.force_refresh();
    }

    fn clean_up(group: &mut ConsumerGroup, context: &mut DecisionContext<'_>, _: &[Arc<str>]) -> i64 {
        group.drop_unused_regexes(context);
        group.type_state.hash(context)
    }

    fn assignor(group: &ConsumerGroup, context: &DecisionContext<'_>) -> modern::Assignor<Self> {
        let image = context.cluster.image.clone();
        let resolved = group.type_state.resolved.clone();
        let topics = group.type_state.existing_topics(&image);
        let size = topics.values().map(|topic| topic.partitions.len() + group.len()).sum();
        // Subscribed topics that do not exist must be looked up too, so they count toward the size.
        let size = group.member_metadata.values().map(|it| it.details.topics.len()).sum::<usize>().max(size);
        let assignor = group.type_state.assignor(context.config);
        modern::Assignor {
            size,
            assign: Box::new(move |members| assign(assignor, members, &resolved, &image)),
        }
    }

    fn classic_session_ms(metadata: &MemberMetadata<Self>) -> Option<i32> {
        metadata.details.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }

    fn is_subscribed(
        state: &Subscriptions,
        image: &Image,
        metadata: &MemberMetadata<Self>,
        item: &TopicPartitionId,
    ) -> bool {
        image.topic_by_id(item.topic).is_some_and(|topic| {
            metadata.details.topics.contains(&topic.name)
                || state
                    .resolved
                    .get(&metadata.details.regex)
                    .is_some_and(|it| it.topics.contains(&topic.name))
        })
    }

    fn must_wait(group: &ConsumerGroup, member_id: &str, item: &TopicPartitionId) -> bool {
        group.other_holders(member_id, item).next().is_some()
    }

    fn required_for_commit(
        _: &Subscriptions,
        topic: &CommitTopic,
        partition: i32,
    ) -> Option<TopicPartitionId> {
        Some(TopicPartitionId { topic: topic.topic_id, partition })
    }
}

/// Runs an assignor. Members with equal subscriptions share one list of topic ids.
fn assign(
    assignor: Assignor,
    members: &[MemberView<Consumer>],
    resolved: &BTreeMap<Arc<str>, Arc<ResolvedRegex>>,
    image: &Image,
) -> Vec<BTreeSet<TopicPartitionId>> {
    let mut partitions = BTreeMap::new();
    let mut lists = HashMap::<_, Arc<[TopicId]>>::new();
    let mut ids_of = |subscription: &Subscription| {
        let matched = resolved.get(&subscription.regex).into_iter().flat_map(|regex| &regex.topics);
        let topics = subscription.topics.iter().chain(matched).filter_map(|name| image.topic(name));
        let topics: BTreeMap<_, _> = topics.map(|topic| (topic.id, topic.partition_count())).collect_tree();
        partitions.extend(&topics);
        topics.into_keys().collect()
    };
    let topics: Vec<Arc<[TopicId]>> = (members.iter().map(|member| &member.metadata.details))
        .map(|it| lists.entry((&it.topics, &it.regex)).or_insert_with(|| ids_of(it)).clone())
        .collect();
    let subscribers: Vec<Subscriber<'_>> = (members.iter().zip(&topics))
        .map(|(member, topics)| Subscriber {
            instance_id: member.metadata.instance_id.as_deref(),
            topics,
            previous: &member.target,
        })
        .collect();
    assignor.assign(&subscribers, &partitions)
}
