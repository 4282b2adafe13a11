//! Members of share groups (KIP-932). [`modern`] has the rules for epochs and assignments.
//!
//! A partition may be assigned to many members, so no member waits for another to revoke it. However, a
//! partition is assigned only after its share coordinator has initialized its state, which the group requests
//! through [`StateWork`].

mod assignor;
mod heartbeat;
pub(crate) mod jobs;
mod partitions;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
};

use ottla_config::ModernGroupLimits;
use ottla_metadata::{Image, Topic};
use ottla_state_machine::RequestToken;
use ottla_types::{SharedSort, TopicId, TopicPartitionId};

use crate::{
    Command, CommitTopic, GroupType, GroupsConfig, Record,
    consumer::existing_topics,
    counts::adjust_count,
    memory,
    modern::{
        self, ComputedAssignment, GroupConfigKeys, GroupState, GroupTypeRules, MemberMetadata, ModernGroup,
        ModernRecord,
    },
    turn::DecisionContext,
};
use jobs::{PendingAdminRequest, StateJob};

pub use crate::types::share::*;

pub(crate) type ShareGroup = ModernGroup<Share>;

/// The state that only share groups have.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareGroupState {
    /// Number of members that read each topic.
    topics: BTreeMap<Arc<str>, usize>,
    partitions: Option<Arc<StatePartitions>>,
    /// The requests to share coordinators that are in flight, also across a rollback. Only one job runs at a
    /// time, which keeps them in order.
    job: Option<StateJob>,
    /// Admin requests that wait for the running job to finish.
    admin_requests: VecDeque<PendingAdminRequest>,
    /// Number of jobs that have failed in a row.
    failures: u32,
    /// Joining heartbeats whose responses are delayed until their partitions are ready, by member id.
    delayed_joins: BTreeMap<Arc<str>, RequestToken>,
    /// Deleted topics that have yet to be removed from `partitions`.
    deleted: Vec<TopicId>,
}

impl ShareGroupState {
    /// Returns the topics of all members, sorted by name, without those that do not exist.
    fn existing_topics<'a>(&self, image: &'a Image) -> Vec<&'a Arc<Topic>> {
        let mut topics = existing_topics(&self.topics, image);
        topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Returns the hash of the topics of all members.
    fn subscribed_topics_hash(&self, context: &mut DecisionContext<'_>) -> i64 {
        let image = context.cluster.image.clone();
        context.cluster.hash(self.existing_topics(&image).into_iter().map(|topic| &topic.name))
    }

    pub(crate) fn state_partitions(&self) -> Arc<StatePartitions> {
        self.partitions.clone().unwrap_or_default()
    }
}

impl GroupTypeRules for Share {
    type State = ShareGroupState;
    const TYPE: GroupType = GroupType::Share;
    const KEYS: GroupConfigKeys = GroupConfigKeys {
        session_timeout: "share.session.timeout.ms",
        heartbeat_interval: "share.heartbeat.interval.ms",
        assignment_interval: "share.assignment.interval.ms",
        offload: "share.assignor.offload.enable",
    };

    fn config(config: &GroupsConfig) -> &ModernGroupLimits {
        &config.share.modern
    }

    fn details_memory(topics: &TopicNames) -> usize {
        memory::texts(topics.iter())
    }

    fn state_memory(state: &ShareGroupState) -> usize {
        let topics =
            state.partitions.iter().flat_map(|it| it.initializing.values().chain(it.initialized.values()));
        let partitions = topics.map(|topic| memory::TOPIC + 2 * size_of::<i32>() * topic.partitions.len());
        memory::ENTRY * state.topics.len() + partitions.sum::<usize>()
    }

    fn record(group: Arc<str>, record: ModernRecord<Self>) -> Record {
        Record::Share(group, record)
    }

    fn command(assigned: ComputedAssignment<Self>) -> Command {
        Command::Share(ShareCommand::Assigned(assigned))
    }

    fn apply(state: &mut ShareGroupState, partitions_record: Self::SpecificRecord) -> Self::SpecificRecord {
        mem::replace(&mut state.partitions, partitions_record)
    }

    fn specific_records(state: &ShareGroupState) -> Vec<[Self::SpecificRecord; 2]> {
        state.partitions.iter().map(|it| [Some(it.clone()), None]).collect()
    }

    fn recount(state: &mut ShareGroupState, former: Option<&TopicNames>, new: Option<&TopicNames>) {
        for (topics, is_added) in [(former, false), (new, true)] {
            for topic in topics.into_iter().flat_map(|topics| topics.iter()) {
                adjust_count(&mut state.topics, topic, is_added);
            }
        }
    }

    fn clean_up(group: &mut ShareGroup, context: &mut DecisionContext<'_>, _: &[Arc<str>]) -> i64 {
        group.type_state.subscribed_topics_hash(context)
    }

    fn assignor(group: &ShareGroup, context: &DecisionContext<'_>) -> modern::Assignor<Self> {
        let image = context.cluster.image.clone();
        let state = group.type_state.state_partitions();
        let partitions: usize =
            group.type_state.existing_topics(&image).iter().map(|it| it.partitions.len()).sum();
        let names: usize = group.member_metadata.values().map(|it| it.details.len()).sum();
        modern::Assignor {
            size: partitions + names,
            assign: Box::new(move |members| assignor::assign_members(members, &state, &image)),
        }
    }

    fn is_subscribed(
        _: &ShareGroupState,
        image: &Image,
        metadata: &MemberMetadata<Self>,
        item: &TopicPartitionId,
    ) -> bool {
        image.topic_by_id(item.topic).is_some_and(|topic| metadata.details.contains(&topic.name))
    }

    fn must_wait(_: &ShareGroup, _: &str, _: &TopicPartitionId) -> bool {
        false
    }

    fn is_exclusive(_: &TopicPartitionId) -> bool {
        false
    }

    fn required_for_commit(_: &ShareGroupState, _: &CommitTopic, _: i32) -> Option<TopicPartitionId> {
        None
    }
}

impl ShareGroup {
    /// Returns the state that clients see. Kafka reports only `Empty` and `Stable` for share groups.
    pub(crate) fn shown_state(&self) -> GroupState {
        if self.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }
}
