//! Wraps the real controller, so that an injected bug can alter its decisions.

use std::cell::{Cell, RefCell};

use ottla_codec::{
    messages::AlterPartitionRequest,
    persisted::metadata::{MetadataRecord, PartitionChangeRecord},
};
use ottla_controller_core::{Command, CommandResponse, Controller, SoftState, State};
use ottla_metadata::MetadataEntry;
use ottla_state_machine::{Ctx, Decision, RequestToken, StateMachine};
use ottla_types::{ErrorCode, Millis, NO_LEADER, NodeId, TopicId, TopicPartitionId};

use crate::{InjectedBug, quorum::reported};

thread_local! {
    /// The injected bug. It is thread-local because the functions of [`StateMachine`] have no `self`, and
    /// each simulation runs on one thread.
    static INJECTED_BUG: Cell<Option<InjectedBug>> = const { Cell::new(None) };
    static RECORDS: RefCell<Vec<MetadataEntry>> = const { RefCell::new(Vec::new()) };
    static LATE_REPORTS: RefCell<Vec<TopicPartitionId>> = const { RefCell::new(Vec::new()) };
}

/// Takes the partitions for which the last heartbeat reported a log after their election had already been
/// decided. That election may not be committed yet.
pub(crate) fn take_late_reports() -> Vec<TopicPartitionId> {
    LATE_REPORTS.take()
}

/// Takes the records that were decided since the last call.
pub(crate) fn take_records() -> Vec<MetadataEntry> {
    RECORDS.take()
}

/// Injects a bug into all controllers on this thread.
pub(crate) fn inject_bug(bug: Option<InjectedBug>) {
    INJECTED_BUG.set(bug);
}

/// A [`Controller`] whose decisions are altered if a bug is injected.
#[derive(Debug)]
pub(crate) struct FaultyController;

impl StateMachine for FaultyController {
    type State = State;
    type SoftState = SoftState;
    type Command = Command;
    type Record = MetadataEntry;
    type Response = CommandResponse;

    fn lead(state: &State, now: Millis) -> SoftState {
        Controller::lead(state, now)
    }

    fn decide(
        state: &State,
        soft: &mut SoftState,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: Command,
    ) -> Decision<MetadataEntry, CommandResponse> {
        let wanted = match (&command, INJECTED_BUG.get()) {
            (Command::AlterPartition(request), Some(InjectedBug::FencedIntoIsr)) => Some(request.clone()),
            _ => None,
        };
        if let Command::BrokerHeartbeat(request) = &command {
            let has_leader = |tp: &TopicPartitionId| {
                state.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| it.has_leader())
            };
            LATE_REPORTS.set(reported(request).into_iter().map(|(tp, _)| tp).filter(has_leader).collect());
        }
        let decision = Controller::decide(state, soft, ctx, from, command);
        if INJECTED_BUG.get() == Some(InjectedBug::ApplyUncommitted) {
            RECORDS.set(decision.records.clone());
        }
        match wanted {
            Some(request) => accept_any_proposal(state, &request, decision),
            None if INJECTED_BUG.get() == Some(InjectedBug::UncleanWhereForbidden) => {
                elect_any_replica(state, decision)
            }
            None if INJECTED_BUG.get() == Some(InjectedBug::ForgetEligible) => clear_eligible(decision),
            None => decision,
        }
    }

    fn is_divisible(command: &Command) -> bool {
        Controller::is_divisible(command)
    }

    fn apply(state: &mut State, record: &MetadataEntry) {
        Controller::apply(state, record);
    }

    fn on_paused(state: &State, soft: &mut SoftState, now: Millis, ms: i64) {
        Controller::on_paused(state, soft, now, ms);
    }

    fn deadline(soft: &SoftState) -> Option<Millis> {
        Controller::deadline(soft)
    }

    fn due(state: &State, soft: &mut SoftState, now: Millis) -> Vec<Command> {
        Controller::due(state, soft, now)
    }
}

/// Elects any active replica where the partition must stay without a leader.
fn elect_any_replica(
    state: &State,
    mut decision: Decision<MetadataEntry, CommandResponse>,
) -> Decision<MetadataEntry, CommandResponse> {
    for entry in &mut decision.records {
        let Some(MetadataRecord::PartitionChange(record)) = entry.record() else { continue };
        let old = state.image.partition_by_id(TopicId(record.topic_id), record.partition_id);
        let (Some(old), NO_LEADER) = (old, record.leader) else { continue };
        let is_up = |node: &&NodeId| {
            **node != old.leader && state.image.broker(**node).is_some_and(|it| it.is_active())
        };
        let Some(anybody) = old.replicas.iter().find(is_up) else { continue };
        let record = PartitionChangeRecord {
            leader: *anybody,
            isr: Some(vec![*anybody]),
            eligible_leader_replicas: Some(Vec::new()),
            last_known_elr: Some(Vec::new()),
            leader_recovery_state: 1,
            ..record.clone()
        };
        *entry = MetadataEntry::at_level(record, 33);
    }
    decision
}

/// Clears the eligible leader replicas of a partition without a leader.
fn clear_eligible(
    mut decision: Decision<MetadataEntry, CommandResponse>,
) -> Decision<MetadataEntry, CommandResponse> {
    for entry in &mut decision.records {
        let Some(MetadataRecord::PartitionChange(record)) = entry.record() else { continue };
        if record.leader == NO_LEADER && record.eligible_leader_replicas.is_some() {
            let record =
                PartitionChangeRecord { eligible_leader_replicas: Some(Vec::new()), ..record.clone() };
            *entry = MetadataEntry::at_level(record, 33);
        }
    }
    decision
}

/// Accepts the ISR proposals that the controller has rejected because of an ineligible broker.
fn accept_any_proposal(
    state: &State,
    request: &AlterPartitionRequest,
    mut decision: Decision<MetadataEntry, CommandResponse>,
) -> Decision<MetadataEntry, CommandResponse> {
    for (_, answer) in &mut decision.responses {
        let CommandResponse::AlterPartition(answer) = answer else { continue };
        for (topic, reported) in request.topics.iter().zip(&mut answer.topics) {
            for (wanted, reported) in topic.partitions.iter().zip(&mut reported.partitions) {
                let Some(old) = state.image.partition_by_id(TopicId(topic.topic_id), wanted.partition_index)
                else {
                    continue;
                };
                if reported.error_code != ErrorCode::INELIGIBLE_REPLICA.0 {
                    continue;
                }
                let isr: Vec<_> = wanted.new_isr_with_epochs.iter().map(|member| member.broker_id).collect();
                let record = PartitionChangeRecord {
                    partition_id: wanted.partition_index,
                    topic_id: topic.topic_id,
                    isr: Some(isr.iter().map(|id| id.0).collect()),
                    leader: -2,
                    leader_recovery_state: -1,
                    ..Default::default()
                };
                decision.records.push(MetadataEntry::at_level(record, 33));
                reported.error_code = 0;
                reported.leader_epoch = old.leader_epoch;
                reported.partition_epoch = old.partition_epoch + 1;
                reported.isr = isr;
            }
        }
    }
    decision
}
