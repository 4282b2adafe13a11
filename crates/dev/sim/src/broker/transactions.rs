//! Transaction coordinators, and the markers that they send.
//!
//! Simulates `transaction.rs` and `markers.rs` of `ottla-coordinator-manager` without threads.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::feature;
use ottla_state_machine::{DecisionOf, RequestToken};
use ottla_transactions::{
    AddPartitions, Command, EndTxn, MarkerActions, Markers, PendingMarkers, ProducerIds, Record, Response,
    State, Transactions, TransactionsConfig,
};
use ottla_types::{ErrorCode, NodeId, ProducerId, TRANSACTIONS_TOPIC, TopicPartition};

use super::{
    Broker, InFlightRequest, ReplyTo, ResponseHandler,
    coordinator::{LeaderShard, ShardId, SimulatedCoordinator},
};
use crate::{InjectedBug, env::Env, message::Message};

/// Number of producer ids that a broker gets at startup. Only runs with mirrors request them from the
/// controller.
const PRODUCER_IDS: i64 = 1_000_000;

/// The result of a marker in one partition.
pub(crate) type MarkerResult = ((ProducerId, TopicPartition), ErrorCode);

pub(super) fn producer_ids(env: &mut Env<'_>) -> Arc<ProducerIds> {
    let ids = Arc::new(ProducerIds::default());
    if env.variant.mirrors {
        return ids;
    }
    let first = i64::try_from(env.id()).expect("few") * PRODUCER_IDS;
    ids.refill(first..first + PRODUCER_IDS);
    ids
}

impl SimulatedCoordinator for Transactions {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn new(broker: &Broker) -> Self {
        let version = broker.image.features.level(feature::TRANSACTION_VERSION);
        let config = TransactionsConfig {
            max_timeout_ms: i32::MAX,
            abort_interval_ms: 50,
            ..TransactionsConfig::default()
        };
        Self::new(config, Arc::clone(&broker.producer_ids), version)
    }

    fn shards(broker: &mut Broker) -> &mut BTreeMap<i32, LeaderShard<Self>> {
        &mut broker.transactions
    }

    fn answer(id: u64, answer: Result<Box<Response>, ErrorCode>) -> Message {
        Message::TransactionAnswer { id, answer }
    }

    fn start_work(broker: &mut Broker, env: &mut Env<'_>, shard: ShardId, markers: Markers) {
        broker.send_markers(env, vec![PendingMarkers::new(shard, markers)]);
    }

    fn falsify(env: &Env<'_>, decision: &mut DecisionOf<Self>) {
        if !env.has_bug(InjectedBug::KeepProducerEpoch) {
            return;
        }
        for record in &mut decision.records {
            if let Record::Transaction { value, .. } = record
                && value.state == State::Empty
            {
                value.producer_epoch = 0;
            }
        }
        for (_, answer) in &mut decision.responses {
            if let Response::Producer(answer) = answer {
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
        client: ReplyTo,
        partition: i32,
        mut command: Command,
    ) {
        match &mut command {
            Command::InitProducerId(init) if env.has_bug(InjectedBug::ForgetTimeouts) => {
                init.timeout_ms = i32::MAX
            }
            Command::End(EndTxn { producer, .. }) if env.has_bug(InjectedBug::AcceptOldEnd) => {
                if let Some(led) = self.transactions.get_mut(&partition)
                    && let describe = Command::Describe(producer.transactional_id.clone())
                    && let Ok(decision) = env.with_ctx(|ctx| led.shard.decide(ctx, RequestToken(0), describe))
                    && let Some((_, Response::Described(Some(current)))) =
                        decision.responses.into_iter().next()
                {
                    producer.producer_id = current.producer_id;
                    producer.producer_epoch = current.producer_epoch;
                }
            }
            // The coordinator sends no marker to a partition that it does not know, so it must not add such a
            // partition to a transaction.
            Command::AddPartitions(AddPartitions { partitions, .. })
                if partitions.iter().any(|it| self.image.partition(&it.topic, it.partition).is_none()) =>
            {
                let errors = vec![ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; partitions.len()];
                let answer = Ok(Box::new(Response::Partitions(errors)));
                return env.send(client.0, Message::TransactionAnswer { id: client.1, answer });
            }
            _ => {}
        }
        self.submit::<Transactions>(env, client, partition, command);
    }

    /// Sends markers to the leaders of their partitions.
    pub(super) fn send_markers(&mut self, env: &mut Env<'_>, markers: Vec<PendingMarkers<ShardId>>) {
        let leader = |it: &TopicPartition| Some(self.image.partition(&it.topic, it.partition)?.leader);
        let next = self.markers.send(env.now, markers, leader);
        self.send_next(env, next);
    }

    fn send_next(&mut self, env: &mut Env<'_>, next: MarkerActions<ShardId>) {
        for (shard, report) in next.reports {
            self.notify::<Transactions>(env, shard, report);
        }
        for (to, mut markers) in next.requests {
            markers.retain(|one| self.led::<Transactions>(one.shard).is_some());
            let epoch = |one: &PendingMarkers<ShardId>| self.transactions[&one.shard.0].shard.epoch();
            let request = markers.iter().map(|one| (epoch(one), one.clone())).collect();
            let asked = InFlightRequest::send(env, to, |id| Message::WriteMarkers { id, markers: request });
            self.requests.push((asked, ResponseHandler::Markers(markers)));
        }
    }

    /// Handles the response to WriteTxnMarkers.
    pub(super) fn markers_written(
        &mut self,
        env: &mut Env<'_>,
        to: NodeId,
        markers: Vec<PendingMarkers<ShardId>>,
        response: Message,
    ) {
        let results = match response {
            Message::MarkersWritten { results, .. } => results.into_iter().collect(),
            _ => BTreeMap::new(),
        };
        let result = (!results.is_empty()).then_some(|markers: &Markers, partition: &TopicPartition| {
            results.get(&(markers.producer.producer_id, partition.clone())).copied()
        });
        let next = self.markers.on_response(env.now, to, markers, result);
        self.send_next(env, next);
    }
}
