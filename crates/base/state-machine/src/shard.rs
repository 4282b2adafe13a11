//! Runs a coordinator on one partition of an internal topic, such as `__consumer_offsets`.
//!
//! A [`Coordinator`] is decision logic without I/O: it turns each command into a *decision*, which consists
//! of records and responses. A [`Shard`] wraps the coordinator of one partition, and the *driver*, which owns
//! the shard, does all I/O. The driver creates the shard when the broker becomes the partition's leader:
//!
//! 1. While the shard is `Loading`, the driver replays the log into a new coordinator. Requests are rejected,
//!    and internal events are kept for later. After an error the shard is `Failed` until a retry succeeds.
//! 2. [`Shard::lead`] makes it `Active`. Each decision is applied as soon as the log has *accepted*
//!    (appended) its records, but its responses and side effects wait until the records are *durable*
//!    (committed). If that takes too long, the requests fail, and the shard is *stalled* until all its
//!    records are durable.
//! 3. [`Shard::close`] makes it `Closed` when leadership is lost, and drops the coordinator.
//!
//! A read that must not be stale waits until a later record is durable, which a deposed leader cannot
//! achieve. If no request writes such a record, the shard writes a *barrier*, a record that changes no state.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, ProducerEpoch, ProducerId};

use crate::{Core, Ctx, Decision, DecisionOf, RequestToken, leader::Leader};

/// Shortened request timeout in milliseconds, used while earlier records have already missed their deadline.
const STALLED_WAIT_MS: i64 = 1_000;

/// A core whose state is loaded from a partition when this broker becomes its leader.
pub trait Coordinator: Core {
    /// A side effect outside of the log that must not begin before a decision is durable, such as writing
    /// transaction markers.
    type Work: Send;

    /// The component's name in Kafka's log lines, such as `GroupCoordinator`.
    const NAME: &'static str;

    /// Returns a record's key and value. A tombstone has no value.
    ///
    /// # Errors
    /// If a field does not fit into Kafka's format.
    fn encode(record: &Self::Record) -> Result<(Bytes, Option<Bytes>), RecordError>;

    /// Returns the transaction that a record belongs to.
    fn transaction(_: &Self::Record) -> Option<Transactional> {
        None
    }

    /// True if two adjacent records of a decision must be in the same batch, so that a crash keeps either
    /// both or neither.
    fn is_inseparable(_previous: &Self::Record, _next: &Self::Record) -> bool {
        false
    }

    /// True if the decision on a command may take more than a few milliseconds.
    fn is_long(&self, _: &Self::Command) -> bool {
        false
    }

    /// Estimates the memory usage of the state in bytes. It may visit every group or id, so call it rarely.
    fn memory(&self) -> usize;

    /// Estimates the size in bytes of the group or id that a command creates. A command for which this is 0
    /// needs no free memory.
    fn memory_needed(&self, command: &Self::Command) -> usize;

    /// Returns the event that expires idle state while memory is short, if any state may expire early.
    fn on_memory_shortage() -> Option<Self::Command> {
        None
    }

    /// Merges a later event into an earlier one of the same kind, and returns whether it did. A shard that
    /// keeps failing to load therefore queues only one event of each kind.
    fn merge(earlier: &mut Self::Command, later: &Self::Command) -> bool;

    /// True for a read that a deposed leader must not serve. Its response waits until a later record is
    /// durable. A coordinator with such reads must also implement [`barrier`](Self::barrier).
    fn needs_confirmation(_: &Self::Command) -> bool {
        false
    }

    /// Returns records that change no state. Committing them confirms leadership when no request writes a
    /// record.
    fn barrier(&mut self) -> Vec<Self::Record> {
        Vec::new()
    }

    /// Applies one record of the partition, in the order of the log. `producer` is set for records of a
    /// transaction.
    ///
    /// # Errors
    /// If the record is malformed. The state does not change.
    fn load(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        producer: Option<ProducerId>,
    ) -> Result<(), RecordError>;

    /// Applies the marker that ends a transaction of the partition.
    fn load_marker(&mut self, producer: ProducerId, committed: bool);

    /// Starts sessions and timers once the whole partition has been loaded.
    fn lead(&mut self, ctx: &mut Ctx<'_>) -> DecisionOf<Self>;

    /// Undoes a decision whose records the log refused, and returns its responses with `error`.
    fn on_append_refused(
        &mut self,
        ctx: &mut Ctx<'_>,
        decision: DecisionOf<Self>,
        error: ErrorCode,
    ) -> DecisionOf<Self>;

    /// Returns a response of the same type as `response`, with `error`.
    fn error_response(response: Self::Response, error: ErrorCode) -> Self::Response;

    /// Takes the side effects of the accepted records.
    fn take_work(&mut self) -> Vec<Self::Work>;

    /// Takes the log lines that decisions wrote for operators.
    fn take_log_lines(&mut self) -> Vec<String>;
}

/// The transaction of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transactional {
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Set for the marker that ends the transaction.
    pub marker: Option<Marker>,
}

/// The marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// False for an abort.
    pub commit: bool,
    /// Epoch of the transaction coordinator.
    pub coordinator_epoch: i32,
    /// The `transaction.version` of the transaction.
    pub transaction_version: i16,
}

/// Reason why a record cannot be encoded or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RecordError(pub &'static str);

/// Reports that the log refused some or all of a decision's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendFailure {
    /// Number of records that the log accepted before the refused ones.
    pub accepted: usize,
    /// The error of the log.
    pub error: ErrorCode,
}

/// A partition that this broker leads, and its coordinator.
///
/// The driver passes each decision's records to the log and reports the result with
/// [`on_appended`](Self::on_appended). When the records are durable, it calls [`commit`](Self::commit). After
/// each call, it sends the responses from [`poll_response`](Self::poll_response) and performs the side
/// effects from [`poll_work`](Self::poll_work). After each request and each commit, it also carries out the
/// decision from [`poll_barrier`](Self::poll_barrier).
pub struct Shard<C: Coordinator> {
    epoch: LeaderEpoch,
    timeout_ms: i64,
    /// True if records did not become durable in time. The log still has these records, so the coordinator's
    /// state includes them.
    stalled: bool,
    /// Side effects, each with the position up to which the log must be committed first.
    work: VecDeque<(u64, C::Work)>,
    stage: Stage<C>,
}

/// State of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardState {
    /// The partition is being loaded.
    Loading,
    /// Loading has failed and will be retried.
    Failed,
    /// The coordinator serves requests.
    Active,
    /// Another broker leads the partition.
    Closed,
}

enum Stage<C: Coordinator> {
    Loading {
        /// Events that arrived during loading. No client waits for them.
        kept: Vec<C::Command>,
        /// Loading failed and will be retried.
        failed: bool,
    },
    Leading(Box<Leader<C>>),
    Closed(ErrorCode),
}

impl<C: Coordinator> Shard<C> {
    /// Returns a shard that is loading. A request fails if its records are not durable within `timeout_ms`.
    pub fn new(epoch: LeaderEpoch, timeout_ms: i64) -> Self {
        let stage = Stage::Loading { kept: Vec::new(), failed: false };
        Self { epoch, timeout_ms, stalled: false, work: VecDeque::new(), stage }
    }

    /// Returns the leader epoch to append with.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Moves on to a new leader epoch. Returns false if the state must be loaded again.
    ///
    /// The state stays valid if the epoch grew by only one, because no other broker has led in between.
    pub fn continue_in(&mut self, epoch: LeaderEpoch) -> bool {
        let continues = epoch == self.epoch || epoch == self.epoch + 1;
        if continues {
            self.epoch = epoch;
        }
        continues
    }

    /// Starts to lead with a loaded core. Returns its first decision, and commands to submit after it.
    ///
    /// Returns `None` if leadership was lost meanwhile.
    pub fn lead(&mut self, ctx: &mut Ctx<'_>, mut core: C) -> Option<(DecisionOf<C>, Vec<C::Command>)> {
        let Stage::Loading { kept, .. } = &mut self.stage else { return None };
        let kept = std::mem::take(kept);
        let decision = core.lead(ctx);
        self.stage = Stage::Leading(Box::new(Leader::new(core, 0)));
        Some((decision, kept))
    }

    /// Records that loading failed. Returns false if leadership was lost, in which case no retry is needed.
    ///
    /// Until a retry succeeds, requests get `NOT_COORDINATOR`. `COORDINATOR_LOAD_IN_PROGRESS` would make
    /// clients wait too long.
    pub fn on_load_failed(&mut self) -> bool {
        if let Stage::Loading { failed, .. } = &mut self.stage {
            *failed = true;
        }
        !self.is_closed()
    }

    /// Ends leadership. All later requests get `error`, and the driver fails all waiting requests.
    pub fn close(&mut self, error: ErrorCode) {
        self.stage = Stage::Closed(error);
        self.work.clear();
    }

    /// Returns the state of the shard.
    pub fn state(&self) -> ShardState {
        match self.stage {
            Stage::Loading { failed: false, .. } => ShardState::Loading,
            Stage::Loading { failed: true, .. } => ShardState::Failed,
            Stage::Leading(_) => ShardState::Active,
            Stage::Closed(_) => ShardState::Closed,
        }
    }

    /// True if leadership was lost.
    pub fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed(_))
    }

    /// Returns the coordinator while it leads.
    pub fn core(&self) -> Option<&C> {
        if let Stage::Leading(leader) = &self.stage { Some(&leader.core) } else { None }
    }

    /// Calls [`Coordinator::is_long`].
    pub fn is_long(&self, command: &C::Command) -> bool {
        matches!(&self.stage, Stage::Leading(leader) if leader.core.is_long(command))
    }

    /// Decides on a request.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` while loading, `NOT_COORDINATOR` after loading failed, the error of
    /// [`close`](Self::close) after that.
    pub fn decide(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: C::Command,
    ) -> Result<DecisionOf<C>, ErrorCode> {
        let deadline = self.response_deadline(ctx.now);
        match &mut self.stage {
            Stage::Leading(leader) if C::needs_confirmation(&command) => {
                let Decision { records, responses: unconfirmed } = leader.core.decide(ctx, from, command);
                leader.hold_until_confirmed(unconfirmed, deadline);
                Ok(Decision { records, responses: Vec::new() })
            }
            Stage::Leading(leader) => Ok(leader.core.decide(ctx, from, command)),
            Stage::Loading { failed: true, .. } => Err(ErrorCode::NOT_COORDINATOR),
            Stage::Loading { .. } => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            Stage::Closed(error) => Err(*error),
        }
    }

    /// Decides on an event that no client waits for. While loading, the event is kept for later.
    pub fn notify(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: C::Command,
    ) -> Option<DecisionOf<C>> {
        if let Stage::Loading { kept, .. } = &mut self.stage {
            if !kept.iter_mut().any(|earlier| C::merge(earlier, &command)) {
                kept.push(command);
            }
            return None;
        }
        self.decide(ctx, from, command).ok()
    }

    /// Returns a decision that confirms leadership for all reads that wait for confirmation.
    ///
    /// Returns `None` while earlier records are not yet durable, so that reads add at most one record per
    /// round of replication. The decision needs no record if `commits_alone` returns true, which means that
    /// the log commits without other brokers.
    pub fn poll_barrier(&mut self, commits_alone: impl FnOnce(LeaderEpoch) -> bool) -> Option<DecisionOf<C>> {
        let Stage::Leading(leader) = &mut self.stage else { return None };
        if !leader.has_unconfirmed() {
            return None;
        }
        let records = if commits_alone(self.epoch) {
            Vec::new()
        } else if leader.is_committed() {
            leader.core.barrier()
        } else {
            return None;
        };
        Some(Decision { records, responses: leader.take_unconfirmed() })
    }

    /// Returns the deadline of a response that begins to wait at `now`.
    fn response_deadline(&self, now: Millis) -> Millis {
        now.plus(if self.stalled { STALLED_WAIT_MS } else { self.timeout_ms })
    }

    /// Applies the latest decision after the driver has passed its records to the log. If the log refused
    /// some of them, the coordinator undoes those.
    pub fn on_appended(
        &mut self,
        ctx: &mut Ctx<'_>,
        mut decision: DecisionOf<C>,
        result: Result<(), AppendFailure>,
    ) {
        let deadline = self.response_deadline(ctx.now);
        let Stage::Leading(leader) = &mut self.stage else { return };
        if let Err(AppendFailure { accepted, error }) = result {
            let refused = decision.records.split_off(accepted);
            leader.accept(Decision { records: decision.records, responses: Vec::new() }, deadline);
            let refused = Decision { records: refused, responses: decision.responses };
            decision = leader.core.on_append_refused(ctx, refused, error_for_client(error));
            // The log would refuse the records of this new decision, too. No client waits for them.
            decision.records.clear();
        }
        leader.accept(decision, deadline);
        let position = leader.accepted();
        self.work.extend(leader.core.take_work().into_iter().map(|work| (position, work)));
    }

    /// Returns the number of records that the log accepted: the position for [`commit`](Self::commit).
    pub fn accepted(&self) -> u64 {
        if let Stage::Leading(leader) = &self.stage { leader.accepted() } else { 0 }
    }

    /// Records that the first `position` accepted records are durable.
    pub fn commit(&mut self, position: u64) {
        if let Stage::Leading(leader) = &mut self.stage {
            debug_assert!(position <= leader.accepted(), "only accepted records become durable");
            leader.commit(position);
            self.stalled &= !leader.is_committed();
        }
    }

    /// True if records did not become durable in time. Requests that depend on them fail, because the log may
    /// still lose these records.
    pub fn is_stalled(&self) -> bool {
        self.stalled
    }

    /// Takes the next response to send. A response whose deadline has passed gets
    /// `COORDINATOR_NOT_AVAILABLE`.
    pub fn poll_response(&mut self, now: Millis) -> Option<(RequestToken, C::Response)> {
        let Stage::Leading(leader) = &mut self.stage else { return None };
        if let Some(response) = leader.poll_response() {
            return Some(response);
        }
        let (token, response) = leader.poll_overdue(now)?;
        self.stalled = true;
        Some((token, C::error_response(response, error_for_client(ErrorCode::REQUEST_TIMED_OUT))))
    }

    /// Takes the next side effect whose records are durable.
    pub fn poll_work(&mut self) -> Option<C::Work> {
        let Stage::Leading(leader) = &self.stage else { return None };
        self.work.pop_front_if(|(position, _)| *position <= leader.committed()).map(|(_, work)| work)
    }

    /// Takes the coordinator's log lines for operators.
    pub fn take_log_lines(&mut self) -> Vec<String> {
        if let Stage::Leading(leader) = &mut self.stage { leader.core.take_log_lines() } else { Vec::new() }
    }

    /// Returns when [`due`](Self::due) and [`poll_response`](Self::poll_response) must be called next.
    pub fn deadline(&self) -> Option<Millis> {
        let Stage::Leading(leader) = &self.stage else { return None };
        leader.core.deadline().into_iter().chain(leader.overdue_at()).min()
    }

    /// Returns the commands whose timers have expired. The driver submits each one with
    /// [`notify`](Self::notify).
    pub fn due(&mut self, now: Millis) -> Vec<C::Command> {
        if let Stage::Leading(leader) = &mut self.stage { leader.core.due(now) } else { Vec::new() }
    }
}

/// Translates an error of the log into an error for the client, as Kafka's coordinators do, so that the
/// client retries on this broker or on another one.
fn error_for_client(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::FENCED_LEADER_EPOCH
        | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::INVALID_FETCH_SIZE => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        other => other,
    }
}
