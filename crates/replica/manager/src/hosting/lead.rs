//! Makes a replica the leader when a metadata image shows that it is elected.
//!
//! After a crash, an unclean election or a restore of old disks, remote storage can have records beyond the
//! end of a tiered log, whose offsets a new leader would reuse. If that is possible, the replica first
//! becomes a *pending leader*, which serves nothing. The tiered storage manager picks it up, compares its log
//! with remote storage, and then calls `activate_pending_leader`. All other replicas lead at once.

use std::sync::Arc;

use ottla_config::TopicConfig;
use ottla_metadata::Partition as Assigned;
use ottla_replica_core::{Event, LeaderTerm};

use super::Hosting;
use crate::{PendingLeader, Replica};

impl Hosting {
    /// Collects what a leader needs to know from the metadata: its epochs, the replicas, the ISR and the
    /// settings.
    pub(super) fn leader_term(
        &self,
        replica: &Replica,
        assigned: &Assigned,
        settings: &TopicConfig,
    ) -> LeaderTerm {
        let settings = self.partition_settings(settings, replica.name.partition);
        LeaderTerm::of(assigned, self.brokers.clone(), settings)
    }

    /// Makes an elected replica the leader. If its log may be behind remote storage, it instead becomes a
    /// pending leader, which serves nothing until [`activate_pending_leader`](Self::activate_pending_leader)
    /// is called.
    pub(super) fn lead_or_await_remote_check(
        &mut self,
        replica: &Arc<Replica>,
        assigned: &Assigned,
        term: LeaderTerm,
    ) {
        let may_be_tiered = replica.tiering().is_some()
            || (self.untiered_with_remote_data.contains(&replica.topic_id)
                && !replica.discards_remote_records());
        let has_remote = may_be_tiered && replica.remote().is_some();
        let is_added = self.changes.added.contains(&replica.id());
        let Some(check_reason) =
            replica.with(|state| state.partition.remote_check_reason(&term, has_remote, is_added))
        else {
            return self.lead(replica, assigned, term);
        };
        let LeaderTerm { leader_epoch, recovering, .. } = term;
        let pending_leader = PendingLeader { replica: Arc::clone(replica), leader_epoch, check_reason };
        // Do nothing if the replica is already a pending leader in this epoch.
        if !pending_leader.is_still_pending() {
            replica.on(Event::BecomePendingLeader { leader_epoch, recovering });
            self.changes.pending_leaders.push(pending_leader);
        }
    }

    /// Lets a pending leader serve clients, unless its leader epoch has ended or its disk hangs.
    pub(crate) fn activate_pending_leader(&mut self, pending_leader: &PendingLeader) {
        let PendingLeader { replica, leader_epoch, .. } = pending_leader;
        let image = self.components.registry.image();
        let Some(assigned) = image.partition_by_id(replica.topic_id, replica.name.partition) else { return };
        if self.closed
            || !pending_leader.is_still_pending()
            || assigned.leader_epoch != *leader_epoch
            || replica.is_stuck()
        {
            return;
        }
        self.lead(replica, assigned, self.leader_term(replica, assigned, &replica.settings()));
        self.components.registry.next_generation();
        self.report_changes();
    }

    /// Makes a replica the leader, and starts the work that follows an election.
    ///
    /// If the replica had lost records, it stores that the election has cleared this state. If the partition
    /// was once mirrored, it aborts the transactions that the source has left open. Both writes are
    /// retried if they fail. If a reassignment is about to remove other replicas, it requests a scrub, which
    /// verifies the checksums of this log first.
    fn lead(&mut self, replica: &Arc<Replica>, assigned: &Assigned, term: LeaderTerm) {
        let awaits_scrub = term.awaits_scrub;
        if replica.on(Event::Lead(term)) {
            self.changes.proposing.push(replica.id());
        }
        let is_stored = replica.persist_loss_flag() && replica.write_cutover_markers();
        if !is_stored && !replica.location().dir.is_offline() {
            self.changes.unstored.push(Arc::clone(replica));
        }
        if awaits_scrub {
            replica.location().dir.request_scrub(replica.id());
        }
        if assigned.replicas.len() > 1 {
            self.components.alter_partition.add_leader(replica);
        }
    }
}
