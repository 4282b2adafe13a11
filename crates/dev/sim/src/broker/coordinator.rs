//! The broker's coordinators: the shards of `ottla-state-machine`, running on simulated replicas.
//!
//! Simulates `ottla-coordinator-manager` without threads: it loads shards, appends their records and sends
//! their responses.

use std::collections::BTreeMap;

use ottla_metadata::Image;
use ottla_state_machine::{
    AppendFailure, Coordinator, Decision, DecisionOf, Marker, RequestToken, Shard, Transactional,
};
use ottla_storage_core::{BatchInfo, Origin, TransactionEnd};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{Broker, ReplyTo};
use crate::{
    InjectedBug,
    env::{Addr, Env},
    log::{Batch, Log, Payload},
    message::Message,
    replica::{PendingAck, own_batch},
};

/// `offsets.commit.timeout.ms`.
const COMMIT_TIMEOUT_MS: i64 = 1_000;
/// Pause before the next attempt to load a partition.
const LOAD_RETRY_MS: i64 = 10;

/// A coordinator that a simulated broker can run. Corresponds to `HostedCoordinator` of
/// `ottla-coordinator-manager`.
pub(super) trait SimulatedCoordinator: Coordinator<Command: Clone> + Sized {
    /// The name of the topic.
    const TOPIC: &'static str;

    /// Returns the coordinator of an empty partition.
    fn new(broker: &Broker) -> Self;

    /// Returns the shards of this kind, by partition.
    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, LeaderShard<Self>>;

    /// Wraps a response in a message.
    fn answer(id: u64, answer: Result<Box<Self::Response>, ErrorCode>) -> Message;

    /// Starts work that had to wait until its records were durable, such as writing transaction markers.
    fn start_work(broker: &mut Broker, env: &mut Env<'_>, shard: ShardId, work: Self::Work);

    /// Alters a request if the run has injected an [`InjectedBug`] that does so.
    fn falsify_command(_: &Env<'_>, _: &mut Self::Command) {}

    /// Alters a decision if the run has injected an [`InjectedBug`] that does so.
    fn falsify(_: &Env<'_>, _: &mut DecisionOf<Self>) {}
}

/// A partition index and a number that is unique among all shards. The number reveals when a late response
/// belongs to an earlier shard of the same partition.
pub(crate) type ShardId = (i32, u64);

/// A partition of a coordinator's topic that this broker leads.
pub(super) struct LeaderShard<C: Coordinator> {
    tp: TopicPartitionId,
    id: ShardId,
    pub(super) shard: Shard<C>,
    /// Time of the next attempt to load the partition. `None` once it is loaded.
    load_at: Option<Millis>,
    /// The log end at the first attempt to load. All records before this offset must be replicated first.
    load_up_to: Option<Offset>,
    /// Clients that are waiting for a response.
    waiting: BTreeMap<RequestToken, Addr>,
}

impl<C: SimulatedCoordinator> LeaderShard<C> {
    fn new(env: &mut Env<'_>, tp: TopicPartitionId, epoch: LeaderEpoch) -> Self {
        let takes = env.rng.between(0, 20);
        Self {
            tp,
            id: (tp.partition, env.id()),
            shard: Shard::new(epoch, COMMIT_TIMEOUT_MS),
            load_at: Some(env.now.plus(takes)),
            load_up_to: None,
            waiting: BTreeMap::new(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        self.load_at.or_else(|| self.shard.deadline())
    }

    /// Returns the offset up to which to load, or `None` if the log cannot be loaded yet or is already
    /// loaded.
    fn due_load(&mut self, env: &Env<'_>, high_watermark: Offset, log_end: Offset) -> Option<Offset> {
        if self.load_at.is_none_or(|at| at > env.now) {
            return None;
        }
        let end = *self.load_up_to.get_or_insert(log_end);
        let unsettled = env.has_bug(InjectedBug::LoadUnsettled);
        if high_watermark < end && !unsettled && !env.has_bug(InjectedBug::LoadToHighWatermark) {
            self.load_at = Some(env.now.plus(LOAD_RETRY_MS));
            return None;
        }
        self.load_at = None;
        Some(if unsettled { log_end } else { high_watermark })
    }

    fn send_answers(&mut self, env: &mut Env<'_>) {
        while let Some((token, answer)) = self.shard.poll_response(env.now) {
            if let Some(to) = self.waiting.remove(&token) {
                env.send(to, C::answer(token.0, Ok(Box::new(answer))));
            }
            if self.shard.is_stalled() && env.has_bug(InjectedBug::CommitAfterTimeout) {
                self.shard.commit(self.shard.accepted());
            }
        }
    }
}

impl Broker {
    /// Loads and drops shards as leadership moves, like `Coordinators::follow_leadership`.
    pub(super) fn follow_leadership<C: SimulatedCoordinator>(&mut self, env: &mut Env<'_>, image: &Image) {
        let mine = image.led_by(C::TOPIC, self.id);
        let shards = C::shards(self);
        let stays =
            |led: &mut LeaderShard<C>| mine.get(&led.tp).is_some_and(|epoch| led.shard.continue_in(*epoch));
        for (token, to) in shards.extract_if(.., |_, led| !stays(led)).flat_map(|(_, led)| led.waiting) {
            env.send(to, C::answer(token.0, Err(ErrorCode::NOT_COORDINATOR)));
        }
        for (tp, epoch) in mine {
            shards.entry(tp.partition).or_insert_with(|| LeaderShard::new(env, tp, epoch));
        }
        self.shards_on_time::<C>(env);
    }

    /// Returns a shard, unless this broker has dropped it.
    pub(super) fn led<C: SimulatedCoordinator>(&mut self, shard: ShardId) -> Option<&mut LeaderShard<C>> {
        C::shards(self).get_mut(&shard.0).filter(|led| led.id == shard)
    }

    /// Notifies all shards of an event.
    pub(super) fn notify_all<C: SimulatedCoordinator>(&mut self, env: &mut Env<'_>, command: &C::Command) {
        for shard in C::shards(self).values().map(|led| led.id).collect::<Vec<_>>() {
            self.notify::<C>(env, shard, command.clone());
        }
    }

    /// Serves a request to a coordinator.
    pub(super) fn submit<C: SimulatedCoordinator>(
        &mut self,
        env: &mut Env<'_>,
        (to, id): ReplyTo,
        partition: i32,
        mut command: C::Command,
    ) {
        C::falsify_command(env, &mut command);
        let decision = match C::shards(self).get_mut(&partition) {
            Some(led) => env.with_ctx(|ctx| led.shard.decide(ctx, RequestToken(id), command)).inspect(|_| {
                led.waiting.insert(RequestToken(id), to);
            }),
            None => Err(ErrorCode::NOT_COORDINATOR),
        };
        match decision {
            Ok(decision) => self.apply_decision::<C>(env, partition, decision),
            Err(error) => env.send(to, C::answer(id, Err(error))),
        }
        self.confirm_leadership::<C>(env, partition);
    }

    /// Appends a barrier, whose commit proves that this broker still leads, if reads are waiting for one.
    fn confirm_leadership<C: SimulatedCoordinator>(
        &mut self,
        env: &mut Env<'_>,
        partition: i32,
    ) -> Option<()> {
        let (tp, epoch) = C::shards(self).get(&partition).map(|led| (led.tp, led.shard.epoch()))?;
        let alone = self.replicas.get(&tp).is_some_and(|replica| replica.partition.commits_alone(epoch));
        let alone = alone || env.has_bug(InjectedBug::SkipBarrier);
        let decision = C::shards(self).get_mut(&partition)?.shard.poll_barrier(|_| alone)?;
        self.apply_decision::<C>(env, partition, decision);
        Some(())
    }

    /// Tells a shard that its records up to `position` are durable.
    pub(super) fn records_durable<C: SimulatedCoordinator>(
        &mut self,
        env: &mut Env<'_>,
        shard: ShardId,
        position: u64,
    ) {
        if let Some(led) = self.led::<C>(shard) {
            led.shard.commit(position);
            self.drain_shard::<C>(env, shard.0);
            self.confirm_leadership::<C>(env, shard.0);
        }
    }

    /// Sends the responses that are due, and starts the work whose records are durable.
    fn drain_shard<C: SimulatedCoordinator>(&mut self, env: &mut Env<'_>, partition: i32) {
        while let Some(led) = C::shards(self).get_mut(&partition) {
            led.send_answers(env);
            let (shard, Some(work)) = (led.id, led.shard.poll_work()) else { return };
            C::start_work(self, env, shard, work);
        }
    }

    /// Loads shards and runs their timers.
    pub(super) fn shards_on_time<C: SimulatedCoordinator>(&mut self, env: &mut Env<'_>) {
        for shard in C::shards(self).values().map(|led| led.id).collect::<Vec<_>>() {
            let Some(led) = self.led::<C>(shard) else { continue };
            led.send_answers(env);
            let due = led.shard.due(env.now);
            for command in self.load::<C>(env, shard.0).unwrap_or(due) {
                self.notify::<C>(env, shard, command);
            }
        }
    }

    /// Loads and activates a shard once its partition can be loaded. Returns the events that were queued
    /// during the load.
    fn load<C: SimulatedCoordinator>(&mut self, env: &mut Env<'_>, index: i32) -> Option<Vec<C::Command>> {
        let (tp, epoch) = C::shards(self).get(&index).map(|led| (led.tp, led.shard.epoch()))?;
        let log = self.disk.logs.get(&tp)?;
        // If the log cannot be read, the load is retried later.
        let is_readable = !env.hangs && log.corruption.is_empty();
        let replica = self.replicas.get(&tp).filter(|it| is_readable && it.partition.leads() == Some(epoch));
        let readable = replica.map_or(-1, |it| it.partition.high_watermark());
        let log_end = log.end();
        let end = C::shards(self).get_mut(&index)?.due_load(env, readable, log_end)?;
        let mut core = C::new(self);
        load(&mut core, &self.disk.logs[&tp], end);
        let led = C::shards(self).get_mut(&index)?;
        let (decision, kept) = env.with_ctx(|ctx| led.shard.lead(ctx, core))?;
        if env.has_bug(InjectedBug::ForgetPrepared) {
            env.with_ctx(|ctx| led.shard.on_appended(ctx, Decision::nothing(), Ok(())));
            while led.shard.poll_work().is_some() {}
        }
        self.apply_decision::<C>(env, index, decision);
        Some(kept)
    }

    /// Lets a shard decide on an event that no client waits for.
    pub(super) fn notify<C: SimulatedCoordinator>(
        &mut self,
        env: &mut Env<'_>,
        shard: ShardId,
        command: C::Command,
    ) {
        let Some(led) = self.led::<C>(shard) else { return };
        let token = RequestToken(env.id());
        if let Some(decision) = env.with_ctx(|ctx| led.shard.notify(ctx, token, command)) {
            self.apply_decision::<C>(env, shard.0, decision);
        }
    }

    /// Appends a decision's records and sends the responses that are due.
    fn apply_decision<C: SimulatedCoordinator>(
        &mut self,
        env: &mut Env<'_>,
        partition: i32,
        mut decision: DecisionOf<C>,
    ) {
        C::falsify(env, &mut decision);
        let Some(led) = C::shards(self).get(&partition) else { return };
        let LeaderShard { tp, id: shard, .. } = *led;
        let epoch = led.shard.epoch();
        let before = led.shard.accepted();
        let mut accepted = 0;
        let mut result = Ok(());
        for records in split::<C>(env, &decision.records) {
            let (origin, batch) = batch::<C>(env, tp, records);
            let position = before + (accepted + records.len()) as u64;
            let pending_ack = |_| PendingAck::Records(shard, position);
            let appended = match self.replica(tp).filter(|(it, _)| it.partition.leads() == Some(epoch)) {
                Some((replica, log)) => replica.append(env, log, batch, (origin, pending_ack)),
                None => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            };
            if let Err(error) = appended {
                result = Err(AppendFailure { accepted, error });
                break;
            }
            accepted += records.len();
        }
        let Some(led) = C::shards(self).get_mut(&partition) else { return };
        env.with_ctx(|ctx| led.shard.on_appended(ctx, decision, result));
        led.shard.take_log_lines();
        if env.has_bug(InjectedBug::AnswerBeforeDurable) || env.has_bug(InjectedBug::AssignBeforeDurable) {
            led.shard.commit(led.shard.accepted());
        }
        self.drain_shard::<C>(env, partition);
    }
}

/// Groups `records` into batches, one for each run of records from the same transaction. Simulations with
/// modern groups also split at random wherever the core allows it, as a real broker does with large
/// decisions.
fn split<'a, C: SimulatedCoordinator>(env: &mut Env<'_>, records: &'a [C::Record]) -> Vec<&'a [C::Record]> {
    let stay_together = |a: &C::Record, b: &C::Record| {
        let may_split = env.variant.modern_groups && !C::is_inseparable(a, b);
        C::transaction(a) == C::transaction(b) && !(may_split && env.rng.permille(500))
    };
    records.chunk_by(stay_together).collect()
}

/// Returns one batch with `records`, which belong to the same transaction or to none.
fn batch<C: SimulatedCoordinator>(
    env: &mut Env<'_>,
    tp: TopicPartitionId,
    records: &[C::Record],
) -> (Origin, Batch) {
    if let Some(Transactional { producer_id, producer_epoch, marker: Some(marker) }) =
        C::transaction(&records[0])
    {
        return marker_batch(env, tp, (producer_id, producer_epoch), marker);
    }
    let encoded = records.iter().map(|record| C::encode(record).expect("names are short"));
    let mut batch = own_batch(env, tp, records.len(), Payload::Records(encoded.collect()));
    if let Some(Transactional { producer_id, producer_epoch, .. }) = C::transaction(&records[0]) {
        batch.info = BatchInfo { producer_id, epoch: producer_epoch, transactional: true, ..batch.info };
    }
    (Origin::Coordinator, batch)
}

/// Returns the control batch that ends a transaction.
pub(crate) fn marker_batch(
    env: &mut Env<'_>,
    tp: TopicPartitionId,
    (producer_id, epoch): (i64, i16),
    Marker { commit, coordinator_epoch, transaction_version }: Marker,
) -> (Origin, Batch) {
    use ottla_storage_core::TransactionOutcome::{Abort, Commit};
    let end = TransactionEnd { marker: if commit { Commit } else { Abort }, coordinator_epoch };
    let mut batch = own_batch(env, tp, 1, Payload::End(end));
    batch.info = BatchInfo { producer_id, epoch, transactional: true, control: true, ..batch.info };
    (Origin::Marker { coordinator_epoch, transaction_version }, batch)
}

/// Applies all records before `end`, like `load` in `ottla-coordinator-manager`.
fn load<C: Coordinator>(core: &mut C, log: &Log, end: Offset) {
    for batch in log.read(0, end, usize::MAX) {
        let metadata = batch.info;
        match &*batch.payload {
            Payload::Records(records) => {
                let producer = metadata.transactional.then_some(metadata.producer_id);
                for offset in batch.stored_offsets() {
                    let (key, value) = &records[usize::try_from(offset - metadata.base_offset).expect("few")];
                    core.load(key, value.as_deref(), producer).expect("the simulation writes valid records");
                }
            }
            Payload::End(_) => {
                if let Some(end) = batch.stored_end() {
                    core.load_marker(
                        metadata.producer_id,
                        end.marker == ottla_storage_core::TransactionOutcome::Commit,
                    );
                }
            }
            Payload::Values(_) | Payload::Copies { .. } | Payload::DeadLetters { .. } => {}
        }
    }
}
