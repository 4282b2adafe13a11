//! AlterPartition: leaders propose ISR changes to the active controller and apply its responses.

use ottla_controller_core::{Command, CommandResponse};
use ottla_replica_core::{
    Event, IsrOutcome, IsrResponse,
    requests::{self, Proposals},
};

use super::{Broker, ResponseHandler, requests::RETRY_MS};
use crate::{InjectedBug, env::Env, message::Message};

impl Broker {
    pub(super) fn send_proposals(&mut self, env: &mut Env<'_>) {
        if self.next_proposals.is_none_or(|at| at > env.now) || self.epoch < 0 {
            return;
        }
        let mut asked = Proposals::new();
        for (replica, log) in self.each_replica().filter(|(replica, _)| replica.proposes) {
            replica.proposes = false;
            let Some(proposal) = replica.partition.pending_isr() else { continue };
            asked.insert(replica.tp, proposal.clone());
            if let Some(end) = replica.partition.awaited_sync() {
                log.make_durable(end);
            }
        }
        if asked.is_empty() {
            return;
        }
        let mut request = requests::alter_partition(self.id, self.epoch, &asked);
        if env.has_bug(InjectedBug::IgnoreBrokerEpochs) || env.has_bug(InjectedBug::FencedIntoIsr) {
            let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.flat_map(|it| &mut it.new_isr_with_epochs).for_each(|member| member.broker_epoch = -1);
        }
        self.next_proposals = None;
        self.ask_controller(env, Command::AlterPartition(request), ResponseHandler::Proposals(asked));
    }

    /// Passes the controller's response to the leaders. While the disk hangs, the response is deferred.
    pub(super) fn proposals_answered(&mut self, env: &mut Env<'_>, proposal: Proposals, response: Message) {
        if let (Some(hang), Message::Answer { answer: Ok(_), .. }) = (&mut self.hang, &response) {
            return hang.answers.push((proposal, response));
        }
        let response = match self.controller_response(env, response) {
            Some(CommandResponse::AlterPartition(response)) => response,
            _ => Default::default(),
        };
        let outcomes = requests::isr_outcomes(proposal, &response);
        let pauses = outcomes.iter().any(|(.., outcome)| outcome.needs_pause());
        self.next_proposals = Some(env.now.plus(if pauses { RETRY_MS } else { 0 }));
        for (tp, proposal, outcome) in outcomes {
            let Some((replica, log)) = self.replica(tp) else { continue };
            match outcome {
                IsrOutcome::Answered(answer) => replica.on(env, log, Event::IsrAnswered { proposal, answer }),
                _ if env.has_bug(InjectedBug::ForgetProposal) => {
                    replica.on(env, log, Event::IsrAnswered { proposal, answer: IsrResponse::Refused })
                }
                IsrOutcome::Retry => replica.proposes = true,
                IsrOutcome::Dropped(_) => {}
            }
        }
    }
}
