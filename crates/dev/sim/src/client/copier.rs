//! A client that copies records from one partition to several others, each exactly once.
//!
//! The client writes the copies and its position in a transaction, and aborts some transactions. Two clients
//! share each transactional id, so they fence each other. Some use the protocol from before
//! `transaction.version` 2.

use std::{collections::BTreeMap, sync::Arc};

use ottla_groups::{self as groups, CommitPartition, CommitTopic, FetchTopic, OffsetCommit};
use ottla_metadata::feature;
use ottla_transactions::{AddPartitions, Command, EndTxn, InitProducerId, Producer, Response};
use ottla_types::{
    ErrorCode, Millis, NodeId, OFFSETS_TOPIC, Offset, TRANSACTIONS_TOPIC, TopicId, TopicPartition,
    TopicPartitionId,
};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, SimulationState, fetch_offsets};
use crate::{
    InjectedBug,
    broker::Write,
    env::{Addr, Env, Observation},
    log::{Batch, Payload, new_batch_info},
    message::{FetchPartition, Message, Reader},
};

/// The topic that the clients read.
pub(crate) const INPUT: &str = "originals";
/// The topic that the clients write to.
pub(crate) const OUTPUT: &str = "copies";
/// The group of the committed positions.
pub(crate) const GROUP: &str = "copiers";
/// `transaction.timeout.ms`.
const TIMEOUT_MS: i32 = 1_500;
/// Backoff before a request is retried after an error.
const RETRY_MS: i64 = 30;

/// A request that is retried until it succeeds.
#[derive(Clone, Debug)]
enum Call {
    Init,
    /// Reads the committed position.
    FetchOffset,
    Read,
    /// AddPartitionsToTxn and AddOffsetsToTxn, only in the old protocol.
    AddPartitions,
    Produce(TopicPartitionId, Batch),
    CommitOffset,
    End {
        commit: bool,
    },
}

#[derive(Debug)]
struct Pending {
    call: Call,
    asked: Option<(u64, Millis, Addr)>,
}

#[derive(Debug)]
pub(crate) struct Copier {
    transactional_id: Arc<str>,
    partition: i32,
    /// True if the client supports `transaction.version` 2.
    supports_v2: bool,
    cluster: MetadataCache,
    producer: (i64, i16),
    /// True if the producer uses `transaction.version` 2: each transaction has its own epoch.
    uses_v2: bool,
    sequences: BTreeMap<TopicPartitionId, i32>,
    position: Offset,
    /// The number of the current transaction, which is unique among all clients.
    transaction: u64,
    /// The position that the transaction commits.
    next_position: Offset,
    /// Copies that are not written yet.
    copies: Vec<(TopicPartitionId, Batch)>,
    aborts: bool,
    calls: Vec<Pending>,
    next: Millis,
}

impl Copier {
    pub(crate) fn new(partition: i32, supports_v2: bool) -> Self {
        Self {
            transactional_id: format!("copier-{partition}").into(),
            partition,
            supports_v2,
            cluster: MetadataCache::new(),
            producer: (-1, -1),
            uses_v2: false,
            sequences: BTreeMap::new(),
            position: 0,
            transaction: 0,
            next_position: 0,
            copies: Vec::new(),
            aborts: false,
            calls: vec![Pending { call: Call::Init, asked: None }],
            next: Millis(0),
        }
    }

    pub(crate) fn on_message(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        from: Addr,
        message: Message,
    ) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::Disconnected => self.disconnected(env, from),
            Message::TransactionAnswer { id, .. }
            | Message::GroupAnswer { id, .. }
            | Message::Produced { id, .. }
            | Message::Fetched { id, .. } => {
                if let Some(at) =
                    self.calls.iter().position(|it| it.asked.is_some_and(|(asked, ..)| asked == id))
                {
                    let call = self.calls.remove(at).call;
                    if let Err(error) = self.answered(env, (from, id), &call, message) {
                        self.failed(env, call, error);
                    }
                }
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    /// Retries the requests to a broker after its connection was closed.
    ///
    /// In the old protocol, offset commits and EndTxn are retried only when the first request can no longer
    /// arrive, because a delayed request would take effect in the next transaction (KIP-890).
    fn disconnected(&mut self, env: &Env<'_>, from: Addr) {
        self.cluster.disconnected(env.now);
        for it in &mut self.calls {
            let waits = !self.uses_v2 && matches!(it.call, Call::CommitOffset | Call::End { .. });
            if let Some((_, deadline, to)) = &mut it.asked
                && *to == from
                && !waits
            {
                *deadline = env.now;
            }
        }
    }

    fn answered(
        &mut self,
        env: &mut Env<'_>,
        (from, id): (Addr, u64),
        call: &Call,
        message: Message,
    ) -> Result<(), ErrorCode> {
        match (call, message) {
            (Call::Init, Message::TransactionAnswer { answer, .. }) => {
                self.producer = producer_of(*answer?)?;
                self.sequences.clear();
                self.start(Call::FetchOffset);
            }
            (Call::FetchOffset, Message::GroupAnswer { answer, .. }) => {
                let groups::GroupResponse::OffsetFetch(fetched) = *answer? else {
                    return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
                };
                check(fetched.error)?;
                let one = &fetched.topics[0].partitions[0];
                check(one.error)?;
                let group = GROUP.into();
                let topic = INPUT.into();
                env.note(Observation::OffsetFetched {
                    id,
                    from,
                    group,
                    topic,
                    partition: one.partition,
                    offset: one.offset,
                });
                self.position = (one.offset - Offset::from(env.has_bug(InjectedBug::CopyAgain))).max(0);
                self.start(Call::Read);
            }
            (Call::Read, Message::Fetched { partitions, .. }) => {
                let found = &partitions[0];
                if found.error != ErrorCode::OFFSET_OUT_OF_RANGE {
                    check(found.error)?;
                }
                // Deleted and lost offsets are copied too, so that no check depends on what happens to the
                // original records.
                let end = found.batches.last().map_or(found.log_start, |last| last.info.last_offset + 1);
                let records: Vec<Offset> = (self.position..end).collect();
                self.next = env.now.plus(if found.error.is_ok() { 5 } else { CLIENT_TIMEOUT_MS });
                if records.is_empty() { self.start(Call::Read) } else { self.begin(env, &records) }
            }
            (Call::AddPartitions, Message::TransactionAnswer { answer, .. }) => {
                let Response::Partitions(errors) = *answer? else {
                    return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
                };
                errors.into_iter().try_for_each(check)?;
                self.write();
            }
            (Call::Produce(tp, batch), Message::Produced { result, .. }) => {
                let base_offset = result?;
                env.note(Observation::Acked {
                    tp: *tp,
                    base_offset,
                    content: batch.content_id,
                    sent: batch.info,
                    from,
                });
                self.written(env);
            }
            (Call::CommitOffset, Message::GroupAnswer { answer, .. }) => {
                let groups::GroupResponse::OffsetCommit(committed) = *answer? else {
                    return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
                };
                check(committed.error)?;
                committed.topics.into_iter().flatten().try_for_each(check)?;
                self.written(env);
            }
            (Call::End { commit }, Message::TransactionAnswer { answer, .. }) => {
                let next = producer_of(*answer?)?;
                self.ended(env, *commit, next);
            }
            _ => {}
        }
        Ok(())
    }

    fn start(&mut self, call: Call) {
        self.calls = vec![Pending { call, asked: None }];
    }

    /// Plans a transaction with a copy of each record.
    fn begin(&mut self, env: &mut Env<'_>, records: &[Offset]) {
        let image = Arc::clone(&self.cluster.image);
        let Some(output) = image.topic(OUTPUT) else { return self.start(Call::Read) };
        self.transaction = env.id();
        self.next_position = records.last().expect("there are records") + 1;
        env.note(Observation::TransactionBegins {
            transaction: self.transaction,
            producer: self.producer,
            partition: self.partition,
            originals: self.position..self.next_position,
        });
        self.aborts = env.rng.permille(250);
        self.copies.clear();
        for index in 0..output.partition_count() {
            let to_here =
                |offset: &&Offset| **offset % i64::from(output.partition_count()) == i64::from(index);
            let from: Vec<_> =
                records.iter().filter(to_here).map(|offset| (self.partition, *offset)).collect();
            if !from.is_empty() {
                let tp = TopicPartitionId { topic: output.id, partition: index };
                let count = i32::try_from(from.len()).expect("few");
                let sequence = self.sequences.entry(tp).or_default();
                let mut metadata =
                    new_batch_info((self.producer.0, self.producer.1, *sequence), count, env.wall);
                metadata.transactional = true;
                *sequence += count;
                let payload = Arc::new(Payload::Copies { transaction: self.transaction, from });
                self.copies.push((tp, Batch::new(metadata, tp, env.id(), payload)));
            }
        }
        if self.uses_v2 { self.write() } else { self.start(Call::AddPartitions) }
    }

    fn write(&mut self) {
        let copies = self.copies.drain(..).map(|(tp, batch)| Call::Produce(tp, batch));
        let calls = copies.chain([Call::CommitOffset]);
        self.calls = calls.map(|call| Pending { call, asked: None }).collect();
    }

    /// Ends the transaction after its last write. Some transactions are aborted or abandoned earlier.
    fn written(&mut self, env: &mut Env<'_>) {
        if env.rng.permille(15) {
            self.restart(env);
        } else if self.calls.is_empty() || (self.aborts && env.rng.permille(300)) {
            self.end(!self.aborts);
        }
    }

    fn end(&mut self, commit: bool) {
        if !self.calls.is_empty() {
            // Writes in flight may arrive after the transaction has ended. In the old protocol, leaders
            // reject them only if the producer has a new epoch, so `ended` requests one if `sequences` is
            // empty.
            self.sequences.clear();
        }
        self.start(Call::End { commit });
    }

    fn ended(&mut self, env: &mut Env<'_>, commit: bool, next: (i64, i16)) {
        env.note(Observation::TransactionEnded { transaction: self.transaction, commit });
        if commit {
            self.position = self.next_position;
        }
        if self.uses_v2 {
            self.producer = next;
            self.sequences.clear();
        }
        let needs_epoch = !self.uses_v2 && self.sequences.is_empty();
        self.start(if needs_epoch { Call::Init } else { Call::Read });
        if env.rng.permille(30) {
            self.restart(env);
        }
    }

    /// Simulates a restart of the client's process.
    fn restart(&mut self, env: &mut Env<'_>) {
        let pause = env.rng.between(100, 2_500);
        self.next = env.now.plus(pause);
        self.start(Call::Init);
    }

    fn failed(&mut self, env: &mut Env<'_>, call: Call, error: ErrorCode) {
        env.trace_line(|| format!("{call:?} failed: {error}"));
        self.cluster.mark_stale();
        match (error, &call) {
            (
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::NOT_COORDINATOR
                | ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::CONCURRENT_TRANSACTIONS
                | ErrorCode::UNSTABLE_OFFSET_COMMIT
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                | ErrorCode::UNKNOWN_TOPIC_ID,
                _,
            ) => {
                self.next = env.now.plus(RETRY_MS);
                self.calls.push(Pending { call, asked: None });
            }
            (_, Call::Produce(..) | Call::CommitOffset)
                if !matches!(error, ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) =>
            {
                self.sequences.clear();
                self.start(Call::End { commit: false });
            }
            _ => self.restart(env),
        }
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        for it in &mut self.calls {
            if it.asked.take_if(|(_, deadline, _)| *deadline <= env.now).is_some() {
                self.next = self.next.max(env.now.plus(RETRY_MS));
                self.cluster.mark_stale();
            }
        }
        if self.next > env.now {
            return;
        }
        if known.draining && self.is_idle() {
            self.next = env.now.plus(1_000);
            return;
        }
        for at in 0..self.calls.len() {
            if self.calls[at].asked.is_none() {
                let id = env.id();
                let call = self.calls[at].call.clone();
                let Some((to, message)) = self.request(env, id, call) else {
                    self.next = env.now.plus(RETRY_MS);
                    return self.cluster.mark_stale();
                };
                env.send(to, message);
                self.calls[at].asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS), to));
            }
        }
    }

    /// Returns a request and the broker that serves it.
    fn request(&mut self, env: &mut Env<'_>, id: u64, call: Call) -> Option<(NodeId, Message)> {
        let image = Arc::clone(&self.cluster.image);
        let (at, coordinator) = image.coordinator_of(TRANSACTIONS_TOPIC, &self.transactional_id)?;
        let (group, group_coordinator) = image.coordinator_of(OFFSETS_TOPIC, GROUP)?;
        let client_version = if self.uses_v2 { 2 } else { 0 };
        let producer = Producer {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
        };
        let to_coordinator = |command| {
            (coordinator, Message::Transaction { id, partition: at.partition, command: Box::new(command) })
        };
        let write = |to, producer, write| {
            (to, Message::Write { id, producer, adds: client_version == 2, write: Box::new(write) })
        };
        Some(match call {
            Call::Init => {
                self.uses_v2 = self.supports_v2 && image.features.level(feature::TRANSACTION_VERSION) >= 2;
                to_coordinator(Command::InitProducerId(InitProducerId {
                    transactional_id: self.transactional_id.clone(),
                    timeout_ms: TIMEOUT_MS,
                    expected: None,
                }))
            }
            Call::AddPartitions => {
                let outputs = self.copies.iter().map(|(tp, _)| TopicPartition::new(OUTPUT, tp.partition));
                let partitions =
                    outputs.chain([TopicPartition::new(OFFSETS_TOPIC, group.partition)]).collect();
                to_coordinator(Command::AddPartitions(AddPartitions {
                    producer,
                    partitions,
                    client_version,
                    should_wait: true,
                }))
            }
            Call::End { commit } => to_coordinator(Command::End(EndTxn { producer, commit, client_version })),
            Call::Produce(tp, batch) => write(self.cluster.leader(tp)?, producer, Write::Batch(tp, batch)),
            Call::CommitOffset => {
                write(group_coordinator, producer, Write::Offsets(self.offsets(image.topic(INPUT)?.id)))
            }
            Call::FetchOffset => {
                let topic = FetchTopic {
                    name: INPUT.into(),
                    topic_id: TopicId::ZERO,
                    partitions: vec![self.partition],
                };
                let fetch = fetch_offsets(GROUP.into(), topic);
                env.note(Observation::OffsetsAsked { id, stable: true });
                let command = Box::new(fetch);
                (group_coordinator, Message::Group { id, partition: group.partition, command })
            }
            Call::Read => {
                let tp = TopicPartitionId { topic: image.topic(INPUT)?.id, partition: self.partition };
                let asked = FetchPartition::of_consumer(tp, self.position);
                (
                    self.cluster.leader(tp)?,
                    Message::Fetch { id, reader: Reader::Consumer, partitions: vec![asked] },
                )
            }
        })
    }

    /// Returns the offset commit for the position after this transaction. Its metadata is the transaction's
    /// number. Like the router, it adds the topic's id.
    fn offsets(&self, topic_id: TopicId) -> OffsetCommit {
        let partition = CommitPartition {
            partition: self.partition,
            offset: self.next_position,
            leader_epoch: -1,
            metadata: self.transaction.to_string().into(),
        };
        OffsetCommit {
            group_id: GROUP.into(),
            generation_id: -1,
            member_id: "".into(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_member_epochs: false,
            topics: vec![CommitTopic { name: INPUT.into(), topic_id, partitions: vec![partition] }],
        }
    }

    /// True between two transactions.
    fn is_idle(&self) -> bool {
        self.calls.iter().all(|it| matches!(it.call, Call::Init | Call::FetchOffset | Call::Read))
    }

    pub(crate) fn deadline(&self) -> Millis {
        let asked = self.calls.iter().filter_map(|it| it.asked.map(|(_, deadline, _)| deadline));
        let unasked = self.calls.iter().any(|it| it.asked.is_none()).then_some(self.next);
        asked.chain(unasked).chain(self.cluster.deadline()).min().expect("there is always a call")
    }

    pub(crate) fn unfinished(&self) -> Option<String> {
        (!self.is_idle()).then(|| format!("{} still waits for {:?}", self.transactional_id, self.calls))
    }
}

fn check(error: ErrorCode) -> Result<(), ErrorCode> {
    if error.is_ok() { Ok(()) } else { Err(error) }
}

/// Extracts the producer id and epoch from a response.
fn producer_of(answer: Response) -> Result<(i64, i16), ErrorCode> {
    let Response::Producer(answer) = answer else { return Err(ErrorCode::UNKNOWN_SERVER_ERROR) };
    check(answer.error)?;
    Ok((answer.producer_id, answer.producer_epoch))
}
