//! AlterPartition: leaders propose in-sync sets to the active controller and apply its answers.

use ottla_codec::messages::AlterPartitionResponse;
use ottla_controller_core::{Answer, Command};
use ottla_replica_core::{
    Event, IsrAnswer, IsrOutcome,
    requests::{self, Proposals},
};
use ottla_types::{Millis, NodeId};

use super::{Broker, Lifecycle, REQUEST_TIMEOUT_MS};
use crate::{PlantedFault, disk::Disk, env::Env, message::Message};

/// An AlterPartition request in progress.
#[derive(Debug)]
pub(super) struct Altering {
    pub(super) id: u64,
    pub(super) deadline: Millis,
    asked: Proposals,
    answer: Option<AlterPartitionResponse>,
}

impl Broker {
    pub(super) fn send_proposals(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        if self.altering.as_ref().is_some_and(|altering| altering.deadline <= env.now) {
            if env.has(PlantedFault::ForgetProposal) {
                for (tp, asked) in self.altering.take().into_iter().flat_map(|altering| altering.asked) {
                    self.tell(env, disk, tp, Event::IsrAnswered { asked, answer: IsrAnswer::Refused });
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
        let mut request = requests::alter_partition(self.id, self.epoch, &asked);
        if env.has(PlantedFault::IgnoreBrokerEpochs) || env.has(PlantedFault::FencedIntoIsr) {
            let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.flat_map(|it| &mut it.new_isr_with_epochs).for_each(|member| member.broker_epoch = -1);
        }
        let id = env.id();
        env.send(self.hint, Message::Command { id, command: Box::new(Command::AlterPartition(request)) });
        let deadline = env.now.plus(REQUEST_TIMEOUT_MS);
        self.altering = Some(Altering { id, deadline, asked, answer: None });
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
                if let Some(altering) = &mut self.altering {
                    altering.answer = Some(answer);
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
        for (tp, asked, outcome) in requests::isr_outcomes(asked, &reported) {
            let answer = match outcome {
                IsrOutcome::Answered(answer) => answer,
                _ if env.has(PlantedFault::ForgetProposal) => IsrAnswer::Refused,
                IsrOutcome::Retry => {
                    self.proposals.entry(tp).or_insert(asked);
                    self.alter_retry = env.now.plus(50);
                    continue;
                }
                IsrOutcome::Dropped(_) => continue,
            };
            self.tell(env, disk, tp, Event::IsrAnswered { asked, answer });
        }
    }
}
