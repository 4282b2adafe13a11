//! The transaction coordinator's handlers for requests, marker reports and timers.
//!
//! A handler looks up the transactional id, computes the next state of its transaction, and returns a
//! *decision*: the record of that state, and the responses. The state in memory changes only once the log has
//! accepted the record. A transaction passes through these handlers:
//!
//! 1. `add_partitions` makes it `Ongoing`.
//! 2. `end` makes it `PrepareCommit` or `PrepareAbort`, which starts the sending of its markers.
//! 3. `on_markers_written` completes it after the last marker. A request to add partitions to the next
//!    transaction may wait for this, instead of failing with `CONCURRENT_TRANSACTIONS`.
//!
//! Each id has one timer, for the earliest of the transaction's timeout, the id's expiry, and the deadline of
//! a waiting request. The timer is never postponed, so `on_due` first checks whether anything is due.
//!
//! The context has three clocks: `now` is monotonic, `wall` provides the timestamps in records, and
//! `earliest` is the earliest wall clock time that could be correct. It lags behind `wall` while the nodes'
//! clocks are unconfirmed or disagree. An id expires only when both agree that it is due, so that a clock
//! that is ahead cannot delete it early.

use std::sync::Arc;

use ottla_state_machine::{Ctx, Decision, DecisionOf, RequestToken};
use ottla_types::{ErrorCode, Millis, TopicPartition};

use crate::{
    AddPartitions, EndTxn, InitProducerId, Producer, ProducerResult, Record, Response, State, Transaction,
    Transactions,
    transaction::bumps_epoch,
    transactions::{RETRY_MS, WaitingPartitions},
};

/// A decision of the transaction coordinator.
type Decided = DecisionOf<Transactions>;

/// Maximum time in milliseconds until the next check of an id that has expired according to `ctx.wall`, but
/// not yet according to `ctx.earliest`.
const UNTRUSTED_CLOCK_RECHECK_MS: i64 = 60_000;

impl Transactions {
    /// Returns the transaction of an existing transactional id.
    fn find_transaction(&self, id: &str) -> Result<&Transaction, ErrorCode> {
        let found = self.by_id.get(id).ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        if id.is_empty() { Err(ErrorCode::INVALID_REQUEST) } else { found }
    }

    pub(crate) fn init_producer_id(
        &mut self,
        ctx: &Ctx<'_>,
        from: RequestToken,
        init: &InitProducerId,
    ) -> Decided {
        let id = &init.transactional_id;
        let next = match self.by_id.get(id) {
            _ if id.is_empty() => Err(ErrorCode::INVALID_REQUEST),
            _ if !(1..=self.config.max_timeout_ms).contains(&init.timeout_ms) => {
                Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)
            }
            Some(transaction) => transaction.init(init, &self.producer_ids, self.version, ctx.wall.0),
            None => self.producer_ids.take().and_then(|producer_id| {
                Transaction::new(producer_id).init(init, &self.producer_ids, self.version, ctx.wall.0)
            }),
        };
        let response = match &next {
            Ok(next) if next.state == State::Empty => {
                let producer = next.producer_id;
                let epoch = next.producer_epoch;
                self.log_lines.push(format!(
                    "Initialized transactionalId {id} with producerId {producer} and producer epoch {epoch}"
                ));
                ProducerResult::from_transaction(next)
            }
            // An ongoing transaction is aborted first, and the client retries.
            Ok(_) => ProducerResult::without_id(ErrorCode::CONCURRENT_TRANSACTIONS),
            Err(error) => ProducerResult::without_id(*error),
        };
        let records = next.map(|next| self.records_for_change(ctx, id, next)).unwrap_or_default();
        Decision::with(records, from, Response::Producer(response))
    }

    /// Handles [`AddPartitions`]. If `should_wait` is true, the response may be
    /// deferred until the previous transaction is complete.
    pub(crate) fn add_partitions(
        &mut self,
        ctx: &Ctx<'_>,
        from: RequestToken,
        add: AddPartitions,
    ) -> Decided {
        let id = add.producer.transactional_id.clone();
        let added = self
            .find_transaction(&id)
            .and_then(|it| it.add(&add.producer, &add.partitions, add.client_version, ctx.wall.0));
        if add.should_wait && added == Err(ErrorCode::CONCURRENT_TRANSACTIONS) {
            // The markers of the previous transaction are usually written soon, so the request waits for
            // them.
            let until = ctx.now.plus(self.config.next_transaction_wait_ms.into());
            self.waiting.entry(id.clone()).or_default().push(WaitingPartitions { token: from, add, until });
            self.wake_at(&id, until);
            return Decision::nothing();
        }
        let response = add_partitions_response(&added, &add);
        // There is no record after an error, or after a retry that changes nothing (`Ok(None)`).
        let records =
            added.ok().flatten().map(|next| self.records_for_change(ctx, &id, next)).unwrap_or_default();
        Decision::with(records, from, response)
    }

    pub(crate) fn verify_partitions(
        &self,
        producer: &Producer,
        partitions: &[TopicPartition],
    ) -> Vec<ErrorCode> {
        let in_transaction = self.find_transaction(&producer.transactional_id).and_then(|transaction| {
            transaction.check_producer(producer)?;
            let is_prepared = transaction.state.is_prepared();
            if is_prepared { Err(ErrorCode::CONCURRENT_TRANSACTIONS) } else { Ok(&transaction.partitions) }
        });
        let verify = |partition: &TopicPartition| match &in_transaction {
            Ok(added) if added.contains(partition) => ErrorCode::NONE,
            Ok(_) => ErrorCode::TRANSACTION_ABORTABLE,
            Err(error) => *error,
        };
        partitions.iter().map(verify).collect()
    }

    /// Handles EndTxn. Only clients that use `transaction.version` 2 get a producer id and epoch in the
    /// response.
    pub(crate) fn end(&mut self, ctx: &Ctx<'_>, from: RequestToken, end: &EndTxn) -> Decided {
        let EndTxn { ref producer, commit, client_version } = *end;
        let id = &producer.transactional_id;
        let ended = self.find_transaction(id).and_then(|transaction| {
            let next = transaction.end(producer, commit, client_version, &self.producer_ids, ctx.wall.0)?;
            let response = ProducerResult::from_transaction(next.as_ref().unwrap_or(transaction));
            Ok((next, response))
        });
        let (next, response) = ended.unwrap_or_else(|error| (None, ProducerResult::without_id(error)));
        let response =
            if bumps_epoch(client_version) { response } else { ProducerResult::without_id(response.error) };
        let records = next.map(|next| self.records_for_change(ctx, id, next)).unwrap_or_default();
        Decision::with(records, from, Response::Producer(response))
    }

    /// Records which partitions have their markers. This progress is not written to the log, so the next
    /// coordinator writes all markers again.
    pub(crate) fn on_markers_written(
        &mut self,
        ctx: &Ctx<'_>,
        producer: &Producer,
        written: &[TopicPartition],
    ) -> Decided {
        let id = &producer.transactional_id;
        let current = self.by_id.get_mut(id);
        let current =
            current.filter(|current| current.state.is_prepared() && current.check_producer(producer).is_ok());
        let Some(transaction) = current else { return Decision::nothing() };
        written.iter().for_each(|partition| {
            transaction.partitions.remove(partition);
        });
        if !transaction.partitions.is_empty() {
            return Decision::nothing();
        }
        let next = transaction.complete(ctx.wall.0);
        self.complete(ctx, id, next)
    }

    /// Completes a transaction, and begins the next one if requests to add partitions were waiting for that.
    fn complete(&mut self, ctx: &Ctx<'_>, id: &Arc<str>, completed: Transaction) -> Decided {
        let mut next = None;
        let mut responses = Vec::new();
        for WaitingPartitions { token, add, .. } in self.waiting.remove(id).unwrap_or_default() {
            let current = next.as_ref().unwrap_or(&completed);
            let added = current.add(&add.producer, &add.partitions, add.client_version, ctx.wall.0);
            responses.push((token, add_partitions_response(&added, &add)));
            next = added.ok().flatten().or(next);
        }
        let mut records = self.records_for_change(ctx, id, completed);
        if let Some(next) = next {
            records.extend(self.records_for_change(ctx, id, next));
        }
        Decision { records, responses }
    }

    /// Fails the requests that have waited too long for the previous transaction, so that their clients
    /// retry.
    fn stop_waiting(&mut self, ctx: &Ctx<'_>, id: &Arc<str>) -> Vec<(RequestToken, Response)> {
        let Some(waiting) = self.waiting.remove(id) else { return Vec::new() };
        let (late, waiting): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|request| request.until <= ctx.now);
        if let Some(next) = waiting.first() {
            let until = next.until;
            self.waiting.insert(id.clone(), waiting);
            self.wake_at(id, until);
        }
        let concurrent = Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        late.iter()
            .map(|request| (request.token, add_partitions_response(&concurrent, &request.add)))
            .collect()
    }

    pub(crate) fn on_due(&mut self, ctx: &Ctx<'_>, id: &Arc<str>) -> Decided {
        let responses = self.stop_waiting(ctx, id);
        let mut decision = self.abort_or_expire_if_due(ctx, id);
        decision.responses.extend(responses);
        decision
    }

    /// Aborts a transaction that has timed out, or deletes an expired id. Also completes a transaction again
    /// if the log refused the record of its completion.
    fn abort_or_expire_if_due(&mut self, ctx: &Ctx<'_>, id: &Arc<str>) -> Decided {
        let Some(transaction) = self.by_id.get(id) else { return Decision::nothing() };
        let wall_ms = ctx.wall.0;
        let due = self.due_at(ctx, id, transaction);
        if due.is_none_or(|due| due > ctx.now) {
            if let Some(due) = due {
                self.wake_at(id, due);
            }
            return Decision::nothing();
        }
        let records = match transaction.state {
            State::Ongoing => match transaction.abort_and_fence(&self.producer_ids, self.version, wall_ms) {
                Ok(next) => {
                    self.log_lines
                        .push(format!("Aborting the transaction of transactionalId {id} due to timeout"));
                    self.records_for_change(ctx, id, next)
                }
                // The producer needs a new id and none is available, so retry later.
                Err(_) => {
                    self.wake_at(id, ctx.now.plus(RETRY_MS));
                    Vec::new()
                }
            },
            State::PrepareCommit | State::PrepareAbort => {
                let next = transaction.complete(wall_ms);
                return self.complete(ctx, id, next);
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort => {
                vec![Record::Tombstone { transactional_id: id.clone() }]
            }
        };
        Decision { records, responses: Vec::new() }
    }

    /// Returns the records of a change. A transaction without partitions needs no markers, so it is complete
    /// at once.
    fn records_for_change(&mut self, ctx: &Ctx<'_>, id: &Arc<str>, next: Transaction) -> Vec<Record> {
        let needs_no_markers = next.state.is_prepared() && next.partitions.is_empty();
        let completed = needs_no_markers.then(|| next.complete(ctx.wall.0));
        let last = completed.as_ref().unwrap_or(&next);
        // The timeout starts when a transaction begins, and not again when it gets more partitions.
        if self.by_id.get(id).is_none_or(|before| before.state != State::Ongoing) {
            self.start_timeout(ctx, id, last);
        }
        self.schedule_next_check(ctx, id, last);
        let is_flexible = self.version >= 1;
        let record = |value| Record::Transaction { transactional_id: id.clone(), value, is_flexible };
        std::iter::once(next).chain(completed).map(record).collect()
    }

    /// Records when an ongoing transaction times out. A start time in the future is treated as now, because
    /// it means that the wall clock has since stepped back, or that the previous coordinator's clock is
    /// ahead.
    pub(crate) fn start_timeout(&mut self, ctx: &Ctx<'_>, id: &Arc<str>, transaction: &Transaction) {
        if transaction.state == State::Ongoing
            && let Some(due_ms) = transaction.due_ms(self.config.id_expiration_ms)
        {
            let left = due_ms.saturating_sub(ctx.earliest.0.max(transaction.started_ms));
            let due = ctx.now.plus(left.max(0));
            // Round up to a multiple of the abort interval, as if transactions were checked periodically like
            // in Kafka. Applications that overrun their timeout during a failover rely on this grace period.
            let until_check = (-due.0).rem_euclid(self.config.abort_interval_ms.into());
            self.timeouts.insert(id.clone(), due.plus(until_check));
        }
    }

    /// Returns the time of the next timeout or expiry, on the monotonic clock. Only the expiry of an id
    /// follows the wall clock.
    fn due_at(&self, ctx: &Ctx<'_>, id: &str, transaction: &Transaction) -> Option<Millis> {
        let due_ms = transaction.due_ms(self.config.id_expiration_ms)?;
        match transaction.state {
            State::Ongoing => self.timeouts.get(id).copied(),
            State::PrepareCommit | State::PrepareAbort => Some(ctx.now),
            _ => {
                // The id expires only once `ctx.earliest` has reached the expiry time too. That clock may
                // catch up at any moment, so the wait for it is capped.
                let unsure_ms = due_ms.saturating_sub(ctx.earliest.0).clamp(0, UNTRUSTED_CLOCK_RECHECK_MS);
                Some(ctx.now.plus(due_ms.saturating_sub(ctx.wall.0).max(unsure_ms)))
            }
        }
    }

    /// Sets the timer for the next timeout or expiry.
    pub(crate) fn schedule_next_check(&mut self, ctx: &Ctx<'_>, id: &Arc<str>, transaction: &Transaction) {
        if let Some(due) = self.due_at(ctx, id, transaction) {
            self.wake_at(id, due.max(ctx.now));
        }
    }

    /// Sets the timer of a transactional id, unless it has an earlier one. Most transactions need no new
    /// timer, because the timer of an earlier transaction is still set.
    pub(crate) fn wake_at(&mut self, id: &Arc<str>, at: Millis) {
        if self.timers.get(id).is_none_or(|set| set > at) {
            self.timers.set(id.clone(), at);
        }
    }
}

/// Returns `NONE` or the error for every partition.
fn add_partitions_response(added: &Result<Option<Transaction>, ErrorCode>, add: &AddPartitions) -> Response {
    let error = added.as_ref().err().copied().unwrap_or(ErrorCode::NONE);
    Response::Partitions(vec![error; add.partitions.len()])
}
