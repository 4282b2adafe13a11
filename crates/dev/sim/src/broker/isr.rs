//! AlterPartition: leaders propose in-sync sets to the active controller and apply its answers.

use std::collections::BTreeMap;

use ottla_codec::messages::{
    AlterPartitionRequest, BrokerId,
    alter_partition_request::{BrokerState, PartitionData, TopicData},
    alter_partition_response,
};
use ottla_controller_core::{Answer, Command};
use ottla_replica_core::{Event, IsrAnswer, IsrOutcome, IsrProposal};
use ottla_types::{ErrorCode, Millis, NodeId, TopicId, TopicPartitionId};

use super::{Broker, Lifecycle, REQUEST_TIMEOUT_MS};
use crate::{PlantedFault, disk::Disk, env::Env, message::Message};

/// An AlterPartition request in progress.
#[derive(Debug)]
pub(super) struct Altering {
    pub(super) id: u64,
    pub(super) deadline: Millis,
    asked: BTreeMap<TopicPartitionId, IsrProposal>,
    answer: Option<Vec<(TopicPartitionId, alter_partition_response::PartitionData)>>,
}

impl Broker {
    pub(super) fn send_proposals(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        if self.altering.as_ref().is_some_and(|altering| altering.deadline <= env.now) {
            if env.has(PlantedFault::ForgetProposal) {
                for (tp, asked) in self.altering.take().into_iter().flat_map(|altering| altering.asked) {
                    let event = Event::IsrAnswered { asked, answer: IsrAnswer::Refused };
                    self.with_replica(env, disk, tp, |replica, env, log, done| {
                        replica.on(env, log, event, done)
                    });
                }
            }
            self.retry_alter(env);
            self.try_another(env, None);
        }
        if self.altering.is_some() || self.proposals.is_empty() || self.alter_retry > env.now {
            return;
        }
        if self.lifecycle == Lifecycle::Registering {
            return;
        }
        let replicas = &self.replicas;
        let mut asked = std::mem::take(&mut self.proposals);
        asked.retain(|tp, it| {
            replicas.get(tp).is_some_and(|replica| replica.partition.pending_isr() == Some(it))
        });
        if asked.is_empty() {
            return;
        }
        for tp in asked.keys() {
            if let Some((end, log)) = replicas[tp].partition.awaited_sync().zip(disk.logs.get_mut(tp)) {
                log.sync_to(end);
            }
        }
        let request = self.alter_request(env, &asked);
        let id = env.id();
        env.send(self.hint, Message::Command { id, command: Box::new(Command::AlterPartition(request)) });
        let deadline = env.now.plus(REQUEST_TIMEOUT_MS);
        self.altering = Some(Altering { id, deadline, asked, answer: None });
    }

    fn alter_request(
        &self,
        env: &Env<'_>,
        asked: &BTreeMap<TopicPartitionId, IsrProposal>,
    ) -> AlterPartitionRequest {
        let blind = env.has(PlantedFault::IgnoreBrokerEpochs) || env.has(PlantedFault::FencedIntoIsr);
        let mut topics: BTreeMap<TopicId, Vec<PartitionData>> = BTreeMap::new();
        for (tp, proposal) in asked {
            let members = proposal.isr.iter().zip(&proposal.broker_epochs).map(|(id, epoch)| {
                let epoch = if *id == self.id { self.epoch } else { *epoch };
                BrokerState::default().with_broker_id(BrokerId(*id)).with_broker_epoch(if blind {
                    -1
                } else {
                    epoch
                })
            });
            topics.entry(tp.topic).or_default().push(
                PartitionData::default()
                    .with_partition_index(tp.partition)
                    .with_leader_epoch(proposal.leader_epoch)
                    .with_partition_epoch(proposal.partition_epoch)
                    .with_new_isr_with_epochs(members.collect()),
            );
        }
        let topics = topics.into_iter().map(|(topic, partitions)| {
            TopicData::default().with_topic_id(topic.0).with_partitions(partitions)
        });
        AlterPartitionRequest::default()
            .with_broker_id(BrokerId(self.id))
            .with_broker_epoch(self.epoch)
            .with_topics(topics.collect())
    }

    pub(super) fn retry_alter(&mut self, env: &mut Env<'_>) {
        let Some(altering) = self.altering.take() else { return };
        for (tp, proposal) in altering.asked {
            self.proposals.entry(tp).or_insert(proposal);
        }
        self.alter_retry = env.now.plus(50);
    }

    /// Stores the answer. [`take_answers`](Self::take_answers) applies it, because that needs the disk.
    pub(super) fn altered(&mut self, env: &mut Env<'_>, answer: Result<Box<Answer>, Option<NodeId>>) {
        match answer.map(|answer| *answer) {
            Ok(Answer::AlterPartition(answer)) if answer.error_code == 0 => {
                let of_topic = |topic: alter_partition_response::TopicData| {
                    let id = TopicId(topic.topic_id);
                    let tp = move |partition| TopicPartitionId { topic: id, partition };
                    topic.partitions.into_iter().map(move |it| (tp(it.partition_index), it))
                };
                let reported = answer.topics.into_iter().flat_map(of_topic).collect();
                if let Some(altering) = &mut self.altering {
                    altering.answer = Some(reported);
                }
            }
            Ok(_) => self.retry_alter(env),
            Err(leader) => {
                self.retry_alter(env);
                self.try_another(env, leader);
            }
        }
    }

    /// Passes the controller's answers to the leaders.
    pub(super) fn take_answers(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        if env.hangs || !matches!(self.altering, Some(Altering { answer: Some(_), .. })) {
            return;
        }
        let Some(Altering { asked, answer: Some(reported), .. }) = self.altering.take() else { return };
        for (tp, reported) in reported {
            let Some(asked) = asked.get(&tp).cloned() else { continue };
            let code = ErrorCode(reported.error_code);
            let forget = env.has(PlantedFault::ForgetProposal) && code != ErrorCode::NONE;
            let isr = reported.isr.iter().map(|id| id.0).collect();
            let answer = match IsrOutcome::of(code, reported.leader_epoch, reported.partition_epoch, isr) {
                IsrOutcome::Answered(answer) => answer,
                _ if forget => IsrAnswer::Refused,
                IsrOutcome::Retry => {
                    self.proposals.entry(tp).or_insert(asked);
                    self.alter_retry = env.now.plus(50);
                    continue;
                }
                IsrOutcome::Dropped => continue,
            };
            let event = Event::IsrAnswered { asked, answer };
            self.with_replica(env, disk, tp, |replica, env, log, done| replica.on(env, log, event, done));
        }
    }
}
