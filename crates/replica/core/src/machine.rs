//! The state machine of one replica of a partition: its role, its appends, and its watermarks.
//!
//! [`Partition`] corresponds to Kafka's class of that name, but does no I/O. The *driver*
//! (`ottla-replica-manager`) owns the log, reports what happens, and performs the returned [`Effects`]:
//!
//! - A leader's append is checked with [`Partition::admit`], written by the driver, and then reported with
//!   [`Partition::on_appended`]. A follower reports its appends with [`Partition::on_replicated`].
//! - Everything else, such as an election or a follower's fetch, is an [`Event`] for [`Partition::on`].
//! - A truncation takes two steps: an effect requests it, and the offsets here change only when an event
//!   confirms it.
//!
//! This file has the normal operation, and calls into submodules for special situations:
//!
//! - `comparison` finds where a follower's log diverges from the leader's.
//! - `restart` handles a replica that has crashed, or that has a *loss*: it lacks records that it had synced
//!   to disk. Such a replica may have to *resync*, that is, discard its log and replicate it again. If an
//!   operator instead accepts the loss, the log is *salvaged*: empty batches replace the missing records, and
//!   the first such offset is the log's *gap* ([`Partition::gap`]).
//! - `remote` handles a log whose older records are only in remote storage.
//! - `pending_leader` handles an elected replica that must compare its log with remote storage before it
//!   serves clients.
//! - `mirrored` handles a read-only partition whose leader copies the batches, with their leader epochs, from
//!   a source cluster. `cutover` handles the step that ends this mirroring and makes the partition writable.

use ottla_types::{
    LeaderEpoch, Millis, NO_LEADER, NO_PRODUCER_ID, NodeId, Offset, ProducerEpoch, ProducerId,
};

pub use self::{
    messages::{Admitted, AppendRefusal, Effects, Event, PartitionSettings, Role},
    mirrored::MirroredLog,
    pending_leader::{PendingLeaderLog, RemoteCheckReason},
};
use ottla_storage_core::{
    AppendDecision, BatchInfo, LeaderEpochs, Origin, ProducerTable, TransactionEnd, recovery::LogLoss,
};

use crate::{FollowerFetch, LeaderTerm, Verifications, on_demand::OnDemand, replication::Leader};

mod comparison;
mod cutover;
mod messages;
mod mirrored;
mod pending_leader;
mod queries;
mod remote;
mod restart;

/// Role of the replica, with the state that it needs.
#[derive(Clone, Debug)]
enum State {
    Leader(Leader),
    Follower { leader: NodeId, leader_epoch: LeaderEpoch },
}

/// One replica of a partition.
#[derive(Clone, Debug)]
pub struct Partition {
    node: NodeId,
    settings: PartitionSettings,
    state: State,
    log_start: Offset,
    /// First offset on disk. Records from the log start to this offset are only in remote storage.
    local_start: Offset,
    log_end: Offset,
    high_watermark: Offset,
    epochs: LeaderEpochs,
    producers: OnDemand<ProducerTable>,
    verifications: OnDemand<Verifications>,
    /// True from a crash of the broker, or an unclean election, until the replica has caught up or leads.
    unclean: bool,
    /// True once the log is known to be up to date since it was opened: the replica has caught up, has led,
    /// or has skipped to the end of the remote records as its leader told it to.
    has_caught_up: bool,
    /// True while the disk may still record a loss that this replica has already recovered from. A leader
    /// with followers commits nothing meanwhile, because a restart would bring the loss back.
    awaits_store: bool,
    /// A follower's records before this offset [match those of its leader](Self::matches_leader).
    matched_end: Offset,
    /// The records that this replica has lost and not fetched again yet.
    loss: Option<Box<LogLoss>>,
}

impl Partition {
    /// Creates a replica on `node` without a leader, from the state of its log. `high_watermark` comes from
    /// the checkpoint.
    pub fn new(
        node: NodeId,
        settings: PartitionSettings,
        (log_start, log_end): (Offset, Offset),
        high_watermark: Offset,
        epochs: LeaderEpochs,
        producers: ProducerTable,
    ) -> Self {
        let high_watermark = high_watermark.clamp(log_start, log_end);
        let state = State::Follower { leader: NO_LEADER, leader_epoch: -1 };
        let mut partition = Self {
            node,
            settings,
            state,
            log_start,
            local_start: log_start,
            log_end,
            high_watermark,
            epochs,
            producers: producers.into(),
            verifications: OnDemand::default(),
            unclean: false,
            has_caught_up: false,
            awaits_store: false,
            matched_end: 0,
            loss: None,
        };
        partition.set_high_watermark(high_watermark);
        partition
    }

    /// Replaces the producer state by one that was rebuilt from the log.
    pub fn set_producers(&mut self, producers: ProducerTable) {
        self.producers = producers.into();
        self.set_high_watermark(self.high_watermark);
    }

    fn set_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark;
        if let Some(producers) = self.producers.get_mut() {
            producers.on_high_watermark_moved(high_watermark);
        }
    }

    /// Decides whether a batch may be appended. Changes no state and ignores the batch's base offset.
    ///
    /// # Errors
    /// [`AppendRefusal`] with one of Kafka's error codes 6, 19, 44, 45, 47, 48, 52 and 59.
    pub fn admit(
        &self,
        batch: &BatchInfo,
        origin: Origin,
        all_acks: bool,
    ) -> Result<Admitted, AppendRefusal> {
        let leader = self.leader().ok_or(AppendRefusal::NotLeader)?;
        self.check_mirror_admits(batch, origin)?;
        let in_sync = leader.isr.len();
        let required = self.effective_min_isr(leader);
        if all_acks && in_sync < required {
            return Err(AppendRefusal::NotEnoughReplicas { in_sync, required });
        }
        let placed = BatchInfo { base_offset: self.log_end, ..*batch };
        let decision = self.producers.get().check(&placed, origin).or_else(|refusal| {
            // The producer table keeps only the last five batches of a producer, so a refused batch may still
            // be the retry of an older one, from an earlier leader epoch. It then counts as a duplicate.
            leader.earlier_term_batches.get().find_older_duplicate(batch, refusal).ok_or(refusal)
        });
        Ok(match decision? {
            AppendDecision::Append
                if batch.transactional && !batch.control && !self.is_in_transaction(batch) =>
            {
                return Err(AppendRefusal::NotInTransaction);
            }
            AppendDecision::Append => {
                Admitted::Append { base_offset: self.log_end, leader_epoch: leader.leader_epoch }
            }
            AppendDecision::Duplicate { base_offset, last_offset, timestamp } => {
                Admitted::Duplicate { base_offset, last_offset, timestamp }
            }
        })
    }

    /// Begins a verification if this leader has no data of the producer's transaction yet. The transaction's
    /// coordinator must then confirm that the partition is part of the transaction, before the batch is
    /// appended.
    pub fn begin_verification(&mut self, producer: ProducerId, epoch: ProducerEpoch) -> Option<u64> {
        let is_new = self.leader().is_some() && !self.has_open_transaction(producer, epoch);
        is_new.then(|| self.verifications.get_or_allocate().begin(producer, epoch))
    }

    fn has_open_transaction(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let state = self.producers.get().get(producer);
        state.is_some_and(|state| state.transaction_start().is_some() && state.epoch() == epoch)
    }

    /// True if the batch may be appended. As in Kafka, a transactional batch without a producer id needs no
    /// transaction.
    fn is_in_transaction(&self, batch: &BatchInfo) -> bool {
        batch.producer_id == NO_PRODUCER_ID
            || self.has_open_transaction(batch.producer_id, batch.epoch)
            || self.verifications.get().has_any(batch.producer_id, batch.epoch)
    }

    /// Returns the leader epoch if this leader has not appended a batch of the producer in this epoch, so
    /// that all it knows about the producer comes from earlier leaders. Returns `None` if no other broker can
    /// have led the partition.
    pub fn epoch_if_no_appends(&self, producer: ProducerId) -> Option<LeaderEpoch> {
        let leader = self.leader()?;
        let last = self.producers.get().get(producer).and_then(|producer_state| producer_state.last_offset());
        let (epoch, start) = self.epochs.latest()?;
        // This applies even in epoch 0, because leadership may have moved away and back before this broker
        // learns of it.
        let led_by_others = epoch == leader.leader_epoch && !leader.followers.is_empty();
        (led_by_others && last.is_none_or(|last| last < start)).then_some(epoch)
    }

    /// Records that `batch` of `origin` was appended. `end` is present if the batch ends a transaction.
    /// `wall` is the wall clock.
    pub fn on_appended(
        &mut self,
        (now, wall): (Millis, Millis),
        batch: &BatchInfo,
        origin: Origin,
        end: Option<TransactionEnd>,
        out: &mut Effects,
    ) {
        assert!(batch.base_offset >= self.log_end, "a batch must not begin before the log end");
        // Before a producer's first append in this epoch, save its batches for duplicate detection.
        if origin.is_client()
            && self.epoch_if_no_appends(batch.producer_id).is_some()
            && let Some(producer_state) = self.producers.get().get(batch.producer_id)
            && let State::Leader(leader) = &mut self.state
        {
            leader.earlier_term_batches.get_or_allocate().insert(batch.producer_id, &producer_state);
        }
        match end {
            Some(end) => {
                self.producers.get_or_allocate().record_end(batch, end, wall);
            }
            None if batch.producer_id == NO_PRODUCER_ID => {}
            None => self.producers.get_or_allocate().record(batch, wall),
        }
        if let Origin::Marker { transaction_version, .. } = origin {
            // The leader of a mirrored partition has not begun its epoch.
            self.epochs.assign(self.leader_epoch(), batch.base_offset);
            if let Some(verifications) = self.verifications.get_mut() {
                verifications.transaction_ended(batch, transaction_version);
            }
        }
        self.log_end = batch.last_offset + 1;
        self.advance_high_watermark(now);
        out.view_changed = true;
    }

    /// Records that a follower has appended a batch of its leader. `epoch` is the batch's leader epoch, and
    /// `wall` is the wall-clock time from which its producer counts as idle.
    pub fn on_replicated(
        &mut self,
        wall: Millis,
        batch: &BatchInfo,
        epoch: LeaderEpoch,
        end: Option<TransactionEnd>,
        out: &mut Effects,
    ) {
        assert!(matches!(self.state, State::Follower { .. }), "only followers append batches of a leader");
        self.epochs.assign(epoch, batch.base_offset);
        // Only a leader uses the monotonic time, to advance its high watermark.
        self.on_appended((Millis(0), wall), batch, Origin::Replication, end, out);
    }

    /// Handles an event that has no method of its own.
    pub fn on(&mut self, now: Millis, event: Event, out: &mut Effects) {
        match event {
            Event::BecomePendingLeader { leader_epoch, recovering } => {
                self.unclean |= recovering;
                self.step_down(self.node, leader_epoch, out);
            }
            Event::BehindRemote(prefix) => self.on_behind_remote(prefix, out),
            Event::Lead(term) => self.become_leader(now, term, out),
            Event::Follow { leader, leader_epoch } => self.become_follower(leader, leader_epoch, out),
            Event::SettingsChanged(settings) => {
                self.settings = settings;
                self.drop_unused_epoch(out);
                self.publish_if_advanced(now, out);
            }
            Event::Brokers(brokers) => {
                if let State::Leader(leader) = &mut self.state {
                    leader.brokers = brokers;
                    self.publish_if_advanced(now, out);
                }
            }
            Event::FollowerFetched(fetch) => self.on_follower_fetch(now, &fetch, out),
            Event::IsrAnswered { proposal, answer } => {
                if let State::Leader(leader) = &mut self.state {
                    leader.on_isr_response(&proposal, answer, now, self.settings.replica_lag_time_max_ms);
                    self.publish_if_advanced(now, out);
                }
            }
            Event::Scrubbed { leader_epoch } => {
                if let State::Leader(leader) = &mut self.state {
                    out.propose_isr = leader.on_scrub_finished(leader_epoch, self.log_end);
                }
            }
            Event::LeaderAnswered { log_start } => self.on_leader_response(log_start, out),
            Event::Resync => self.begin_resync(out),
            Event::LeaderProgress { high_watermark, log_start } => {
                self.on_leader_progress(high_watermark, log_start, out)
            }
            Event::Diverged(end) => self.on_diverged(end, out),
            Event::OutOfRange { leader_start, leader_end } => {
                self.on_out_of_range(leader_start, leader_end, out)
            }
            Event::Truncated { end, producers } => self.on_truncated(end, *producers, out),
            Event::TruncatedFully { at } => self.on_log_reset(at, out),
            Event::LogStartMoved { to } => self.on_log_start_moved(to, out),
            Event::Offloaded { to } => self.on_local_start_moved(to, out),
            Event::MovedToRemote(prefix) => self.on_moved_to_remote(prefix, out),
            Event::StartedFrom(prefix) => self.on_started_from(*prefix, out),
        }
    }

    /// Returns the time at which [`on_deadline`](Self::on_deadline) must be called. Returns `None` if this is
    /// the only replica.
    pub fn deadline(&self) -> Option<Millis> {
        self.leader()?.deadline(self.settings.replica_lag_time_max_ms)
    }

    /// If a check is due, stops waiting for lagging replicas, and proposes to remove them from the ISR.
    pub fn on_deadline(&mut self, now: Millis, out: &mut Effects) {
        if let State::Leader(leader) = &mut self.state
            && leader.deadline(self.settings.replica_lag_time_max_ms).is_some_and(|at| at <= now)
        {
            out.propose_isr = leader
                .on_deadline(self.log_end, now, self.settings.replica_lag_time_max_ms)
                .or_else(|| leader.report_sync());
            self.publish_if_advanced(now, out);
        }
    }

    /// Returns the number of in-sync replicas that a write needs: `min.insync.replicas`, but at most the
    /// number of replicas.
    ///
    /// Unlike in Kafka, the replicas that a reassignment is still adding do not count toward that number, so
    /// that a reassignment does not block writes. Eligible leader replicas do count, because nothing may be
    /// committed without them (KIP-966).
    fn effective_min_isr(&self, leader: &Leader) -> usize {
        self.settings
            .min_insync_replicas
            .min(leader.followers.iter().filter(|it| !it.is_newcomer).count() + 1)
    }

    /// Becomes the leader, or updates the leader's state if the epoch is the same. Ignores an older epoch.
    fn become_leader(&mut self, now: Millis, term: LeaderTerm, out: &mut Effects) {
        let recovering = term.recovering;
        self.settings = term.settings;
        match &mut self.state {
            State::Leader(leader) if leader.leader_epoch > term.leader_epoch => return,
            State::Leader(leader) if leader.leader_epoch == term.leader_epoch => {
                leader.renew(self.node, term, self.log_end, now)
            }
            state => {
                let leader_epoch = term.leader_epoch;
                let lag = self.settings.replica_lag_time_max_ms;
                // Keep the followers' state only if this broker led in the previous epoch. Otherwise, another
                // broker may have led since, and followers may have truncated their logs.
                let previous = match state {
                    State::Leader(leader) if leader.leader_epoch + 1 == leader_epoch => Some(&*leader),
                    _ => None,
                };
                let leader = Leader::new(self.node, term, self.log_end, previous, now, lag);
                self.state = State::Leader(leader);
                self.find_source_transactions();
                self.drop_unused_epoch(out);
                self.begin_epoch(out);
            }
        }
        match self.gap() {
            // Followers, or the source of a mirror, may still have the records that this log has lost. Giving
            // all batches from the gap on this leader's epoch makes a comparison find the divergence there.
            Some(gap) if !self.followers().is_empty() || self.leads_mirror() => {
                out.rewrite_epoch_from = Some(gap)
            }
            _ => self.mark_caught_up(out),
        }
        if let State::Leader(leader) = &mut self.state {
            out.propose_isr = if recovering { leader.report_recovery() } else { leader.report_sync() };
        }
        self.advance_high_watermark(now);
        out.view_changed = true;
    }

    /// Starts the leader's epoch at the log end. The leader of a mirrored partition does not, because its
    /// batches keep the source's epochs.
    fn begin_epoch(&mut self, out: &mut Effects) {
        if let Some(epoch) = self.leads()
            && !self.leads_mirror()
            && self.epochs.assign(epoch, self.log_end)
        {
            out.assign_epoch = Some((epoch, self.log_end));
        }
    }

    /// Takes the role of a follower, without looking at the log.
    fn step_down(&mut self, leader: NodeId, leader_epoch: LeaderEpoch, out: &mut Effects) {
        out.resigned = self.leader().is_some();
        out.view_changed = true;
        self.state = State::Follower { leader, leader_epoch };
        if let Some(verifications) = self.verifications.get_mut() {
            verifications.clear();
        }
    }

    fn become_follower(&mut self, leader: NodeId, leader_epoch: LeaderEpoch, out: &mut Effects) {
        if self.role() != (Role::Follower { leader, leader_epoch }) {
            self.begin_comparison(leader_epoch);
        }
        self.step_down(leader, leader_epoch, out);
        self.drop_unused_epoch(out);
        if self.epochs.entries().is_empty() && self.log_end > self.high_watermark && !self.must_resync() {
            // Logs without epochs cannot be compared. Keep only the records that are known to be replicated.
            self.truncate_diverged(self.high_watermark, out);
        }
    }

    /// Records a follower's fetch, which may add the follower to the ISR and advance the high watermark.
    fn on_follower_fetch(&mut self, now: Millis, fetch: &FollowerFetch, out: &mut Effects) {
        let may_join = !self.cannot_compare(fetch);
        let State::Leader(leader) = &mut self.state else { return };
        if leader.record_fetch(now, fetch, self.log_end) {
            out.propose_isr = leader.report_sync();
            if may_join && out.propose_isr.is_none() {
                out.propose_isr = leader.maybe_expand_isr(fetch.broker, self.high_watermark);
            }
            self.publish_if_advanced(now, out);
        }
    }

    /// Adopts the leader's high watermark and log start, as far as this follower's log reaches.
    fn on_leader_progress(&mut self, high_watermark: Offset, log_start: Offset, out: &mut Effects) {
        if self.leader().is_some() || self.must_resync() {
            return;
        }
        if high_watermark <= self.log_end {
            self.mark_caught_up(out);
        }
        let reached = high_watermark.clamp(self.local_start, self.log_end);
        // A follower's high watermark moves back only in a mirrored partition.
        if reached > self.high_watermark || (reached < self.high_watermark && self.may_be_mirrored_again()) {
            self.set_high_watermark(reached);
            out.view_changed = true;
        }
        if log_start > self.log_start && log_start <= self.log_end {
            out.advance_log_start = Some(log_start);
        }
    }

    /// Records that all records were removed, and that the empty log now starts at `at`.
    fn on_log_reset(&mut self, at: Offset, out: &mut Effects) {
        out.resigned |= self.leader().is_some();
        self.log_start = at;
        self.local_start = at;
        self.log_end = at;
        self.high_watermark = at;
        self.epochs = LeaderEpochs::default();
        self.producers = OnDemand::default();
        // The log is empty, and all later records come from the leader, so nothing needs a comparison.
        self.matched_end = Offset::MAX;
        self.mark_as_prefix(out);
        out.view_changed = true;
    }

    /// Records that the log was truncated to `end`. `producers` is the producer state of the remaining log.
    fn on_truncated(&mut self, end: Offset, producers: ProducerTable, out: &mut Effects) {
        self.log_end = end;
        self.log_start = self.log_start.min(end);
        self.local_start = self.local_start.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.epochs.truncate_to(end);
        self.set_producers(producers);
        out.view_changed = true;
    }

    fn on_log_start_moved(&mut self, to: Offset, out: &mut Effects) {
        if to <= self.log_start {
            return;
        }
        self.log_start = to;
        self.epochs.advance_start(to);
        self.on_local_start_moved(to, out);
        out.view_changed = true;
    }

    fn on_local_start_moved(&mut self, to: Offset, out: &mut Effects) {
        if to <= self.local_start {
            return;
        }
        self.local_start = to;
        self.log_end = self.log_end.max(to);
        self.high_watermark = self.high_watermark.max(to);
        if let Some(producers) = self.producers.get_mut() {
            producers.on_log_start_moved(to);
        }
        out.view_changed = true;
    }

    fn publish_if_advanced(&mut self, now: Millis, out: &mut Effects) {
        out.view_changed |= self.advance_high_watermark(now);
    }

    /// Advances the high watermark to the offset that all in-sync replicas have reached. It never moves back,
    /// and it does not advance while fewer replicas are in sync than `min.insync.replicas` (KIP-966).
    fn advance_high_watermark(&mut self, now: Millis) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        if !self.has_min_isr() || (self.awaits_store && !leader.followers.is_empty()) {
            return false;
        }
        let reached = leader.replicated_to(self.complete_end(), now, self.settings.replica_lag_time_max_ms);
        if reached <= self.high_watermark {
            return false;
        }
        self.set_high_watermark(reached);
        true
    }
}
