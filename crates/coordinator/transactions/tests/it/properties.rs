//! Property test with random clients, timeouts, delayed markers and crashes. Every transaction must end, and
//! its outcome must never change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_state_machine::{Coordinator, Core, Ctx, DecisionOf, RequestToken};
use ottla_transactions::{
    AddPartitions, Command, EndTxn, InitProducerId, Markers, Producer, ProducerIds, Record, Response, State,
    Transactions, TransactionsConfig,
};
use ottla_types::{ErrorCode, Millis, TopicPartition};
use proptest::prelude::*;

const ID: &str = "x";

/// An event. Numbers choose a client or partition.
#[derive(Clone, Debug)]
enum Event {
    /// A client starts, or restarts after an error.
    Init(usize),
    Add(usize, i32),
    End(usize, bool),
    /// Writes up to this many of the oldest outstanding markers.
    Write(usize),
    Pass(i64),
    Crash,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0..3usize).prop_map(Event::Init),
        4 => (0..3usize, 0..3).prop_map(|(client, partition)| Event::Add(client, partition)),
        3 => (0..3usize, any::<bool>()).prop_map(|(client, commit)| Event::End(client, commit)),
        4 => (1..3usize).prop_map(Event::Write),
        1 => (1..1_500i64).prop_map(Event::Pass),
        1 => Just(Event::Crash),
    ]
}

struct World {
    core: Transactions,
    ids: Arc<ProducerIds>,
    version: i16,
    log: Vec<Record>,
    now: i64,
    /// Id and epoch that each client has.
    clients: [Option<(i64, i16)>; 3],
    markers: Vec<Markers>,
    /// Outcome of each transaction by the epoch in its markers.
    outcomes: BTreeMap<(i64, i16), bool>,
    /// The epochs in successful responses to commits.
    committed: BTreeSet<(i64, i16)>,
}

impl World {
    fn new(version: i16) -> Self {
        let ids = Arc::new(ProducerIds::default());
        ids.refill(0..1_000);
        let config = TransactionsConfig {
            max_timeout_ms: 1_000,
            abort_interval_ms: 1,
            ..TransactionsConfig::default()
        };
        Self {
            core: Transactions::new(config, ids.clone(), version),
            ids,
            version,
            log: Vec::new(),
            now: 0,
            clients: [None; 3],
            markers: Vec::new(),
            outcomes: BTreeMap::new(),
            committed: BTreeSet::new(),
        }
    }

    fn with_ctx(
        &mut self,
        work: impl FnOnce(&mut Transactions, &mut Ctx<'_>) -> DecisionOf<Transactions>,
    ) -> Vec<Response> {
        let now = Millis(self.now);
        let decision = work(&mut self.core, &mut Ctx { now, wall: now, earliest: now, rng: &mut || 0 });
        self.core.accept(&decision.records);
        self.log.extend(decision.records);
        for markers in self.core.take_work() {
            let epoch = (markers.producer.producer_id, markers.producer.producer_epoch);
            let outcome = *self.outcomes.entry(epoch).or_insert(markers.commit);
            assert_eq!(outcome, markers.commit, "the outcome of {epoch:?} has changed");
            self.markers.push(markers);
        }
        decision.responses.into_iter().map(|(_, answer)| answer).collect()
    }

    fn decide(&mut self, command: Command) -> Option<Response> {
        self.with_ctx(|core, ctx| core.decide(ctx, RequestToken(0), command)).pop()
    }

    fn producer(&self, client: usize) -> Option<Producer> {
        let (producer_id, producer_epoch) = self.clients[client]?;
        Some(Producer { transactional_id: ID.into(), producer_id, producer_epoch })
    }

    fn run(&mut self, event: &Event) {
        match *event {
            Event::Init(client) => {
                let init = InitProducerId { transactional_id: ID.into(), timeout_ms: 1_000, expected: None };
                let Some(Response::Producer(answer)) = self.decide(Command::InitProducerId(init)) else {
                    panic!("InitProducerId is answered at once")
                };
                if answer.error.is_ok() {
                    self.clients[client] = Some((answer.producer_id, answer.producer_epoch));
                }
            }
            Event::Add(client, partition) => {
                let Some(producer) = self.producer(client) else { return };
                let partitions = vec![TopicPartition::new("t", partition)];
                let client_version = self.version;
                self.decide(Command::AddPartitions(AddPartitions {
                    producer,
                    partitions,
                    client_version,
                    should_wait: true,
                }));
            }
            Event::End(client, commit) => self.end(client, commit),
            Event::Write(count) => {
                if let Some(markers) = self.markers.first_mut() {
                    let producer = markers.producer.clone();
                    let left = markers.partitions.len();
                    let partitions = markers.partitions.split_off(left.saturating_sub(count));
                    if markers.partitions.is_empty() {
                        self.markers.remove(0);
                    }
                    self.decide(Command::MarkersWritten { producer, partitions });
                }
            }
            Event::Pass(ms) => {
                self.now += ms;
                for command in self.core.due(Millis(self.now)) {
                    self.decide(command);
                }
            }
            Event::Crash => {
                self.markers.clear();
                let config = TransactionsConfig { abort_interval_ms: 1, ..TransactionsConfig::default() };
                self.core = Transactions::new(config, self.ids.clone(), self.version);
                for record in &self.log {
                    let (key, value) = record.encode().expect("short names");
                    self.core.load(&key, value.as_deref(), None).expect("our own bytes");
                }
                self.with_ctx(Transactions::lead);
            }
        }
    }

    fn end(&mut self, client: usize, commit: bool) {
        let Some(producer) = self.producer(client) else { return };
        let client_version = self.version;
        let Some(Response::Producer(answer)) =
            self.decide(Command::End(EndTxn { producer, commit, client_version }))
        else {
            panic!("EndTxn is answered at once")
        };
        if answer.error == ErrorCode::NONE {
            let epoch = if client_version == 2 {
                (answer.producer_id, answer.producer_epoch)
            } else {
                self.clients[client].expect("it has one")
            };
            self.clients[client] = Some(epoch);
            if commit {
                self.committed.insert(epoch);
            }
        }
    }

    fn state(&mut self) -> Option<State> {
        match self.decide(Command::Describe(ID.into())) {
            Some(Response::Described(transaction)) => transaction.map(|transaction| transaction.state),
            other => panic!("not a description: {other:?}"),
        }
    }
}

proptest! {
    /// With an epoch bump for every transaction, the epoch identifies the transaction.
    #[test]
    fn every_transaction_has_one_outcome(events in prop::collection::vec(event(), 1..80)) {
        let mut world = World::new(2);
        for event in &events {
            world.run(event);
        }
        // The partitions write all markers, and the last transaction times out.
        for _ in 0..2 {
            while !world.markers.is_empty() {
                world.run(&Event::Write(9));
            }
            world.run(&Event::Pass(2_000));
        }
        while !world.markers.is_empty() {
            world.run(&Event::Write(9));
        }
        let state = world.state();
        prop_assert!(!state.is_some_and(|state| state.is_prepared() || state == State::Ongoing), "{state:?}");
        for epoch in &world.committed {
            prop_assert!(world.outcomes.get(epoch) != Some(&false), "{epoch:?} was aborted after its commit");
        }
    }
}
