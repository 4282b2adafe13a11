//! Rolls back a change to a group if the log refuses its records.
//!
//! The group coordinator turns each command into a *decision*, which consists of records and responses. It
//! changes the members in memory while it decides, before the records are appended (ADR 0030). The append can
//! fail, for example because the batch is too large, and the group in memory would then differ from the log.
//! The [`UndoJournal`] therefore remembers how to reverse each change of the latest decision, and
//! [`Groups::undo`] takes these steps after a failed append:
//!
//! 1. It turns all responses into errors.
//! 2. For a share group, it cancels the requests to share coordinators that the decision was about to send.
//! 3. It reverses the changes, newest first, and restarts the timers that the restored members need. A large
//!    decision is split into several batches, so the changes in batches that were appended stay.
//! 4. If a member's assignment was too large for the log, the group stops handing out partitions for a while.
//! 5. It notifies classic groups, which reverse their changes themselves.
//!
//! The journal also reverses the partial changes of a request that fails with an error.
//!
//! This file also writes *missing tombstones*. A group that changes its type must delete all keys of its old
//! type, and if loading finds that the log lacks these tombstones, a timer calls
//! [`Groups::write_missing_tombstones`].

use std::{collections::HashMap, mem, sync::Arc};

use ottla_state_machine::Ctx;
use ottla_types::ErrorCode;

use super::{GroupDecision, Groups};
use crate::{
    ClassicGroupState, GroupResponse, Record, Timer,
    group::{Group, GroupMembership},
    modern::{MAX_INLINE_ASSIGNMENT_SIZE, ModernRecord},
    turn::{DecisionContext, Undo},
};

/// Delay in milliseconds before writing the missing tombstones is retried.
const TOMBSTONE_RETRY_MS: i64 = 5_000;

/// The undo log of the latest decision, which is used if the log refuses the decision's records.
#[derive(Clone, Debug, Default)]
pub(super) struct UndoJournal {
    pub(super) group: Arc<str>,
    /// Number of the decision's records.
    pub(super) records: usize,
    /// The undo steps, each with the index of the first record of its change.
    pub(super) undo: Vec<(usize, Undo)>,
    /// The members for each [`Undo::Restore`], in the same order.
    pub(super) replaced: Vec<GroupMembership>,
    /// The missing tombstones that the decision writes.
    pub(super) missing_tombstones: Option<Vec<Record>>,
}

impl UndoJournal {
    /// Undoes the changes whose records have the index `first` or a higher one.
    pub(super) fn undo_from(
        &mut self,
        first: usize,
        groups: &mut HashMap<Arc<str>, Group>,
        context: &mut DecisionContext<'_>,
    ) {
        let Some(group) = groups.get_mut(&self.group) else { return };
        let undone = self.undo.split_off(self.undo.partition_point(|(index, _)| *index < first));
        // A request that fails with an error has changed at most a member's metadata. Such an undo skips
        // `resume` below, which would discard a running assignment computation and the group's caches.
        let is_metadata_only = undone.iter().all(|(_, undo)| {
            matches!(
                undo,
                Undo::Apply(
                    Record::Consumer(_, ModernRecord::Member(..))
                        | Record::Streams(_, ModernRecord::Member(..))
                        | Record::Share(_, ModernRecord::Member(..))
                )
            )
        });
        // The members whose current assignment is restored, and whose timers may have been canceled.
        let mut restored_member_ids = Vec::new();
        let mut is_type_restored = false;
        for (_, undo) in undone.into_iter().rev() {
            match undo {
                Undo::Apply(record) => {
                    if let Record::Consumer(_, ModernRecord::Current(id, _))
                    | Record::Streams(_, ModernRecord::Current(id, _))
                    | Record::Share(_, ModernRecord::Current(id, _)) = &record
                    {
                        restored_member_ids.push(id.clone());
                    }
                    group.members.apply(record);
                }
                Undo::Restore => {
                    let members = self.replaced.pop().expect("each change of type has kept the members");
                    mem::replace(&mut group.members, members).stop(context);
                    is_type_restored = true;
                }
                Undo::Remove => {
                    group.members.stop(context);
                    context.timers.cancel(&Timer::Expiry(self.group.clone()));
                    groups.remove(&self.group);
                    return;
                }
            }
        }
        match &mut group.members {
            members if is_type_restored => {
                members.start_timers(context);
                // A consumer group is restored after a failed downgrade to a classic group. The downgrade
                // canceled the timer that removes members with contradictory records, so set it again if
                // needed.
                if let GroupMembership::Consumer(restored) = members {
                    restored.expel_inconsistent(context);
                }
                group.schedule_expiry(context);
            }
            GroupMembership::Consumer(group) if !is_metadata_only => {
                group.resume(context, &restored_member_ids)
            }
            GroupMembership::Streams(group) if !is_metadata_only => {
                group.resume(context, &restored_member_ids)
            }
            GroupMembership::Share(group) if !is_metadata_only => group.resume(context, &restored_member_ids),
            _ => {}
        }
    }
}

impl Groups {
    /// Undoes the changes whose records the log refused, and turns the responses into errors.
    pub(super) fn undo(
        &mut self,
        ctx: &mut Ctx<'_>,
        decision: GroupDecision,
        error: ErrorCode,
    ) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        context
            .responses
            .extend(decision.responses.into_iter().map(|(token, response)| (token, response.failed(error))));
        if let Some(missing) = self.journal.missing_tombstones.take() {
            self.missing_tombstones.insert(self.journal.group.clone(), missing);
            context.set_timer(Timer::MissingTombstones(self.journal.group.clone()), TOMBSTONE_RETRY_MS);
            return context.finish();
        }
        if !self.journal.undo.is_empty() {
            for (_, response) in &mut context.responses {
                // A new member id is undone too, so the client must not learn it.
                if let GroupResponse::Join(join) = response {
                    join.member_id = Arc::default();
                }
            }
        }
        if let Some(Record::Share(id, _)) = decision.records.last()
            && let Some(GroupMembership::Share(group)) =
                self.groups.get_mut(id).map(|group| &mut group.members)
        {
            group.cancel_refused_job(&mut context, &decision.records, error);
        }
        // `decision` contains only the refused records, so the ones before them were appended.
        let accepted = self.journal.records.saturating_sub(decision.records.len());
        let changed_type = self.journal.undo.iter().any(|(_, undo)| matches!(undo, Undo::Restore));
        self.journal.undo_from(accepted, &mut self.groups, &mut context);
        // `UNKNOWN_SERVER_ERROR` is the code for a batch that is too large. If a large assignment was refused
        // with it, pause reconciliation instead of retrying on every heartbeat.
        let is_large = |record: &Record| match record {
            Record::Consumer(_, ModernRecord::Current(_, Some(current))) => {
                current.assigned.len() > MAX_INLINE_ASSIGNMENT_SIZE
            }
            Record::Streams(_, ModernRecord::Current(_, Some(current))) => {
                current.assigned.len() > MAX_INLINE_ASSIGNMENT_SIZE
            }
            Record::Share(_, ModernRecord::Current(_, Some(current))) => {
                current.assigned.len() > MAX_INLINE_ASSIGNMENT_SIZE
            }
            _ => false,
        };
        if error == ErrorCode::UNKNOWN_SERVER_ERROR && decision.records.iter().any(is_large) {
            match self.groups.get_mut(&self.journal.group).map(|group| &mut group.members) {
                Some(GroupMembership::Consumer(group)) => group.pause_reconciliation(&context),
                Some(GroupMembership::Streams(group)) => group.pause_reconciliation(&context),
                Some(GroupMembership::Share(group)) => group.pause_reconciliation(&context),
                _ => {}
            }
        }
        // A classic group has no undo steps for its members, so it reverses the refused change itself. Skip
        // this after a change of type, because the journal has just restored the whole group.
        if !changed_type {
            for record in &decision.records {
                if let Record::Group { group, .. } = record
                    && let Some(GroupMembership::Classic(group)) =
                        self.groups.get_mut(group).map(|it| &mut it.members)
                {
                    group.on_record_refused(&mut context);
                }
            }
        }
        context.finish()
    }

    /// Writes the missing tombstones for the keys of a group's earlier types. Otherwise these keys would
    /// bring back old members after compaction, and Kafka could not load the partition.
    ///
    /// Kafka rejects a tombstone whose type differs from the group's current type. The current group is
    /// therefore deleted first, and written again after the missing tombstones.
    pub(super) fn write_missing_tombstones(&mut self, ctx: &mut Ctx<'_>, id: &Arc<str>) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        let members = self.groups.get(id).map(|group| &group.members).filter(|it| it.has_records());
        if matches!(members, Some(GroupMembership::Classic(it)) if !matches!(it.state, ClassicGroupState::Stable | ClassicGroupState::Empty))
        {
            // Retry later, because the state of an unfinished rebalance must not be written to the log.
            context.set_timer(Timer::MissingTombstones(id.clone()), TOMBSTONE_RETRY_MS);
        } else if let Some(missing) = self.missing_tombstones.remove(id).filter(|missing| !missing.is_empty())
        {
            context.log(format!(
                "Deleting {} stale records that group {id} left behind when it changed its type",
                missing.len()
            ));
            context.records.extend(members.iter().flat_map(|it| it.tombstones()).chain(missing.clone()));
            context.records.extend(members.iter().flat_map(|it| it.records()));
            self.journal = UndoJournal {
                group: id.clone(),
                missing_tombstones: Some(missing),
                ..UndoJournal::default()
            };
        }
        context.finish()
    }
}
