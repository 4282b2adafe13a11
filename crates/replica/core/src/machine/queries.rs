//! Queries about a partition, and access to its producers and verifications.

use ottla_storage_core::{
    EpochEnd, LeaderEpochs, ProducerTable,
    retention::{RetentionLog, RetentionSegment},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NO_LEADER, NodeId, Offset, ProducerEpoch, ProducerId};

use super::{Partition, Role, State};
use crate::{
    FetchPosition, IsrProposal, RemoteReplica, Verifications,
    replication::{Leader, ScrubState},
};

impl Partition {
    /// Returns the broker that hosts the replica.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the first readable offset.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Returns the offset of the next record.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Returns the high watermark: every in-sync replica has all records before it.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the last stable offset. All transactions with records before it have ended, and their markers
    /// are replicated. It is never lower than the log start, even if an open transaction began earlier.
    pub fn last_stable_offset(&self) -> Offset {
        let first_unstable = self.producers.get().first_unstable().map(|first| first.max(self.log_start));
        first_unstable.map_or(self.high_watermark, |first| first.min(self.high_watermark))
    }

    /// Returns the new log start for a DeleteRecords request (KIP-107). All records before `before` will be
    /// deleted; -1 stands for the high watermark.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`; `OFFSET_OUT_OF_RANGE` beyond the high watermark.
    pub fn start_after_deletion(&self, before: Offset) -> Result<Offset, ErrorCode> {
        match (&self.state, before) {
            (State::Follower { .. }, _) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            (_, -1) => Ok(self.high_watermark),
            (_, 0..) if before <= self.high_watermark => Ok(before),
            _ => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        }
    }

    /// Returns the low watermark: the lowest log start of the replicas on active brokers (KIP-107), and of
    /// those that may be in sync. It is -1 while a log start is unknown.
    pub fn low_watermark(&self) -> Offset {
        let others = self.leader().into_iter().flat_map(Leader::log_starts);
        others.fold(self.log_start, Offset::min)
    }

    /// Returns the leader's state. `None` on followers.
    pub(super) fn leader(&self) -> Option<&Leader> {
        match &self.state {
            State::Leader(leader) => Some(leader),
            State::Follower { .. } => None,
        }
    }

    /// Returns the role of this replica.
    pub fn role(&self) -> Role {
        match &self.state {
            State::Leader(leader) => Role::Leader(leader.leader_epoch),
            State::Follower { leader, leader_epoch } => {
                Role::Follower { leader: *leader, leader_epoch: *leader_epoch }
            }
        }
    }

    /// Returns the epoch in which this replica leads.
    pub fn leads(&self) -> Option<LeaderEpoch> {
        self.leader().map(|leader| leader.leader_epoch)
    }

    /// Returns the leader to fetch from, with its epoch. A pending leader has none.
    pub fn follows(&self) -> Option<(NodeId, LeaderEpoch)> {
        let State::Follower { leader, leader_epoch } = self.state else { return None };
        (leader != NO_LEADER && leader != self.node).then_some((leader, leader_epoch))
    }

    /// Returns the newest leader epoch that this replica knows; -1 before the first one.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        match self.role() {
            Role::Leader(leader_epoch) | Role::Follower { leader_epoch, .. } => leader_epoch,
        }
    }

    /// Returns the point to which a reader must truncate, if its log diverges from this one.
    pub fn divergence(&self, position: &FetchPosition) -> Option<EpochEnd> {
        self.end_of_epoch(position.last_fetched_epoch).divergence(position.last_fetched_epoch, position.from)
    }

    /// Returns the leader epochs of the log.
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// Returns the idempotent producers.
    pub fn producers(&self) -> &ProducerTable {
        self.producers.get()
    }

    /// Returns mutable access to the idempotent producers. `None` if there are none.
    pub fn producers_mut(&mut self) -> Option<&mut ProducerTable> {
        self.producers.get_mut()
    }

    /// Removes producers that have appended nothing for `expiration_ms` milliseconds
    /// (`producer.id.expiration.ms`).
    pub fn expire_producers(&mut self, now: Millis, expiration_ms: i64) {
        self.producers.expire(now, expiration_ms);
    }

    /// Returns the result of a transaction verification, given the coordinator's response. `NONE` permits the
    /// batch.
    ///
    /// If a marker with a newer producer epoch was appended in the meantime, as after a transaction timeout,
    /// the producer gets `INVALID_PRODUCER_EPOCH`. Unlike `INVALID_TXN_STATE`, that error is not fatal for
    /// the Java client (KAFKA-19690).
    pub fn verification_result(
        &self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        number: u64,
        coordinator_error: ErrorCode,
    ) -> ErrorCode {
        let is_outdated = || self.producers.get().get(producer).is_some_and(|state| state.epoch() > epoch);
        match self.verifications.get().result(producer, epoch, number, coordinator_error) {
            ErrorCode::INVALID_TXN_STATE if is_outdated() => ErrorCode::INVALID_PRODUCER_EPOCH,
            result => result,
        }
    }

    /// Returns mutable access to the running transaction verifications. `None` if there has never been one.
    pub fn verifications_mut(&mut self) -> Option<&mut Verifications> {
        self.verifications.get_mut()
    }

    /// Returns the ISR as the leader knows it. It is empty on followers.
    pub fn isr(&self) -> &[NodeId] {
        self.leader().map_or(&[], |leader| &leader.isr)
    }

    /// Returns the other replicas as the leader knows them. The list is empty on followers.
    pub fn followers(&self) -> &[RemoteReplica] {
        self.leader().map_or(&[], |leader| &leader.followers)
    }

    /// True if no other replica is guaranteed to keep new records, so that they must be synced to disk.
    ///
    /// This is the case if the controller may consider this leader the only in-sync replica (while a proposal
    /// is pending, either the old or the new ISR may be in effect), or if a reassignment is about to remove
    /// replicas.
    pub fn needs_local_sync(&self) -> bool {
        self.leader().is_some_and(Leader::needs_local_sync)
    }

    /// True if this broker leads in `epoch` and commits records without any other replica, so that only an
    /// unclean election can choose another leader.
    ///
    /// False if the ISR is smaller than `min.insync.replicas`, because replicas outside of the ISR are then
    /// eligible for election (KIP-966).
    pub fn commits_alone(&self, epoch: LeaderEpoch) -> bool {
        let is_only = self.isr() == [self.node] && self.pending_isr().is_none();
        self.role() == Role::Leader(epoch) && is_only && self.has_min_isr()
    }

    /// Returns the offset up to which the log must be synced before an ISR proposal is sent, because the
    /// proposal may complete a reassignment and make other brokers delete their replicas.
    pub fn awaited_sync(&self) -> Option<Offset> {
        self.leader()?.awaited_sync
    }

    /// Returns this replica's local log, which consists of `segments`, as the rules of retention see it.
    pub fn stored_log<'a>(&self, segments: &'a [RetentionSegment]) -> RetentionLog<'a> {
        RetentionLog {
            segments,
            log_start: self.local_start(),
            log_end: self.log_end(),
            high_watermark: self.high_watermark(),
        }
    }

    /// Returns the leader's epoch while a reassignment waits for [`Event::Scrubbed`](crate::Event::Scrubbed).
    pub fn awaited_scrub(&self) -> Option<LeaderEpoch> {
        self.leader().filter(|leader| leader.scrub == ScrubState::Awaited).map(|leader| leader.leader_epoch)
    }

    /// Returns the proposed ISR that the controller has not responded to yet.
    pub fn pending_isr(&self) -> Option<&IsrProposal> {
        self.leader()?.pending()
    }

    /// Checks whether the leader may answer a follower's fetch. `names_epoch` is true if the fetch has a
    /// leader epoch. The caller has already checked that epoch.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if another broker leads, or if the follower has restarted since the request
    /// (KIP-903). `UNKNOWN_LEADER_EPOCH` if this broker does not know yet that the follower has a replica.
    pub fn check_follower(
        &self,
        broker: NodeId,
        broker_epoch: i64,
        names_epoch: bool,
    ) -> Result<(), ErrorCode> {
        self.leader().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.check(broker, broker_epoch, names_epoch)
    }

    /// True if this leader has nothing new for the follower until the next append: the follower is in sync
    /// and has all records, and no ISR change is pending. Always false on followers.
    pub fn is_follower_up_to_date(&self, broker: NodeId) -> bool {
        self.leader().is_some_and(|leader| leader.is_follower_up_to_date(broker, self.log_end))
    }

    /// True if the high watermark has reached `end`, but an in-sync follower has not confirmed that offset to
    /// this leader with a fetch. That follower may be the previous leader, which may not have synced these
    /// records, because the high watermark did not wait for the leader's own sync.
    pub fn is_unconfirmed(&self, end: Offset) -> bool {
        let lacks_fetch =
            |follower: &RemoteReplica| follower.log_end < end && self.isr().contains(&follower.broker);
        end <= self.high_watermark && self.followers().iter().any(lacks_fetch)
    }

    /// True if a follower may clear its log for a batch that begins before the log end and ends at
    /// `last_offset`.
    ///
    /// After DeleteRecords, the leader's log start may be inside a batch, and the leader sends the whole
    /// batch. The follower takes it if its log is empty, or has only records that the leader has deleted.
    pub fn may_reset_log(&self, last_offset: Offset, leader_start: Offset) -> bool {
        last_offset >= self.log_end && self.log_start.max(leader_start) >= self.log_end
    }

    /// True if enough replicas are in sync for acks=all. The high watermark advances only while this holds
    /// (KIP-966).
    pub fn has_min_isr(&self) -> bool {
        self.leader().is_some_and(|leader| leader.isr.len() >= self.effective_min_isr(leader))
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::{LeaderEpochs, ProducerTable};

    use crate::{Partition, PartitionSettings};

    #[test]
    fn resets_its_log_when_the_leader_has_deleted_all_it_has() {
        let follower = |range| {
            Partition::new(
                1,
                PartitionSettings::default(),
                range,
                0,
                LeaderEpochs::default(),
                ProducerTable::default(),
            )
        };
        // The leader's batch has the offsets 5 to 7.
        assert!(follower((6, 6)).may_reset_log(7, 5), "the log is empty");
        assert!(follower((0, 6)).may_reset_log(7, 6), "the log was truncated to the leader's start");
        assert!(!follower((0, 6)).may_reset_log(7, 5), "the leader still has offset 5");
        assert!(!follower((8, 8)).may_reset_log(7, 8), "the batch has no new record");
    }
}
