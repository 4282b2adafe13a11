//! Transaction coordinators, and the markers that they send.
//!
//! Simulates `transaction.rs` and `markers.rs` of `ottla-coordinator-manager` without threads.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::feature;
use ottla_state_machine::{DecisionOf, Token};
use ottla_transactions::{
    AddPartitions, Answer, Command, EndTxn, MarkerQueue, Markers, Next, ProducerIds, Record, State,
    Transactions, TransactionsConfig, Unwritten,
};
use ottla_types::{ErrorCode, Millis, NodeId, ProducerId, TRANSACTIONS_TOPIC, TopicPartition};

use super::{
    Broker, REQUEST_TIMEOUT_MS,
    coordinator::{Led, ShardId, Simulated},
    writes::{Joining, Writing},
};
use crate::{
    PlantedFault,
    disk::Disk,
    env::{Addr, Env},
    message::Message,
};

/// Number of producer ids that a broker gets at its start. The controller's allocation is not simulated.
const PRODUCER_IDS: i64 = 1_000_000;

/// Markers that were sent to a broker.
struct Sent {
    to: NodeId,
    markers: Vec<Unwritten<ShardId>>,
    deadline: Millis,
}

/// The result of a marker in one partition.
pub(crate) type MarkerResult = ((ProducerId, TopicPartition), ErrorCode);

/// The state of transactions on a broker, except for the coordinators.
#[derive(Default)]
pub(super) struct TransactionParts {
    ids: Arc<ProducerIds>,
    queue: MarkerQueue<ShardId>,
    sent: BTreeMap<u64, Sent>,
    pub(super) joining: BTreeMap<u64, Joining>,
    pub(super) writing: BTreeMap<u64, Writing>,
    /// Markers that this broker is appending: the id of the WriteTxnMarkers request, the producer and the
    /// partition.
    pub(super) appending: BTreeMap<u64, (u64, (ProducerId, TopicPartition))>,
}

impl TransactionParts {
    pub(super) fn new(env: &mut Env<'_>) -> Self {
        let ids = Arc::new(ProducerIds::default());
        let first = i64::try_from(env.id()).expect("few") * PRODUCER_IDS;
        ids.refill(first..first + PRODUCER_IDS);
        Self { ids, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        let sent = self.sent.values().map(|sent| sent.deadline);
        let joining = self.joining.values().map(|joining| joining.deadline);
        self.queue.deadline().into_iter().chain(sent).chain(joining).min()
    }

    /// Ends the wait for responses over a broken connection.
    ///
    /// Markers below `transaction.version` 2 are the exception. A leader would take a late marker for the
    /// marker of the next transaction. So the broker repeats a marker only when the first one can no longer
    /// arrive (KIP-1228).
    pub(super) fn disconnected(&mut self, env: &Env<'_>, from: Addr) {
        for joining in self.joining.values_mut().filter(|it| it.coordinator == from) {
            joining.deadline = env.now;
        }
        let is_recognized = |sent: &&mut Sent| sent.markers.iter().all(|it| it.markers.client_version >= 2);
        for sent in self.sent.values_mut().filter(|it| it.to == from).filter(is_recognized) {
            sent.deadline = env.now;
        }
    }
}

impl Simulated for Transactions {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn new(broker: &Broker) -> Self {
        let version = broker.image.features.level(feature::TRANSACTION_VERSION);
        let config = TransactionsConfig { max_timeout_ms: i32::MAX, ..TransactionsConfig::default() };
        Self::new(config, Arc::clone(&broker.transaction_parts.ids), version)
    }

    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, Led<Self>> {
        &mut broker.transactions
    }

    fn answer(id: u64, answer: Result<Box<Answer>, ErrorCode>) -> Message {
        Message::TransactionAnswer { id, answer }
    }

    fn start_work(broker: &mut Broker, env: &mut Env<'_>, disk: &mut Disk, shard: ShardId, markers: Markers) {
        broker.send_markers(env, disk, vec![Unwritten::new(shard, markers)]);
    }

    fn falsify(env: &Env<'_>, decision: &mut DecisionOf<Self>) {
        if !env.has(PlantedFault::KeepProducerEpoch) {
            return;
        }
        for record in &mut decision.records {
            if let Record::Transaction { value, .. } = record
                && value.state == State::Empty
            {
                value.producer_epoch = 0;
            }
        }
        for (_, answer) in &mut decision.answers {
            if let Answer::Producer(answer) = answer {
                answer.producer_epoch = answer.producer_epoch.min(0);
            }
        }
    }
}

impl Broker {
    /// Serves a request to a transaction coordinator.
    pub(super) fn transaction(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        client: (Addr, u64),
        partition: i32,
        mut command: Command,
    ) {
        match &mut command {
            Command::InitProducerId(init) if env.has(PlantedFault::ForgetTimeouts) => {
                init.timeout_ms = i32::MAX
            }
            Command::End(EndTxn { producer, .. }) if env.has(PlantedFault::AcceptOldEnd) => {
                if let Some(led) = self.transactions.get_mut(&partition)
                    && let describe = Command::Describe(producer.transactional_id.clone())
                    && let Ok(decision) = env.with_ctx(|ctx| led.shard.decide(ctx, Token(0), describe))
                    && let Some((_, Answer::Described(Some(current)))) = decision.answers.into_iter().next()
                {
                    producer.producer_id = current.producer_id;
                    producer.producer_epoch = current.producer_epoch;
                }
            }
            // The coordinator sends no marker to a partition that it does not know, so it must not add one.
            Command::AddPartitions(AddPartitions { partitions, .. })
                if partitions.iter().any(|it| self.image.partition(&it.topic, it.partition).is_none()) =>
            {
                let errors = vec![ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; partitions.len()];
                let answer = Ok(Box::new(Answer::Partitions(errors)));
                return env.send(client.0, Message::TransactionAnswer { id: client.1, answer });
            }
            _ => {}
        }
        self.submit::<Transactions>(env, disk, client, partition, command);
    }

    /// Sends markers to the leaders of their partitions.
    fn send_markers(&mut self, env: &mut Env<'_>, disk: &mut Disk, markers: Vec<Unwritten<ShardId>>) {
        let image = Arc::clone(&self.image);
        let leader = |it: &TopicPartition| Some(image.topic(&it.topic)?.partition(it.partition)?.leader);
        let next = self.transaction_parts.queue.send(env.now, markers, leader);
        self.send_next(env, disk, next);
    }

    fn send_next(&mut self, env: &mut Env<'_>, disk: &mut Disk, next: Next<ShardId>) {
        for (shard, report) in next.reports {
            if self.leads_shard(shard) {
                self.notify::<Transactions>(env, disk, shard.0, report);
            }
        }
        for (to, mut markers) in next.requests {
            markers.retain(|one| self.leads_shard(one.shard));
            let epoch = |one: &Unwritten<ShardId>| self.transactions[&one.shard.0].shard.epoch();
            let request = markers.iter().map(|one| (epoch(one), one.clone())).collect();
            let id = env.id();
            env.send(to, Message::WriteMarkers { id, markers: request });
            let deadline = env.now.plus(REQUEST_TIMEOUT_MS);
            self.transaction_parts.sent.insert(id, Sent { to, markers, deadline });
        }
    }

    fn leads_shard(&self, shard: ShardId) -> bool {
        self.transactions.get(&shard.0).is_some_and(|led| led.id() == shard)
    }

    /// Handles the response to WriteTxnMarkers. `results` is empty if the broker did not answer.
    pub(super) fn markers_written(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        id: u64,
        results: Vec<MarkerResult>,
    ) {
        let Some(Sent { to, markers, .. }) = self.transaction_parts.sent.remove(&id) else { return };
        let results: BTreeMap<_, _> = results.into_iter().collect();
        let result = (!results.is_empty()).then_some(|markers: &Markers, partition: &TopicPartition| {
            results.get(&(markers.producer.producer_id, partition.clone())).copied()
        });
        let next = self.transaction_parts.queue.answered(env.now, to, markers, result);
        self.send_next(env, disk, next);
    }

    /// Handles requests that timed out, and sends markers again.
    pub(super) fn transactions_on_time(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        let parts = &mut self.transaction_parts;
        let sent = parts.sent.iter().filter(|(_, it)| it.deadline <= env.now).map(|(id, _)| *id);
        let joining = parts.joining.iter().filter(|(_, it)| it.deadline <= env.now).map(|(id, _)| *id);
        let sent: Vec<u64> = sent.collect();
        let joining: Vec<u64> = joining.collect();
        let due = parts.queue.due(env.now);
        for id in sent {
            self.markers_written(env, disk, id, Vec::new());
        }
        for id in joining {
            self.joined(env, disk, id, Err(ErrorCode::NETWORK_EXCEPTION));
        }
        self.send_markers(env, disk, due);
    }
}
