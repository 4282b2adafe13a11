//! The transaction coordinator's state machine for one partition of `__transaction_state`. It dispatches each
//! command to its transactional id, and runs the timeout and expiry timers.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use ottla_state_machine::{
    Coordinator, Core, Ctx, Decision, DecisionOf, RecordError, RequestToken, TimerQueue,
};
use ottla_types::{ErrorCode, Millis, ProducerId};

use crate::{
    AddPartitions, Command, Markers, Producer, ProducerIds, Record, Response, State, Transaction,
    VerifyPartitions, invariants::broken_by, query,
};

/// A decision of the transaction coordinator.
type TransactionDecision = DecisionOf<Transactions>;

/// Delay in milliseconds before a timer retries a change that could not be appended to the log.
pub(crate) const RETRY_MS: i64 = 1_000;

/// Estimated memory of a transactional id in bytes, including its timers but not the id string.
const ID_BYTES: usize = 400;
/// Estimated memory of a partition in a transaction in bytes, excluding the topic name.
const PARTITION_BYTES: usize = 100;
/// Milliseconds for which an idle id is kept even under memory pressure. Expiry is not harmless: a producer
/// that outlives its id must be recreated, and a job that restarts later can no longer query the outcome of
/// its last transaction.
const MIN_IDLE_MS: i64 = 86_400_000;
/// Maximum number of ids that expire early in one step. The next step follows if memory is still short.
const MAX_EXPIRED: usize = 10_000;

/// Limits and timeouts of the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionsConfig {
    /// `transaction.max.timeout.ms`: longest timeout that a client may ask for.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: transactions time out only at multiples
    /// of this interval. Applications that overrun their timeout during a failover rely on the resulting
    /// grace period.
    pub abort_interval_ms: u32,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a request to add partitions may wait for the
    /// producer's previous transaction to complete.
    pub next_transaction_wait_ms: i32,
    /// `add.partitions.to.txn.retry.backoff.ms`: longest wait between two attempts within that time.
    pub retry_backoff_ms: u32,
    /// `transactional.id.expiration.ms`: a transactional id without a change for this time is deleted.
    pub id_expiration_ms: i32,
}

impl Default for TransactionsConfig {
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            abort_interval_ms: 10_000,
            next_transaction_wait_ms: 100,
            retry_backoff_ms: 20,
            id_expiration_ms: 604_800_000,
        }
    }
}

/// A request to add partitions to the next transaction, which is waiting for the previous one to complete.
#[derive(Debug)]
pub(crate) struct WaitingPartitions {
    pub(crate) token: RequestToken,
    pub(crate) add: AddPartitions,
    /// After this time, the client is told to retry.
    pub(crate) until: Millis,
}

/// The transactional ids of one partition of `__transaction_state`. A [`Shard`](ottla_state_machine::Shard)
/// runs them.
#[derive(Debug)]
pub struct Transactions {
    pub(crate) config: TransactionsConfig,
    pub(crate) producer_ids: Arc<ProducerIds>,
    /// The cluster's `transaction.version`. The format of records and the fencing of producers depend on it.
    pub(crate) version: i16,
    pub(crate) by_id: HashMap<Arc<str>, Transaction>,
    /// Requests to add partitions that are waiting for a prepared transaction to complete, by transactional
    /// id.
    pub(crate) waiting: HashMap<Arc<str>, Vec<WaitingPartitions>>,
    /// Time of the next timeout or expiry of each transactional id. A timer may fire too early, but not too
    /// late.
    pub(crate) timers: TimerQueue<Arc<str>>,
    /// Time at which the latest transaction of each id times out. It uses the monotonic clock, so that jumps
    /// of the wall clock do not affect it.
    pub(crate) timeouts: HashMap<Arc<str>, Millis>,
    /// Markers of transactions that were prepared. The driver takes them when the record is durable.
    markers: Vec<Markers>,
    /// Log lines for operators. The driver takes them after every decision.
    pub(crate) log_lines: Vec<String>,
}

impl Transactions {
    /// Returns a coordinator without transactional ids. `version` is the cluster's `transaction.version`.
    #[must_use]
    pub fn new(config: TransactionsConfig, ids: Arc<ProducerIds>, version: i16) -> Self {
        Self {
            config,
            producer_ids: ids,
            version,
            by_id: HashMap::new(),
            waiting: HashMap::new(),
            timers: TimerQueue::default(),
            timeouts: HashMap::new(),
            markers: Vec::new(),
            log_lines: Vec::new(),
        }
    }

    /// Expires idle ids under memory pressure: up to an eighth of all ids, oldest first. Ids with an
    /// unfinished transaction are kept.
    fn expire_oldest(&mut self, ctx: &Ctx<'_>) -> TransactionDecision {
        let is_idle = |transaction: &Transaction| {
            matches!(transaction.state, State::Empty | State::CompleteCommit | State::CompleteAbort)
                && ctx.earliest.0.saturating_sub(transaction.updated_ms) >= MIN_IDLE_MS
        };
        let mut idle: Vec<_> = self
            .by_id
            .iter()
            .filter(|(_, transaction)| is_idle(transaction))
            .map(|(id, transaction)| (transaction.updated_ms, id))
            .collect();
        idle.sort_unstable();
        idle.truncate(self.by_id.len().div_ceil(8).min(MAX_EXPIRED));
        if !idle.is_empty() {
            self.log_lines
                .push(format!("Low on memory: expiring {} idle transactional ids early", idle.len()));
        }
        let records = idle.into_iter().map(|(_, id)| Record::Tombstone { transactional_id: id.clone() });
        Decision { records: records.collect(), responses: Vec::new() }
    }

    /// Queues the markers of a prepared transaction for the driver.
    fn queue_markers(&mut self, id: &Arc<str>, transaction: &Transaction) {
        if transaction.state.is_prepared() && !transaction.partitions.is_empty() {
            let producer = Producer {
                transactional_id: id.clone(),
                producer_id: transaction.producer_id,
                producer_epoch: transaction.producer_epoch,
            };
            self.markers.push(Markers {
                producer,
                commit: transaction.state == State::PrepareCommit,
                partitions: transaction.partitions.iter().cloned().collect(),
                client_version: transaction.client_version,
            });
        }
    }
}

impl Core for Transactions {
    type Command = Command;
    type Record = Record;
    type Response = Response;

    fn decide(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, command: Command) -> TransactionDecision {
        match command {
            Command::InitProducerId(init) => self.init_producer_id(ctx, from, &init),
            Command::AddPartitions(add) => self.add_partitions(ctx, from, add),
            Command::VerifyPartitions(VerifyPartitions { producer, partitions }) => {
                Decision::answer(from, Response::Partitions(self.verify_partitions(&producer, &partitions)))
            }
            Command::End(end) => self.end(ctx, from, &end),
            Command::MarkersWritten { producer, partitions } => {
                self.on_markers_written(ctx, &producer, &partitions)
            }
            Command::Describe(id) => {
                Decision::answer(from, Response::Described(self.by_id.get(&id).cloned()))
            }
            Command::List(filter) => {
                Decision::answer(from, Response::Listed(query::list(&self.by_id, &filter, ctx.wall.0)))
            }
            Command::SetVersion(version) => {
                self.version = version;
                Decision::nothing()
            }
            Command::ExpireOldest => self.expire_oldest(ctx),
            Command::Due(id) => self.on_due(ctx, &id),
        }
    }

    fn accept(&mut self, records: &[Record]) {
        for record in records {
            match record {
                Record::Transaction { transactional_id, value, .. } => {
                    self.queue_markers(transactional_id, value);
                    let old = self.by_id.insert(transactional_id.clone(), value.clone());
                    debug_assert_eq!(broken_by(old.as_ref(), Some(value)), None, "{old:?} becomes {value:?}");
                }
                Record::Tombstone { transactional_id } => {
                    let old = self.by_id.remove(transactional_id);
                    debug_assert_eq!(broken_by(old.as_ref(), None), None, "{old:?} is deleted");
                    self.timeouts.remove(transactional_id);
                    self.timers.cancel(transactional_id);
                }
            }
        }
    }

    fn deadline(&self) -> Option<Millis> {
        self.timers.deadline()
    }

    fn due(&mut self, now: Millis) -> Vec<Command> {
        std::iter::from_fn(|| self.timers.pop_due(now)).map(Command::Due).collect()
    }
}

impl Coordinator for Transactions {
    type Work = Markers;
    const NAME: &'static str = "TransactionCoordinator";

    fn encode(record: &Record) -> Result<(Bytes, Option<Bytes>), RecordError> {
        record.encode()
    }

    fn is_long(&self, command: &Command) -> bool {
        matches!(command, Command::ExpireOldest) && self.by_id.len() > MAX_EXPIRED
    }

    fn memory(&self) -> usize {
        let ids = self.by_id.keys().map(|id| ID_BYTES + id.len());
        let partitions = self.by_id.values().flat_map(|transaction| &transaction.partitions);
        ids.chain(partitions.map(|partition| PARTITION_BYTES + partition.topic.len())).sum()
    }

    fn memory_needed(&self, command: &Command) -> usize {
        match command {
            Command::InitProducerId(init) if !self.by_id.contains_key(&init.transactional_id) => {
                ID_BYTES + init.transactional_id.len()
            }
            _ => 0,
        }
    }

    fn on_memory_shortage() -> Option<Command> {
        Some(Command::ExpireOldest)
    }

    fn merge(earlier: &mut Command, later: &Command) -> bool {
        let (Command::SetVersion(old), Command::SetVersion(new)) = (earlier, later) else { return false };
        *old = *new;
        true
    }

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, _: Option<ProducerId>) -> Result<(), RecordError> {
        match Record::decode(key, value)? {
            Some(Record::Transaction { transactional_id, value, .. }) => {
                self.by_id.insert(transactional_id, value);
            }
            Some(Record::Tombstone { transactional_id }) => {
                self.by_id.remove(&transactional_id);
            }
            None => {}
        }
        Ok(())
    }

    /// Does nothing, because `__transaction_state` has no transactional records.
    fn load_marker(&mut self, _: ProducerId, _: bool) {}

    /// Sends the markers of all prepared transactions again, because it is unknown which of them the previous
    /// coordinator has written.
    fn lead(&mut self, ctx: &mut Ctx<'_>) -> TransactionDecision {
        let mut transactions: Vec<_> = std::mem::take(&mut self.by_id).into_iter().collect();
        // Sorted, so that markers have the same order in every run of a simulation.
        transactions.sort_by(|(a, _), (b, _)| a.cmp(b));
        for (id, transaction) in transactions {
            self.start_timeout(ctx, &id, &transaction);
            self.schedule_next_check(ctx, &id, &transaction);
            self.queue_markers(&id, &transaction);
            self.by_id.insert(id, transaction);
        }
        Decision::nothing()
    }

    /// Handles a failed append. The state has not changed yet, so there is nothing to roll back and only the
    /// responses become errors. A timer retries the changes that no client would retry.
    fn on_append_refused(
        &mut self,
        ctx: &mut Ctx<'_>,
        decision: TransactionDecision,
        error: ErrorCode,
    ) -> TransactionDecision {
        for record in &decision.records {
            let (Record::Transaction { transactional_id, .. } | Record::Tombstone { transactional_id }) =
                record;
            self.wake_at(transactional_id, ctx.now.plus(RETRY_MS));
        }
        let failed = decision.responses.into_iter().map(|(token, response)| (token, response.failed(error)));
        Decision { records: Vec::new(), responses: failed.collect() }
    }

    fn error_response(response: Response, error: ErrorCode) -> Response {
        response.failed(error)
    }

    fn take_work(&mut self) -> Vec<Markers> {
        std::mem::take(&mut self.markers)
    }

    fn take_log_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log_lines)
    }
}
