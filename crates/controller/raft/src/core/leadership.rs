//! Starts and ends a controller's work as the leader of the metadata quorum.
//!
//! Winning raft's election does not yet make the controller active, because its state may lack records of
//! earlier leaders. The new leader first *opens* its term by proposing Kafka's leader change record, and it
//! *activates* the state machine (the controller logic, which then accepts commands) once all earlier records
//! are applied.
//!
//! Leadership ends in one of these ways:
//!
//! - Raft elects another leader. Commands that wait for a commit then fail.
//! - Most voters have been silent for too long, or most observers can reach only other controllers. The
//!   leader then becomes a follower.
//! - The node shuts down and calls `resign`. The leader waits until its entries are committed, and then
//!   transfers its leadership.

use ottla_state_machine::{Ctx, StateMachine};

use super::Core;
use crate::{RaftError, SubmitError, control, stranded::StrandedObservers};

impl<M: StateMachine> Core<M> {
    /// Starts work as leader after a won election, and ends it after the leadership was lost.
    pub(super) fn update_leadership(&mut self, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        let term = self.raw_node.raft.term;
        let leads = self.is_leader();
        if self.machine.is_active() && (!leads || self.opened_term != term) {
            tracing::info!(
                "[RaftManager id={}] Resigned as leader of the metadata quorum",
                self.options.node_id
            );
            self.machine.stop_leading();
            self.fail_pending_commands(SubmitError::Lost);
        }
        if !leads {
            self.abandon_changes();
        }
        if leads && self.opened_term != term {
            self.open_term(term, ctx)?;
        }
        if self.is_resigning && leads && self.has_applied_all() {
            self.transfer_leadership();
        }
        Ok(())
    }

    /// Proposes the leader change record of a new term.
    ///
    /// If raft's log has no unapplied entry, the committed state is complete and the machine starts at once.
    /// Its first decisions then share a disk write with the leader change record. A single voter always
    /// starts this way. Otherwise the machine starts when the leader change record is applied.
    fn open_term(&mut self, term: u64, ctx: &mut Ctx<'_>) -> Result<(), RaftError> {
        let all_applied = self.raw_node.store().last_entry_index() == self.applied.0;
        let first = self.log.end() == 0;
        let batch = control::election(self.options.node_id, &self.membership, first, ctx.wall);
        if self.raw_node.propose(Vec::new(), batch.to_vec()).is_err() {
            // Raft refuses proposals for now. The next round tries again.
            return Ok(());
        }
        self.opened_term = term;
        self.reset_contacts();
        self.stranded = StrandedObservers::new(self.timers.fetch_timeout_ms);
        if all_applied {
            self.activate(ctx.now);
            self.accept_batch(&batch)?;
        }
        Ok(())
    }

    /// Lets the machine accept commands. All records of earlier leaders are applied at this point.
    pub(super) fn activate(&mut self, now: ottla_types::Millis) {
        let id = self.options.node_id;
        let term = self.raw_node.raft.term;
        tracing::info!("[RaftManager id={id}] Became leader of the metadata quorum in epoch {term}");
        debug_assert!(
            self.is_leader() && !self.machine.is_active(),
            "only a leader starts to decide, and once"
        );
        self.machine.lead(now);
    }

    /// Makes this member a follower that knows no leader.
    pub(super) fn forget_leader(&mut self) {
        let term = self.raw_node.raft.term;
        self.raw_node.raft.become_follower(term, raft::INVALID_ID);
    }

    /// Gives up the leadership if most voters or most observers cannot reach this member.
    ///
    /// raft-rs checks the voters too, but may take twice as long, and a deposed leader would keep responding
    /// to the brokers' heartbeats in the meantime.
    pub(super) fn resign_if_unreachable(&mut self) {
        if !self.is_leader() || self.opened_term != self.raw_node.raft.term {
            return;
        }
        let voters = &self.conf_state().voters;
        let limit_ms = self.timers.leader_timeout_ms();
        let contacts = voters.iter().filter(|id| **id != self.raft_id).filter_map(|id| self.contacts.get(id));
        let silent = contacts.filter(|contact| self.timers.awake.since(contact.at) > limit_ms).count();
        if 2 * silent < voters.len() {
            return self.hand_over_if_stranded();
        }
        tracing::info!(
            "[RaftManager id={}] Resigning as leader: no majority of the voters has answered for {limit_ms} ms",
            self.options.node_id
        );
        self.forget_leader();
    }

    /// Stops accepting commands and transfers leadership to another voter, if one is up to date. The core
    /// keeps running until it is stopped, but starts no election by itself.
    pub fn resign(&mut self) {
        self.is_resigning = true;
    }

    /// True if [`resign`](Self::resign) is complete, so that the member can stop.
    ///
    /// A member first waits for the commit of its entries, so that commands in progress can finish. A leader
    /// also waits as long as there is another voter that could take over.
    pub fn has_resigned(&self) -> bool {
        self.is_resigning && self.has_applied_all() && (!self.is_leader() || self.successor().is_none())
    }

    fn has_applied_all(&self) -> bool {
        self.raw_node.raft.raft_log.last_index() == self.applied.0
    }

    /// Returns the recently active voter with the longest log, other than this member.
    pub(super) fn successor(&self) -> Option<u64> {
        let tracker = self.raw_node.raft.prs();
        self.conf_state()
            .voters
            .iter()
            .filter(|id| **id != self.raft_id)
            .filter_map(|id| tracker.get(*id).map(|progress| (progress.matched, *id)))
            .filter(|(_, id)| tracker.get(*id).is_some_and(|progress| progress.recent_active))
            .max()
            .map(|(_, id)| id)
    }

    /// Transfers leadership to the voter with the longest log, unless a transfer is in progress.
    fn transfer_leadership(&mut self) {
        if self.raw_node.raft.lead_transferee.is_none()
            && let Some(to) = self.successor()
        {
            self.raw_node.transfer_leader(to);
        }
    }
}
