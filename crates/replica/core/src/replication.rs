//! The leader's view of its followers and of the ISR (KIP-497, KIP-841, KIP-903, KIP-966).
//!
//! A `Partition` has a [`Leader`] for each *term*, that is, each leader epoch in which it leads. It tracks
//! the fetches of each follower, and computes the offset up to which records are replicated. It proposes to
//! the controller (with AlterPartition) to add a follower that has caught up to the ISR, or to remove one
//! that lags. Only one proposal is *pending* at a time, and until it is resolved, the members of both the old
//! and the new ISR count as in sync.
//!
//! Unlike in Kafka, a reassignment removes the old replicas only after the leader has confirmed that its own
//! log is safe, because they may have the last good copy of a record:
//!
//! 1. If the term has `awaits_scrub`, the leader first *scrubs* its log, which verifies all checksums
//!    ([`ScrubState`]).
//! 2. It sets `awaited_sync` to its log end, and proposes the unchanged ISR. The replica manager syncs the
//!    log to disk before it sends that proposal.
//! 3. The controller takes the proposal as the confirmation, and completes the reassignment.

mod messages;

use ottla_types::{ErrorCode, LeaderEpoch, Millis, MirrorState, NodeId, Offset, ProducerId};

pub use self::messages::{
    BrokerRegistration, Brokers, FollowerFetch, IsrOutcome, IsrProposal, IsrResponse, LeaderTerm,
    NO_BROKER_EPOCH,
};
use ottla_storage_core::ProducerTable;

use crate::on_demand::OnDemand;

/// The leader's knowledge of another replica, from its fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteReplica {
    /// Broker of the replica.
    pub broker: NodeId,
    /// Log start of the replica; -1 if it is unknown.
    pub log_start: Offset,
    /// Log end of the replica; -1 if it is unknown.
    pub log_end: Offset,
    /// Last time at which the replica had all records of the leader.
    pub last_caught_up: Millis,
    /// Broker epoch of its last fetch; `None` before the first.
    broker_epoch: Option<i64>,
    last_fetch: Millis,
    leader_end_at_last_fetch: Offset,
    /// Time until which its fetches are ignored, because a proposal to add it to the ISR has failed.
    backoff_until: Millis,
    /// True if a reassignment is adding this replica, until it joins the ISR. See
    /// [`LeaderTerm::catching_up_replicas`].
    pub(crate) is_newcomer: bool,
}

/// Returns the backoff after a failed proposal: one second, or less if `replica.lag.time.max.ms` is shorter
/// than its default.
fn backoff_ms(lag_max_ms: i64) -> i64 {
    (lag_max_ms / 30).min(1000)
}

/// A time before all others.
const LONG_AGO: Millis = Millis(i64::MIN / 2);

impl RemoteReplica {
    /// Creates a replica that has not fetched yet. In-sync replicas have `replica.lag.time.max.ms` for their
    /// first fetch.
    fn new(broker: NodeId, in_sync: bool, now: Millis) -> Self {
        Self {
            broker,
            log_start: -1,
            log_end: -1,
            last_caught_up: if in_sync { now } else { LONG_AGO },
            broker_epoch: None,
            last_fetch: LONG_AGO,
            leader_end_at_last_fetch: 0,
            backoff_until: LONG_AGO,
            is_newcomer: false,
        }
    }

    /// Keeps the state of a follower when the same broker leads again in a new epoch.
    fn reelected(self, in_sync: bool, leader_end: Offset, now: Millis) -> Self {
        let since = if in_sync { now } else { LONG_AGO };
        Self { last_caught_up: since, last_fetch: since, leader_end_at_last_fetch: leader_end, ..self }
    }

    /// Records a fetch. As in Kafka, a follower that has reached the leader's log end as of its previous
    /// fetch counts as caught up at the time of that fetch.
    fn record_fetch(&mut self, now: Millis, fetch: &FollowerFetch, leader_end: Offset) {
        if fetch.offset >= leader_end {
            self.last_caught_up = self.last_caught_up.max(now);
        } else if fetch.offset >= self.leader_end_at_last_fetch {
            self.last_caught_up = self.last_caught_up.max(self.last_fetch);
        }
        self.log_start = fetch.log_start;
        self.log_end = fetch.offset;
        self.broker_epoch = Some(fetch.broker_epoch);
        self.last_fetch = now;
        self.leader_end_at_last_fetch = leader_end;
    }

    /// Stops the high watermark from waiting for this replica, which is outside the ISR, until it catches up
    /// again.
    fn stop_waiting(&mut self) {
        self.last_caught_up = LONG_AGO;
        self.last_fetch = LONG_AGO;
    }

    fn is_caught_up(&self, leader_end: Offset, now: Millis, lag_max_ms: i64) -> bool {
        self.log_end == leader_end || now.since(self.last_caught_up) <= lag_max_ms
    }
}

/// The progress of the scrub that a reassignment waits for. See [`LeaderTerm::awaits_scrub`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScrubState {
    NotNeeded,
    Awaited,
    Passed,
}

/// The state of a leader during one leader epoch, which this module calls a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: i32,
    pub(crate) isr: Vec<NodeId>,
    pub(crate) followers: Vec<RemoteReplica>,
    /// Followers that have asked the controller to keep them out of the ISR, for example during a repair.
    /// Their fetches are ignored.
    ineligible: Box<[NodeId]>,
    /// First offset of this term. A follower must reach it before it can join the ISR.
    pub(crate) term_start: Offset,
    /// True if all batches of this term come from another cluster, with the epochs of that cluster.
    pub(crate) is_mirror: bool,
    /// For each producer that has written in this term, its last batches from earlier terms.
    ///
    /// They are kept because clients limit their in-flight requests per broker. While some requests are stuck
    /// at a paused former leader, a client can send any number of later batches to this one, and may then
    /// retry batches that are older than the last five, which must still be recognized as duplicates.
    pub(crate) earlier_term_batches: OnDemand<ProducerTable>,
    /// First offset and producer of each transaction that a mirror's source had left open at this election.
    pub(crate) source_transactions: Box<[(Offset, ProducerId)]>,
    /// True until those transactions are aborted.
    pub(crate) must_abort: bool,
    /// The pending proposal. Until the controller answers, the replicas of both sets count as in sync.
    pending: Option<Box<IsrProposal>>,
    /// The offset up to which the log must be synced to disk while [`LeaderTerm::awaits_sync`] holds. Later
    /// records are synced before they are acknowledged, as if the leader were the only replica.
    pub(crate) awaited_sync: Option<Offset>,
    pub(crate) scrub: ScrubState,
    pub(crate) brokers: Brokers,
    next_check: Millis,
}

impl Leader {
    /// Creates a term that begins at `term_start`. `previous` is the previous term if this broker has led
    /// until now.
    pub(crate) fn new(
        node: NodeId,
        term: LeaderTerm,
        term_start: Offset,
        previous: Option<&Self>,
        now: Millis,
        lag_max_ms: i64,
    ) -> Self {
        let others = term.replicas.iter().copied().filter(|broker| *broker != node);
        let followers = others
            .map(|broker| {
                let in_sync = term.isr.contains(&broker);
                let follower = previous.and_then(|leader| leader.follower(broker)).map_or_else(
                    || RemoteReplica::new(broker, in_sync, now),
                    |follower| follower.reelected(in_sync, term_start, now),
                );
                RemoteReplica { is_newcomer: term.catching_up_replicas.contains(&broker), ..follower }
            })
            .collect();
        Self {
            leader_epoch: term.leader_epoch,
            partition_epoch: term.partition_epoch,
            isr: term.isr,
            followers,
            ineligible: term.ineligible.into(),
            term_start,
            is_mirror: term.settings.mirror.is_some_and(MirrorState::follows_source),
            earlier_term_batches: OnDemand::default(),
            source_transactions: Box::default(),
            must_abort: false,
            pending: None,
            awaited_sync: (term.awaits_sync && !term.awaits_scrub).then_some(term_start),
            scrub: if term.awaits_scrub { ScrubState::Awaited } else { ScrubState::NotNeeded },
            brokers: term.brokers,
            next_check: now.plus((lag_max_ms / 2).max(1)),
        }
    }

    /// Updates the term after the controller has published the partition again, with another ISR or other
    /// replicas. The replicas and the ISR of an older partition epoch are ignored.
    pub(crate) fn renew(&mut self, node: NodeId, term: LeaderTerm, log_end: Offset, now: Millis) {
        let lag_max_ms = term.settings.replica_lag_time_max_ms;
        self.brokers = term.brokers;
        self.ineligible = term.ineligible.into();
        let is_newer = term.partition_epoch > self.partition_epoch;
        // The same partition epoch can still bring new replicas, because the answer to a proposal does not
        // contain them.
        if term.partition_epoch < self.partition_epoch {
            return;
        }
        self.partition_epoch = term.partition_epoch;
        self.scrub = match self.scrub {
            _ if !term.awaits_scrub => ScrubState::NotNeeded,
            ScrubState::Passed => ScrubState::Passed,
            ScrubState::NotNeeded | ScrubState::Awaited => ScrubState::Awaited,
        };
        self.awaited_sync = (term.awaits_sync && self.scrub != ScrubState::Awaited).then_some(log_end);
        self.followers.retain(|follower| term.replicas.contains(&follower.broker));
        for broker in term.replicas {
            if broker != node && self.follower(broker).is_none() {
                self.followers.push(RemoteReplica::new(broker, term.isr.contains(&broker), now));
            }
        }
        for follower in &mut self.followers {
            follower.is_newcomer = term.catching_up_replicas.contains(&follower.broker);
            // The controller has removed this replica from the ISR, so the high watermark does not need to
            // wait for it to rejoin.
            if is_newer && self.isr.contains(&follower.broker) && !term.isr.contains(&follower.broker) {
                follower.last_caught_up = LONG_AGO;
            }
        }
        if is_newer {
            self.isr = term.isr;
            // A refusal also bumps the partition epoch, and the metadata can overtake the response.
            self.end_proposal(now, lag_max_ms);
        }
    }

    /// Drops the pending proposal. A replica that it has failed to add is not about to join the ISR, so the
    /// high watermark stops waiting for it. The replica is proposed again only after a backoff, because each
    /// refusal costs the controller a metadata record.
    fn end_proposal(&mut self, now: Millis, lag_max_ms: i64) {
        let Some(proposal) = self.pending.take() else { return };
        for follower in &mut self.followers {
            if proposal.isr.contains(&follower.broker) && !self.isr.contains(&follower.broker) {
                follower.stop_waiting();
                follower.backoff_until = now.plus(backoff_ms(lag_max_ms));
            }
        }
    }

    fn follower(&self, broker: NodeId) -> Option<&RemoteReplica> {
        self.followers.iter().find(|follower| follower.broker == broker)
    }

    /// See [`Partition::needs_local_sync`](crate::Partition::needs_local_sync).
    pub(crate) fn needs_local_sync(&self) -> bool {
        self.isr.len() <= 1
            || self.awaited_sync.is_some()
            || self.pending.as_ref().is_some_and(|proposal| proposal.isr.len() <= 1)
    }

    /// True if the broker is in the ISR, or in the ISR of the pending proposal.
    fn counts_as_in_sync(&self, broker: NodeId) -> bool {
        self.isr.contains(&broker)
            || self.pending.as_ref().is_some_and(|proposal| proposal.isr.contains(&broker))
    }

    /// Returns the offset that all in-sync replicas have reached, including those of the pending proposal.
    pub(crate) fn replicated_to(&self, leader_end: Offset, now: Millis, lag_max_ms: i64) -> Offset {
        let holds_back = |follower: &&RemoteReplica| {
            // Also wait for replicas that are about to join. Otherwise, the high watermark could always stay
            // ahead of them.
            self.counts_as_in_sync(follower.broker)
                || (follower.is_caught_up(leader_end, now, lag_max_ms)
                    && self.brokers.may_join(follower.broker, follower.broker_epoch))
        };
        self.followers
            .iter()
            .filter(holds_back)
            .map(|follower| follower.log_end.max(0))
            .fold(leader_end, Offset::min)
    }

    /// Returns the log starts of the other replicas that are on active brokers or count as in sync; -1 for
    /// unknown ones.
    pub(crate) fn log_starts(&self) -> impl Iterator<Item = Offset> {
        // The controller can still accept a proposal after this broker has seen that the proposed member is
        // fenced.
        let is_awaited = |broker| self.brokers.is_active(broker) || self.counts_as_in_sync(broker);
        self.followers
            .iter()
            .filter(move |follower| is_awaited(follower.broker))
            .map(|follower| follower.log_start)
    }

    /// See [`Partition::check_follower`](crate::Partition::check_follower).
    pub(crate) fn check(
        &self,
        broker: NodeId,
        broker_epoch: i64,
        names_epoch: bool,
    ) -> Result<(), ErrorCode> {
        match self.follower(broker) {
            Some(_) if !self.brokers.is_stale(broker, broker_epoch) => Ok(()),
            None if names_epoch => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// True if this leader has nothing new for the follower until the next append.
    pub(crate) fn is_follower_up_to_date(&self, broker: NodeId, leader_end: Offset) -> bool {
        let has_all = self.follower(broker).is_some_and(|follower| follower.log_end == leader_end);
        has_all && self.pending.is_none() && self.isr.contains(&broker)
    }

    /// Records a follower's fetch. Returns false if the fetch is ignored, because the broker has no replica,
    /// has made its replica ineligible, has restarted since the request, or has just failed to join the ISR.
    pub(crate) fn record_fetch(&mut self, now: Millis, fetch: &FollowerFetch, leader_end: Offset) -> bool {
        if self.brokers.is_stale(fetch.broker, fetch.broker_epoch) || self.ineligible.contains(&fetch.broker)
        {
            return false;
        }
        let Some(follower) = self.followers.iter_mut().find(|follower| follower.broker == fetch.broker)
        else {
            return false;
        };
        let is_in_sync = self.isr.contains(&fetch.broker);
        if !is_in_sync && now < follower.backoff_until {
            return false;
        }
        if !is_in_sync && fetch.offset < follower.log_end {
            // The follower has discarded records in order to resync, so it is not about to join the ISR.
            follower.last_caught_up = LONG_AGO;
        }
        follower.record_fetch(now, fetch, leader_end);
        true
    }

    /// Proposes to add a replica to the ISR, if its last fetch qualifies it.
    pub(crate) fn maybe_expand_isr(&mut self, broker: NodeId, high_watermark: Offset) -> Option<IsrProposal> {
        if self.pending.is_some() || self.isr.contains(&broker) {
            return None;
        }
        let follower = self.follower(broker)?;
        if follower.log_end < high_watermark
            || follower.log_end < self.term_start
            || !self.brokers.may_join(broker, follower.broker_epoch)
        {
            return None;
        }
        let mut isr = self.isr.clone();
        isr.push(broker);
        Some(self.propose(isr))
    }

    /// If a reassignment waits for this leader's sync, proposes the unchanged ISR. The driver syncs the log
    /// before it sends the proposal, so the controller takes it as the confirmation.
    pub(crate) fn report_sync(&mut self) -> Option<IsrProposal> {
        (self.awaited_sync.is_some() && self.pending.is_none()).then(|| self.propose(self.isr.clone()))
    }

    /// Continues a reassignment that has waited in `epoch` for a scrub, which verifies the checksums of the
    /// whole log.
    pub(crate) fn on_scrub_finished(&mut self, epoch: LeaderEpoch, log_end: Offset) -> Option<IsrProposal> {
        if self.scrub == ScrubState::Awaited && self.leader_epoch == epoch {
            self.scrub = ScrubState::Passed;
            self.awaited_sync = Some(log_end);
        }
        self.report_sync()
    }

    /// Reports that this leader has recovered from an unclean election (KIP-704).
    pub(crate) fn report_recovery(&mut self) -> Option<IsrProposal> {
        self.pending.is_none().then(|| self.propose(self.isr.clone()))
    }

    /// Returns the time until which the high watermark waits for the next fetch of a replica that is about to
    /// join the ISR. This needs a timeout, because the controller cannot end the wait after a network
    /// partition: the replica is not in an ISR from which it could be removed.
    ///
    /// A replica whose fetches are far apart gets up to half of `lag_max_ms`. That is the longest interval
    /// with which it still [counts as caught up](RemoteReplica::is_caught_up) at its next fetch, as in Kafka.
    fn awaited_until(&self, follower: &RemoteReplica, lag_max_ms: i64) -> Option<Millis> {
        let may_be_awaited = follower.last_caught_up != LONG_AGO && !self.counts_as_in_sync(follower.broker);
        may_be_awaited.then(|| {
            let last_seen = follower.last_fetch.max(follower.last_caught_up);
            let behind_ms = last_seen.since(follower.last_caught_up);
            last_seen.plus((lag_max_ms / 3).saturating_add(behind_ms).min(lag_max_ms / 2))
        })
    }

    /// Returns the time at which [`on_deadline`](Self::on_deadline) must be called. Returns `None` if there
    /// is no other replica.
    pub(crate) fn deadline(&self, lag_max_ms: i64) -> Option<Millis> {
        let awaited = self.followers.iter().filter_map(|follower| self.awaited_until(follower, lag_max_ms));
        (!self.followers.is_empty()).then(|| awaited.fold(self.next_check, Millis::min))
    }

    /// Stops waiting for replicas that were about to join the ISR but no longer fetch. Proposes a smaller ISR
    /// if that check is due.
    pub(crate) fn on_deadline(
        &mut self,
        leader_end: Offset,
        now: Millis,
        lag_max_ms: i64,
    ) -> Option<IsrProposal> {
        for index in 0..self.followers.len() {
            if self.awaited_until(&self.followers[index], lag_max_ms).is_some_and(|until| until <= now) {
                self.followers[index].stop_waiting();
            }
        }
        if now < self.next_check { None } else { self.maybe_shrink_isr(leader_end, now, lag_max_ms) }
    }

    /// Proposes to remove in-sync replicas that lag behind.
    fn maybe_shrink_isr(&mut self, leader_end: Offset, now: Millis, lag_max_ms: i64) -> Option<IsrProposal> {
        self.next_check = now.plus((lag_max_ms / 2).max(1));
        if self.pending.is_some() {
            return None;
        }
        let is_lagging = |follower: &RemoteReplica| !follower.is_caught_up(leader_end, now, lag_max_ms);
        let mut isr = self.isr.clone();
        isr.retain(|broker| !self.follower(*broker).is_some_and(is_lagging));
        (isr.len() < self.isr.len()).then(|| self.propose(isr))
    }

    /// Creates the proposal for `isr`, and records it as pending.
    fn propose(&mut self, isr: Vec<NodeId>) -> IsrProposal {
        let epoch_of = |broker: &NodeId| self.follower(*broker)?.broker_epoch;
        let proposal = IsrProposal {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            members_before: self.isr.len(),
            broker_epochs: isr.iter().map(|broker| epoch_of(broker).unwrap_or(NO_BROKER_EPOCH)).collect(),
            isr,
        };
        self.pending = Some(Box::new(proposal.clone()));
        proposal
    }

    pub(crate) fn pending(&self) -> Option<&IsrProposal> {
        self.pending.as_deref()
    }

    /// Handles the controller's response to the proposal `proposal`. Ignores it if another proposal is
    /// pending now.
    pub(crate) fn on_isr_response(
        &mut self,
        proposal: &IsrProposal,
        response: IsrResponse,
        now: Millis,
        lag_max_ms: i64,
    ) {
        if self.pending.as_deref() != Some(proposal) {
            return;
        }
        match response {
            IsrResponse::Decided { leader_epoch, partition_epoch, isr } => {
                let keeps_all = self.isr.iter().all(|member| isr.contains(member));
                let is_current = leader_epoch == self.leader_epoch && partition_epoch >= self.partition_epoch;
                // A smaller ISR takes effect only through the metadata, so its proposal stays pending. See
                // `IsrResponse::Decided`.
                if keeps_all && is_current {
                    if proposal.isr == self.isr {
                        // The proposal only confirmed the sync, and the controller has answered it without
                        // removing a replica, so repeating it would change nothing.
                        self.awaited_sync = None;
                    }
                    self.partition_epoch = partition_epoch;
                    self.followers
                        .iter_mut()
                        .for_each(|follower| follower.is_newcomer &= !isr.contains(&follower.broker));
                    self.isr = isr;
                    self.pending = None;
                }
            }
            IsrResponse::Refused => self.end_proposal(now, lag_max_ms),
        }
    }
}
