//! An operator: creates the topics, then changes configurations, replicas and voters while clients work.

use std::collections::{BTreeSet, VecDeque};

use ottla_codec::{
    messages::{
        AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
        DeleteTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest, TopicName,
        UpdateFeaturesRequest,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        create_partitions_request::CreatePartitionsTopic,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        delete_topics_request::DeleteTopicState,
        elect_leaders_request::TopicPartitions,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        update_features_request::FeatureUpdateKey,
    },
    text::wire,
};
use ottla_controller_core::{Command, CommandResponse};
use ottla_metadata::feature;
use ottla_raft::VoterChange;
use ottla_types::{ErrorCode, Millis, NodeId, is_internal_topic};
use uuid::Uuid;

use super::{CLIENT_TIMEOUT_MS, INPUT, OUTPUT, SimulationState as World};
use crate::{
    broker::{RETENTION_BYTES, UNCLEAN_ELECTION},
    env::{Env, Observation, RiskyRequest},
    message::Message,
    quorum::{INITIAL_VOTERS, directory_after, voter},
    variant::RunFeatures,
};

#[derive(Debug)]
pub(crate) struct Operator {
    hint: NodeId,
    asked: Option<(u64, Millis)>,
    next: Millis,
    /// Topics to create.
    plan: VecDeque<TopicSpec>,
    factor: i16,
    topics: Vec<CreatedTopic>,
    variant: RunFeatures,
    /// The voters of the quorum, as far as the operator knows.
    voters: BTreeSet<NodeId>,
    /// The voter that is being added or removed.
    changing: Option<NodeId>,
    /// The `transaction.version` to set next. New clusters begin with 2.
    transaction_version: Option<i16>,
}

/// A topic to create.
#[derive(Clone, Debug)]
pub(crate) struct TopicSpec {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    /// `min.insync.replicas`.
    pub(crate) min_isr: i32,
    /// `unclean.leader.election.enable`. Not set if false.
    pub(crate) unclean: bool,
}

/// A topic that was created.
#[derive(Clone, Debug)]
struct CreatedTopic {
    name: String,
    partitions: i32,
    /// The settings that the topic was created with.
    wanted: TopicSpec,
    /// The id from the CreateTopics response.
    id: Option<Uuid>,
}

impl Operator {
    pub(crate) fn new(
        hint: NodeId,
        plan: Vec<TopicSpec>,
        transaction_version: Option<i16>,
        variant: RunFeatures,
    ) -> Self {
        let plan = plan.into();
        let topics = Vec::new();
        let voters = BTreeSet::new();
        let changing = None;
        let factor = if variant.single { 1 } else { 3 };
        let asked = None;
        let next = Millis(0);
        Self { hint, asked, next, plan, factor, topics, variant, voters, changing, transaction_version }
    }

    /// Lets the operator also change topics that a mirror creates.
    pub(crate) fn adopt(&mut self, topics: Vec<TopicSpec>) {
        for wanted in topics {
            self.topics.push(CreatedTopic {
                name: wanted.name.clone(),
                partitions: wanted.partitions,
                wanted,
                id: None,
            });
        }
    }

    /// True if all topics are created, and `transaction.version` is set.
    pub(crate) fn is_ready(&self) -> bool {
        self.plan.is_empty() && self.transaction_version.is_none()
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, known: &World, message: Message) {
        if matches!(message, Message::Disconnected) {
            self.disconnected(env);
        }
        if let Message::VotersChanged { id, result } = message {
            if self.asked.is_some_and(|(asked, _)| asked == id) {
                self.asked = None;
                self.next = env.now.plus(40);
                self.voters_changed(env, known, result);
            }
        } else if let Message::Answer { id, answer } = message
            && self.asked.is_some_and(|(asked, _)| asked == id)
        {
            self.asked = None;
            self.next = env.now.plus(40);
            env.note(Observation::OperatorDone { is_decided: answer.is_ok() });
            match answer.map(|answer| *answer) {
                Err(leader) => self.try_another(env, known, leader),
                Ok(CommandResponse::CreateTopics(answer)) => {
                    let topic = answer.topics.first();
                    let code = topic.map_or(0, |topic| topic.error_code);
                    if (code == 0 || code == ErrorCode::TOPIC_ALREADY_EXISTS.0)
                        && let Some(wanted) = self.plan.pop_front()
                    {
                        let id = if code == 0 { topic.map(|topic| topic.topic_id) } else { None };
                        let name = wanted.name.clone();
                        let partitions = wanted.partitions;
                        self.topics.push(CreatedTopic { name, partitions, wanted, id });
                    }
                }
                Ok(CommandResponse::UpdateFeatures(answer)) if answer.error_code == 0 => {
                    self.transaction_version = None
                }
                Ok(_) => {}
            }
        }
        self.on_time(env, known);
    }

    fn disconnected(&mut self, env: &Env<'_>) {
        if let Some((_, deadline)) = &mut self.asked {
            *deadline = env.now;
        }
    }

    fn try_another(&mut self, env: &mut Env<'_>, known: &World, leader: Option<NodeId>) {
        let drawn = env.rng.pick(&known.controllers);
        self.hint = leader.or(drawn).unwrap_or(self.hint);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &World) {
        if self.asked.is_some_and(|(_, deadline)| deadline <= env.now) {
            self.asked = None;
            self.try_another(env, known, None);
            env.note(Observation::OperatorDone { is_decided: false });
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        self.next = env.now.plus(100);
        let command = match self.plan.front() {
            Some(wanted) => self.create(wanted),
            None if let Some(version) = self.transaction_version => set_transaction_version(version),
            None if let Some((name, index)) = &known.leaderless => {
                elect_uncleanly(env, RiskyRequest::EndOfWait, name, vec![*index])
            }
            None if known.draining || known.operator_paused => return,
            None => {
                let pause = env.rng.between(200, 1500);
                self.next = env.now.plus(pause);
                if self.variant.joiners && known.has_random_faults && env.rng.permille(300) {
                    return self.change_voters(env, known);
                }
                match self.next_change(env, known) {
                    Some(command) => command,
                    None => return,
                }
            }
        };
        let id = env.id();
        env.send(self.hint, Message::Command { id, command: Box::new(command) });
        self.asked = Some((id, env.now.plus(2 * CLIENT_TIMEOUT_MS)));
    }

    fn create(&self, wanted: &TopicSpec) -> Command {
        let TopicSpec { name, partitions, min_isr, unclean } = wanted;
        let set = |name, value: &str| {
            CreatableTopicConfig::default().with_name(wire(name)).with_value(Some(wire(value)))
        };
        let mut configs = vec![set("min.insync.replicas", &min_isr.to_string())];
        if *unclean {
            configs.push(set(UNCLEAN_ELECTION, "true"));
        }
        let topic = CreatableTopic::default()
            .with_name(TopicName(wire(name)))
            .with_num_partitions(*partitions)
            .with_replication_factor(self.factor)
            .with_configs(configs);
        Command::CreateTopics(CreateTopicsRequest::default().with_topics(vec![topic]))
    }

    fn next_change(&mut self, env: &mut Env<'_>, known: &World) -> Option<Command> {
        if self.variant.transactions && env.rng.permille(50) {
            self.transaction_version = Some(2);
        }
        let at = env.rng.index(self.topics.len());
        let CreatedTopic { name, partitions, wanted, .. } = self.topics.get(at)?.clone();
        // Markers and committed positions identify topics only by name, so a topic that transactions use must
        // not be deleted.
        let stays = is_internal_topic(&name) || [INPUT, OUTPUT].contains(&&*name);
        if self.variant.deletes && !stays && env.rng.permille(150) {
            return Some(self.delete(env, at));
        }
        if self.variant.deletes_records && !is_internal_topic(&name) && env.rng.permille(250) {
            return Some(configure(&name, RETENTION_BYTES, &env.rng.between(-1, 30).to_string()));
        }
        if wanted.unclean && env.rng.permille(250) {
            return Some(self.allow_or_request_unclean(env, &name, partitions));
        }
        Some(match env.rng.below(6) {
            0 | 1 => {
                let min_isr = env.rng.between(1, 2).to_string();
                configure(&name, "min.insync.replicas", &min_isr)
            }
            2 if !is_internal_topic(&name) && partitions < 5 && !self.variant.mirrors => {
                self.topics[at].partitions += 1;
                let topic = CreatePartitionsTopic::default()
                    .with_name(TopicName(wire(&name)))
                    .with_count(partitions + 1)
                    .with_assignments(None);
                Command::CreatePartitions(CreatePartitionsRequest::default().with_topics(vec![topic]))
            }
            3 => Command::ElectLeaders(
                ElectLeadersRequest::default().with_election_type(0).with_topic_partitions(None),
            ),
            _ => {
                let mut replicas = known.brokers.clone();
                let mut chosen = Vec::new();
                // The checks of the balancer expect a constant replication factor.
                let shrinks = self.factor > 1 && !self.variant.balances && env.rng.permille(200);
                for _ in 0..self.factor - i16::from(shrinks) {
                    if !replicas.is_empty() {
                        chosen.push(BrokerId(replicas.swap_remove(env.rng.index(replicas.len()))));
                    }
                }
                let index =
                    i32::try_from(env.rng.index(usize::try_from(partitions).expect("few"))).expect("few");
                let cancels = env.rng.permille(200);
                let partition = ReassignablePartition::default()
                    .with_partition_index(index)
                    .with_replicas((!cancels).then_some(chosen));
                let topic = ReassignableTopic::default()
                    .with_name(TopicName(wire(&name)))
                    .with_partitions(vec![partition]);
                let mut request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
                if self.variant.balances {
                    // Kafka's cancellation may change the replication factor. The commands of the balancer
                    // never do.
                    request.unknown_tagged_fields.insert(ottla_codec::SAFE_CANCEL_TAG, Default::default());
                }
                Command::AlterPartitionReassignments(request)
            }
        })
    }

    /// Adds or removes a voter. Usually keeps at least two voters.
    fn change_voters(&mut self, env: &mut Env<'_>, known: &World) {
        if self.voters.is_empty() {
            self.voters.extend(&known.controllers[..INITIAL_VOTERS]);
        }
        let Some(node) = env.rng.pick(&known.controllers) else { return };
        let mut voter = voter(node);
        if let Some(count) = known.replacements.get(&node) {
            // Kafka's documented procedure removes the voter with the lost disk's directory id, so sometimes
            // use that id.
            let count = count - i32::from(env.rng.permille(300));
            voter.directory_id = directory_after(env, node, count);
        }
        let change = if !self.voters.contains(&node) {
            VoterChange::Add { voter, wait: env.rng.permille(500), timeout_ms: 2_000 }
        } else if self.voters.len() > 2 || env.rng.permille(200) {
            VoterChange::Remove { id: node, directory_id: voter.directory_id }
        } else {
            return;
        };
        self.changing = Some(node);
        let id = env.id();
        env.send(self.hint, Message::ChangeVoters { id, change: Box::new(change) });
        self.asked = Some((id, env.now.plus(4 * CLIENT_TIMEOUT_MS)));
    }

    fn voters_changed(&mut self, env: &mut Env<'_>, known: &World, result: Result<(), ErrorCode>) {
        let Some(node) = self.changing.take() else { return };
        match result {
            Ok(()) if self.voters.contains(&node) => drop(self.voters.remove(&node)),
            Ok(()) | Err(ErrorCode::DUPLICATE_VOTER) => drop(self.voters.insert(node)),
            Err(ErrorCode::VOTER_NOT_FOUND) => drop(self.voters.remove(&node)),
            Err(_) => self.try_another(env, known, None),
        }
    }

    /// Changes `unclean.leader.election.enable` of a topic, or requests an unclean election.
    fn allow_or_request_unclean(&self, env: &mut Env<'_>, name: &str, partitions: i32) -> Command {
        if !self.variant.asks_unclean || env.rng.permille(400) {
            let allowed = if env.rng.permille(700) { "true" } else { "false" };
            return configure(name, UNCLEAN_ELECTION, allowed);
        }
        elect_uncleanly(env, RiskyRequest::UncleanElection, name, (0..partitions).collect())
    }

    /// Deletes a topic, and plans to create it again even if the deletion fails.
    fn delete(&mut self, env: &mut Env<'_>, at: usize) -> Command {
        let CreatedTopic { name, wanted, id, .. } = self.topics.swap_remove(at);
        self.plan.push_back(wanted);
        let by_id = if id.is_some() && env.rng.permille(500) { id } else { None };
        let topic = match by_id {
            Some(id) => DeleteTopicState::default().with_name(None).with_topic_id(id),
            None => DeleteTopicState::default().with_name(Some(TopicName(wire(&name)))),
        };
        Command::DeleteTopics(DeleteTopicsRequest::default().with_topics(vec![topic]))
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.asked.map_or(self.next, |(_, deadline)| deadline)
    }

    pub(crate) fn unfinished(&self) -> Option<String> {
        (!self.is_ready()).then(|| "topics could not be created".to_owned())
    }
}

fn elect_uncleanly(env: &mut Env<'_>, risk: RiskyRequest, name: &str, partitions: Vec<i32>) -> Command {
    env.note(Observation::Risks { risk, topic: name.into(), partitions: partitions.clone() });
    let topic = TopicPartitions::default().with_topic(TopicName(wire(name))).with_partitions(partitions);
    Command::ElectLeaders(
        ElectLeadersRequest::default().with_election_type(1).with_topic_partitions(Some(vec![topic])),
    )
}

fn configure(topic: &str, name: &str, value: &str) -> Command {
    let config = AlterableConfig::default().with_name(wire(name)).with_value(Some(wire(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(wire(topic))
        .with_configs(vec![config]);
    Command::IncrementalAlterConfigs(IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))
}

fn set_transaction_version(version: i16) -> Command {
    let update = FeatureUpdateKey::default()
        .with_feature(wire(feature::TRANSACTION_VERSION))
        .with_max_version_level(version)
        // Type 2 is a safe downgrade, for the new cluster. Type 1 is a later upgrade.
        .with_upgrade_type(if version < 2 { 2 } else { 1 });
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
    Command::UpdateFeatures(request, 1)
}
