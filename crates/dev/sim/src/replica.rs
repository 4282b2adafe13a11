//! One replica on one broker: the real partition core, which has the rules for appends, fetches and
//! acknowledgements, on top of a simulated log.
//!
//! This file takes the place of `ottla-replica-manager`, which drives the same core with locks, files and
//! threads.

mod mirrored;

use std::collections::VecDeque;

use ottla_replica_core::{
    Admitted, Effects, Event, FetchPosition, FollowerFetch, Partition, PartitionSettings, PartitionView,
    ReplicaLog, WaitingAcks,
};
use ottla_storage_core::{EpochEnd, Origin, ProducerTable, RemotePrefix};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NO_LEADER, NodeId, Offset, TopicPartitionId};

use crate::{
    InjectedBug,
    broker::{ReplyTo, ShardId, no_records},
    env::{Env, Observation},
    log::{Batch, Log, Payload, new_batch_info},
    message::{FetchPartition, FetchedPartition, Reader},
    mirroring::MirrorEvent,
};

/// A pending acknowledgement, identified by who is waiting for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingAck {
    /// A client's batch, with its base offset.
    Produce(ReplyTo, Offset),
    /// Records of a coordinator's shard, up to this position of the shard.
    Records(ShardId, u64),
}

/// A completed acknowledgement with its result.
pub(crate) type CompletedAck = (TopicPartitionId, PendingAck, ErrorCode);

/// Longest time that a sync takes, in milliseconds.
pub(crate) const SYNC_MS: i64 = 20;

/// An fsync in progress.
#[derive(Debug)]
struct PendingSync {
    due: Millis,
    /// The epoch of the leader that began the sync.
    epoch: LeaderEpoch,
    end: Offset,
    pending_ack: PendingAck,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) tp: TopicPartitionId,
    pub(crate) partition: Partition,
    waiting: WaitingAcks<PendingAck>,
    syncs: Vec<PendingSync>,
    /// Completed acknowledgements that the broker has not responded to yet.
    pub(crate) done: VecDeque<CompletedAck>,
    /// True if the core has proposed an ISR change that has not been sent yet.
    pub(crate) proposes: bool,
    pub(crate) seen_high_watermark: Offset,
}

impl Replica {
    pub(crate) fn open(
        node: NodeId,
        tp: TopicPartitionId,
        log: &Log,
        rules: PartitionSettings,
        unclean: bool,
    ) -> Self {
        let partition = Partition::new(
            node,
            rules,
            (log.local_start(), log.end()),
            log.high_watermark(),
            log.epochs().clone(),
            log.producers(),
        )
        .with_remote_start(log.remote_start())
        .after_restart(unclean, log.loss);
        let seen_high_watermark = partition.high_watermark();
        let waiting = WaitingAcks::default();
        let done = VecDeque::new();
        Self { tp, partition, waiting, syncs: Vec::new(), done, proposes: false, seen_high_watermark }
    }

    /// Passes an event to the core and carries out the effects, like `Replica::on` of
    /// `ottla-replica-manager`.
    pub(crate) fn on(&mut self, env: &mut Env<'_>, log: &mut Log, event: Event) {
        let before = self.partition.leads();
        let has_lost_start = self.partition.loss().is_some_and(|loss| loss.former_start().is_some());
        let mut effects = Effects::default();
        if matches!(event, Event::Resync) {
            // A later sync may already have covered these. The real driver completes all pending
            // acknowledgements with one sync, so none of them would still be waiting when the log is cleared.
            self.end_syncs(env, log, |sync, log| sync.end <= log.believed_durable_end());
        }
        self.partition.on(env.now, event, &mut effects);
        self.perform(env, log, &mut effects);
        if let Some(epoch) = self.partition.leads()
            && before != Some(epoch)
        {
            if env.has_bug(InjectedBug::ForgetProducers) {
                let event = Event::Truncated { end: log.end(), producers: Box::default() };
                self.partition.on(env.now, event, &mut effects);
            }
            if env.has_bug(InjectedBug::RememberLostBatches)
                && let Some(producers) = log.producers_before_loss.take()
            {
                self.partition.on(env.now, Event::Truncated { end: log.end(), producers }, &mut effects);
            }
            env.note(Observation::BecameLeader {
                tp: self.tp,
                epoch,
                high_watermark: self.seen_high_watermark,
                incomplete_log: has_lost_start.then(|| Box::new(log.clone())),
            });
        }
        self.publish(env, log, &effects);
        self.end_copy(env, log);
    }

    /// Tells the oracle which records are about to be removed, and then lets the core change the log.
    fn perform(&mut self, env: &mut Env<'_>, log: &mut Log, effects: &mut Effects) {
        let truncates = effects.truncate_to.is_some() || effects.truncate_fully_at.is_some();
        let is_replaced = effects.truncate_fully_at.is_some() || effects.start_from.is_some();
        if is_replaced && (effects.keeps_files || self.partition.must_resync()) {
            env.note(Observation::ResyncStarted { tp: self.tp });
        } else if truncates {
            let removed = log.entries_from(effects.truncate_to.unwrap_or(0));
            env.note(Observation::Truncated { tp: self.tp, epoch: self.partition.leader_epoch(), removed });
        }
        self.partition.perform(log, effects);
        if truncates || is_replaced {
            self.seen_high_watermark = self.seen_high_watermark.min(self.partition.high_watermark());
        }
    }

    /// Replaces the log of a pending leader that is behind remote storage, like
    /// `PendingLeader::continue_after` of `ottla-replica-manager`.
    pub(crate) fn continue_after(&mut self, env: &mut Env<'_>, log: &mut Log, head: RemotePrefix) {
        let mut effects = Effects::default();
        self.partition.on(env.now, Event::BehindRemote(Box::new(head)), &mut effects);
        self.perform(env, log, &mut effects);
        self.seen_high_watermark = self.seen_high_watermark.min(self.partition.high_watermark());
    }

    /// Deletes the records before `to`, like `Replica::advance_log_start` of `ottla-replica-manager`.
    pub(crate) fn delete_before(&mut self, env: &mut Env<'_>, log: &mut Log, to: Offset) {
        env.note(Observation::Deletes { tp: self.tp, epoch: self.partition.leader_epoch(), to });
        self.advance_start(env, log, to);
    }

    /// Advances the log start offset, like `PendingLeader::advance_start` of `ottla-replica-manager`. This is
    /// not reported to the oracle as a deletion, so the election must excuse the missing records.
    pub(crate) fn advance_start(&mut self, env: &mut Env<'_>, log: &mut Log, to: Offset) {
        let mut effects = Effects { advance_log_start: Some(to), ..Effects::default() };
        self.perform(env, log, &mut effects);
        self.publish(env, log, &effects);
    }

    fn publish(&mut self, env: &mut Env<'_>, log: &Log, effects: &Effects) {
        self.proposes |= effects.propose_isr.is_some();
        if !effects.view_changed {
            return;
        }
        let to = self.partition.high_watermark();
        let from = std::mem::replace(&mut self.seen_high_watermark, to);
        if to > from {
            let epoch = self.partition.leader_epoch();
            let leads = self.partition.leads().is_some();
            env.note(Observation::HighWatermark { tp: self.tp, epoch, leads, from, to });
        }
        if effects.resigned {
            let tp = self.tp;
            self.done.extend(self.waiting.take_all().map(|it| (tp, it, ErrorCode::NOT_LEADER_OR_FOLLOWER)));
        }
        while let Some((end, pending_ack)) = self.waiting.take_replicated(&self.partition) {
            self.sync_or_acknowledge(env, log, end, pending_ack);
        }
    }

    /// Stops the replica and fails all requests that wait for it, like `Replica::retire` of
    /// `ottla-replica-manager`.
    pub(crate) fn retire(&mut self, env: &mut Env<'_>, log: &mut Log) {
        let leader_epoch = self.partition.leader_epoch();
        self.on(env, log, Event::Follow { leader: NO_LEADER, leader_epoch });
        let syncs = std::mem::take(&mut self.syncs).into_iter().map(|sync| sync.pending_ack);
        self.done.extend(syncs.map(|pending_ack| (self.tp, pending_ack, ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    }

    /// Acknowledges the replicated records before `end`, after a sync if they need one.
    fn sync_or_acknowledge(&mut self, env: &mut Env<'_>, log: &Log, end: Offset, pending_ack: PendingAck) {
        let skips = env.has_bug(InjectedBug::NoSyncWhenAlone)
            || (env.has_bug(InjectedBug::NoSyncWhileProposing) && self.partition.pending_isr().is_some());
        let needs_sync = env.variant.always_syncs || (self.partition.needs_local_sync() && !skips);
        if needs_sync && log.believed_durable_end() < end {
            let due = env.now.plus(env.rng.between(1, SYNC_MS));
            self.syncs.push(PendingSync { due, epoch: self.partition.leader_epoch(), end, pending_ack });
        } else {
            self.acknowledged(env, (self.partition.leader_epoch(), end), pending_ack);
        }
    }

    fn acknowledged(
        &mut self,
        env: &mut Env<'_>,
        (epoch, end): (LeaderEpoch, Offset),
        pending_ack: PendingAck,
    ) {
        env.note(Observation::Acknowledges { tp: self.tp, epoch, end });
        self.done.push_back((self.tp, pending_ack, ErrorCode::NONE));
    }

    fn end_syncs(&mut self, env: &mut Env<'_>, log: &mut Log, is_done: impl Fn(&PendingSync, &Log) -> bool) {
        for sync in self.syncs.extract_if(.., |sync| is_done(sync, log)).collect::<Vec<_>>() {
            log.make_durable(sync.end);
            self.acknowledged(env, (sync.epoch, sync.end), sync.pending_ack);
        }
    }

    /// Appends as leader, like `Replica::append` of `ottla-replica-manager`. The acknowledgement completes
    /// when the batch is durable.
    pub(crate) fn append(
        &mut self,
        env: &mut Env<'_>,
        log: &mut Log,
        mut batch: Batch,
        (origin, pending_ack): (Origin, impl FnOnce(Offset) -> PendingAck),
    ) -> Result<(), ErrorCode> {
        if env.hangs || env.is_full {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let skips = env.has_bug(InjectedBug::SkipSequenceCheck) && origin.is_client();
        let origin = if skips { Origin::Coordinator } else { origin };
        let admitted = self.partition.admit(&batch.info, origin, true).map_err(|refusal| refusal.code())?;
        let (pending_ack, end) = match admitted {
            Admitted::Append { base_offset, leader_epoch } => {
                assign_offsets(&mut batch, base_offset, leader_epoch);
                self.write(env, log, batch, origin);
                (pending_ack(base_offset), log.end())
            }
            Admitted::Duplicate { last_offset, .. }
                if env.variant.always_syncs && self.partition.is_unconfirmed(last_offset + 1) =>
            {
                return Err(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
            }
            Admitted::Duplicate { base_offset: offset, last_offset, .. } => {
                if offset >= log.local_start() {
                    let stored = log.batch_at(offset).map(|it| it.info);
                    env.note(Observation::Duplicate { tp: self.tp, offset, sent: batch.info, stored });
                }
                (pending_ack(offset), last_offset + 1)
            }
        };
        if env.has_bug(InjectedBug::AckBeforeReplication) {
            self.done.push_back((self.tp, pending_ack, ErrorCode::NONE));
        } else if self.partition.high_watermark() < end {
            self.waiting.add(end, pending_ack);
        } else {
            self.sync_or_acknowledge(env, log, end, pending_ack);
        }
        Ok(())
    }

    fn write(&mut self, env: &mut Env<'_>, log: &mut Log, batch: Batch, origin: Origin) {
        self.note_change(env, MirrorEvent::Written { is_marker: batch.info.control });
        let mut effects = Effects::default();
        self.partition.on_appended((env.now, env.wall), &batch.info, origin, batch.end(), &mut effects);
        log.append(batch);
        self.publish(env, log, &effects);
    }

    /// Returns when [`on_time`](Self::on_time) must be called next.
    pub(crate) fn deadline(&self) -> Option<Millis> {
        self.syncs.iter().map(|sync| sync.due).chain(self.partition.deadline()).min()
    }

    /// Finishes syncs, and looks for lagging followers.
    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, log: &mut Log) {
        let now = env.now;
        self.end_syncs(env, log, |sync, _| sync.due <= now);
        if self.partition.deadline().is_some_and(|at| at <= now) {
            let mut effects = Effects::default();
            self.partition.on_deadline(now, &mut effects);
            self.publish(env, log, &effects);
        }
    }

    /// Serves one partition of a Fetch, like the Fetch handler and `Replica::read` of
    /// `ottla-replica-manager`.
    pub(crate) fn read(
        &mut self,
        env: &mut Env<'_>,
        log: &mut Log,
        reader: Reader,
        asked: &FetchPartition,
    ) -> FetchedPartition {
        let mut found = no_records(self.tp, ErrorCode::NONE);
        found.high_watermark = self.partition.high_watermark();
        found.log_start = self.partition.log_start();
        found.local_start = Some(self.partition.local_start());
        found.is_stale = self.partition.has_stale_high_watermark();
        match self.check(env, asked.position) {
            Ok(None) => {}
            Ok(diverging) => return FetchedPartition { diverging, ..found },
            Err(error) => return FetchedPartition { error, ..found },
        }
        if asked.position.from < self.partition.local_start() {
            // The broker reads remote records for consumers.
            if matches!(reader, Reader::Follower { .. }) {
                found.error = ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE;
            }
            return found;
        }
        if let Reader::Follower { broker, broker_epoch } = reader {
            let broker_epoch = if env.has_bug(InjectedBug::IgnoreBrokerEpochs) { -1 } else { broker_epoch };
            let names_epoch = asked.position.current_leader_epoch >= 0;
            if let Err(error) = self.partition.check_follower(broker, broker_epoch, names_epoch) {
                return FetchedPartition { error, ..found };
            }
            let early = env.has_bug(InjectedBug::HighWatermarkEarly);
            let offset = if early { self.partition.log_end() } else { asked.position.from };
            let fetch = FollowerFetch { broker, broker_epoch, offset, log_start: asked.log_start };
            self.on(env, log, Event::FollowerFetched(fetch));
            if PartitionView::of(&self.partition).needs_empty_batch(offset)
                && log.read_stored(offset, log.end(), 1).is_empty()
            {
                let mut batch = own_batch(env, self.tp, 1, Payload::Values(Vec::new()));
                assign_offsets(&mut batch, log.end(), self.partition.leader_epoch());
                self.write(env, log, batch, Origin::Coordinator);
            }
        }
        let bound = self.bound(env, reader);
        found.high_watermark = self.partition.high_watermark();
        match log.read_verified(env, asked.position.from, bound) {
            Ok(batches) => found.batches = batches,
            Err(error) => found.error = error,
        }
        if reader == Reader::Committed && !env.has_bug(InjectedBug::HideAborted) {
            found.aborted = self.partition.producers().aborted(asked.position.from, bound).collect();
        }
        found
    }

    /// Returns the first offset that a reader may not see.
    pub(crate) fn bound(&self, env: &Env<'_>, reader: Reader) -> Offset {
        match reader {
            Reader::Committed if !env.has_bug(InjectedBug::ReadUnstable) => {
                self.partition.last_stable_offset()
            }
            Reader::Committed | Reader::Consumer => self.partition.high_watermark(),
            Reader::Follower { .. } => self.partition.log_end(),
        }
    }

    fn check(&self, env: &Env<'_>, mut position: FetchPosition) -> Result<Option<EpochEnd>, ErrorCode> {
        if env.hangs {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        if env.has_bug(InjectedBug::IgnoreLeaderEpochs) {
            position.current_leader_epoch = -1;
            position.last_fetched_epoch = -1;
        }
        PartitionView::of(&self.partition).check_fetch(&position, || self.partition.divergence(&position))
    }

    /// Appends batches from the leader, like `Replica::append_as_follower` of `ottla-replica-manager`.
    pub(crate) fn append_as_follower(
        &mut self,
        env: &mut Env<'_>,
        log: &mut Log,
        (batches, leader_start): (Vec<Batch>, Offset),
    ) {
        for batch in batches {
            let metadata = batch.info;
            let leader_epoch = batch.leader_epoch;
            let mut effects = Effects::default();
            if metadata.base_offset < self.partition.log_end() {
                let is_taken = self.partition.may_reset_log(metadata.last_offset, leader_start);
                assert!(is_taken, "node {} refuses the batch {metadata:?} of {:?}", env.node, self.tp);
                effects.truncate_fully_at = Some(metadata.base_offset);
                self.perform(env, log, &mut effects);
            }
            let transaction_end = batch.stored_end();
            let is_removed = batch.is_removed();
            log.append(batch);
            env.note(Observation::Copied { tp: self.tp, base_offset: metadata.base_offset, leader_epoch });
            if !is_removed {
                self.partition.on_replicated(
                    env.wall,
                    &metadata,
                    leader_epoch,
                    transaction_end,
                    &mut effects,
                );
            }
            self.publish(env, log, &effects);
        }
    }
}

/// Returns a batch of `count` records that the broker itself writes, without a producer id.
pub(crate) fn own_batch(env: &mut Env<'_>, tp: TopicPartitionId, count: usize, payload: Payload) -> Batch {
    let metadata = new_batch_info((-1, -1, -1), i32::try_from(count).expect("few"), env.wall);
    Batch::new(metadata, tp, env.id(), payload.into())
}

/// Gives a batch its offsets and its leader epoch.
pub(crate) fn assign_offsets(batch: &mut Batch, base_offset: Offset, leader_epoch: LeaderEpoch) {
    batch.info.last_offset += base_offset - batch.info.base_offset;
    batch.info.base_offset = base_offset;
    batch.leader_epoch = leader_epoch;
}

impl ReplicaLog for Log {
    fn truncate_to(&mut self, _: &Partition, end: Offset) -> Option<ProducerTable> {
        self.truncate_to(end);
        Some(self.producers())
    }

    fn reset_to(&mut self, partition: &Partition, at: Offset) -> Option<()> {
        self.loss = self.loss.or(partition.loss());
        self.reset_to(at);
        Some(())
    }

    fn start_from(&mut self, _: &Partition, head: &RemotePrefix) -> Option<()> {
        self.start_from(head);
        Some(())
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.assign_epoch(epoch, start);
    }

    fn advance_start(&mut self, _: &Partition, to: Offset) -> Option<()> {
        self.advance_start(to);
        Some(())
    }

    fn move_to_stray(&mut self, _: &Partition) -> Option<()> {
        self.quarantine();
        Some(())
    }

    fn restamp(&mut self, from: Offset, epoch: LeaderEpoch) -> Option<()> {
        self.restamp(from, epoch);
        Some(())
    }

    fn store_loss(&mut self, partition: &Partition) {
        self.loss = partition.loss();
    }
}
