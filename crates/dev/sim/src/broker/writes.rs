//! Leaders of partitions in transactions: verified writes, and markers.
//!
//! Simulates the handlers of Produce, TxnOffsetCommit and WriteTxnMarkers without threads.

use ottla_groups::{EndTransaction, Groups, OffsetCommit, TxnOffsetCommit};
use ottla_state_machine::{Ask as _, Marker};
use ottla_transactions::{AddPartitions, Answer, Command, Markers, Producer, Unwritten, VerifyPartitions};
use ottla_types::{
    ErrorCode, LeaderEpoch, Millis, NodeId, OFFSETS_TOPIC, ProducerId, TRANSACTIONS_TOPIC, TopicPartition,
    TopicPartitionId,
};

use super::{
    Broker, REQUEST_TIMEOUT_MS,
    coordinator::{ShardId, marker_batch},
    transactions::MarkerResult,
};
use crate::{
    PlantedFault,
    disk::Disk,
    env::{Addr, Env},
    log::Batch,
    message::Message,
    replica::Ticket,
};

/// A write of a transaction.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    /// Produce.
    Batch(TopicPartitionId, Batch),
    /// TxnOffsetCommit.
    Offsets(OffsetCommit),
}

/// A write that waits for its transaction's coordinator.
pub(super) struct Joining {
    client: (Addr, u64),
    producer: Producer,
    write: Write,
    tp: TopicPartitionId,
    verification: u64,
    pub(super) coordinator: NodeId,
    pub(super) deadline: Millis,
}

/// A WriteTxnMarkers request of another broker.
pub(super) struct Writing {
    from: Addr,
    missing: usize,
    results: Vec<MarkerResult>,
}

impl Broker {
    /// Serves Produce and TxnOffsetCommit. If `adds` is false, the client has added the partition to the
    /// transaction.
    pub(super) fn write(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        client: (Addr, u64),
        (producer, adds): (Producer, bool),
        write: Write,
    ) {
        let tp = match &write {
            Write::Batch(tp, _) => Some(*tp),
            Write::Offsets(commit) => {
                self.image.coordinator_of(OFFSETS_TOPIC, &commit.group_id).map(|(tp, _)| tp)
            }
        };
        let replica = tp.and_then(|tp| self.replicas.get_mut(&tp));
        let Some((tp, verification)) = replica.and_then(|replica| {
            Some((replica.tp, replica.partition.verify(producer.producer_id, producer.producer_epoch)?))
        }) else {
            return self.write_verified(env, disk, client, &producer, write);
        };
        let coordinator = self.image.coordinator_of(TRANSACTIONS_TOPIC, &producer.transactional_id);
        let id = env.id();
        let deadline = env.now.plus(REQUEST_TIMEOUT_MS);
        let (at, coordinator) = coordinator.map_or((0, self.id), |(at, leader)| (at.partition, leader));
        let joining = Joining { client, producer, write, tp, verification, coordinator, deadline };
        if env.has(PlantedFault::SkipVerification) {
            self.transaction_parts.joining.insert(id, joining);
            return self.joined(env, disk, id, Ok(Box::new(Answer::Partitions(vec![ErrorCode::NONE]))));
        }
        let topic = self.image.topic_by_id(tp.topic).expect("the topic of a replica exists");
        let partitions = vec![TopicPartition::new(topic.name.clone(), tp.partition)];
        let producer = joining.producer.clone();
        let command = if adds {
            Command::AddPartitions(AddPartitions { producer, partitions, client_version: 2, waits: false })
        } else {
            Command::VerifyPartitions(VerifyPartitions { producer, partitions })
        };
        env.send(coordinator, Message::Transaction { id, partition: at, command: Box::new(command) });
        self.transaction_parts.joining.insert(id, joining);
    }

    /// Handles the answer of a transaction's coordinator to the leader of a partition.
    pub(super) fn joined(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        id: u64,
        answer: Result<Box<Answer>, ErrorCode>,
    ) {
        let Some(joining) = self.transaction_parts.joining.remove(&id) else { return };
        let Joining { client, producer, write, tp, verification, .. } = joining;
        let answer = match answer.map(|answer| *answer) {
            Ok(Answer::Partitions(errors)) => errors[0],
            Ok(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
            Err(error) => error,
        };
        let producer_id = producer.producer_id;
        let epoch = producer.producer_epoch;
        let Some(replica) = self.replicas.get_mut(&tp) else { return };
        match replica.partition.verifications().result(producer_id, epoch, verification, answer) {
            ErrorCode::NONE => self.write_verified(env, disk, client, &producer, write),
            error => env.send(
                client.0,
                match write {
                    Write::Batch(..) => Message::Produced { id: client.1, result: Err(error) },
                    Write::Offsets(_) => Message::GroupAnswer { id: client.1, answer: Err(error) },
                },
            ),
        }
        if let Some(replica) = self.replicas.get_mut(&tp)
            && let Some(verifications) = replica.partition.verifications_mut()
        {
            verifications.finish(producer_id, epoch, verification);
        }
    }

    fn write_verified(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        client: (Addr, u64),
        producer: &Producer,
        write: Write,
    ) {
        match write {
            Write::Batch(tp, batch) => self.produce(env, disk, client, (0, tp), &batch),
            Write::Offsets(commit) => {
                let group = self.image.coordinator_of(OFFSETS_TOPIC, &commit.group_id);
                let partition = group.map_or(-1, |(tp, _)| tp.partition);
                let command = if env.has(PlantedFault::CommitOffsetsEarly) {
                    commit.command()
                } else {
                    TxnOffsetCommit { producer: (producer.producer_id, producer.producer_epoch), commit }
                        .command()
                };
                self.submit::<Groups>(env, disk, client, partition, command);
            }
        }
    }

    /// Serves WriteTxnMarkers. Each marker has the epoch of its coordinator.
    pub(super) fn write_markers(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        (from, request): (Addr, u64),
        markers: Vec<(LeaderEpoch, Unwritten<ShardId>)>,
    ) {
        let mut missing = 0;
        for (coordinator_epoch, Unwritten { markers, partitions, .. }) in markers {
            let Markers { producer, commit, client_version, .. } = &*markers;
            let marker = Marker { commit: *commit, coordinator_epoch, transaction_version: *client_version };
            for partition in partitions {
                let id = env.id();
                missing += 1;
                let key = (producer.producer_id, partition.clone());
                self.transaction_parts.appending.insert(id, (request, key));
                let producer = (producer.producer_id, producer.producer_epoch);
                self.write_marker(env, disk, id, &partition, (producer, marker));
            }
        }
        self.transaction_parts.writing.insert(request, Writing { from, missing, results: Vec::new() });
    }

    /// Writes one marker. The answer goes to this broker.
    fn write_marker(
        &mut self,
        env: &mut Env<'_>,
        disk: &mut Disk,
        id: u64,
        partition: &TopicPartition,
        (producer, marker): ((ProducerId, i16), Marker),
    ) {
        let to = self.id;
        if env.has(PlantedFault::MarkerLost) && env.rng.permille(200) {
            return env.send(to, Message::Produced { id, result: Ok(0) });
        }
        if *partition.topic == *OFFSETS_TOPIC {
            let command = EndTransaction { producer, marker }.command();
            return self.submit::<Groups>(env, disk, (to, id), partition.partition, command);
        }
        let mut result = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if let Some(topic) = self.image.topic(&partition.topic) {
            let tp = TopicPartitionId { topic: topic.id, partition: partition.partition };
            let (origin, batch) = marker_batch(env, tp, producer, marker);
            self.with_replica(env, disk, tp, |replica, env, log| {
                let ticket = |base_offset| Ticket::Produce { to, id, base_offset };
                result = replica.append(env, log, batch, (origin, ticket));
                None
            });
        }
        if result.is_err() {
            env.send(to, Message::Produced { id, result });
        }
    }

    /// Notes the result of a marker. After the last marker, answers the request.
    pub(super) fn marker_written(&mut self, env: &mut Env<'_>, id: u64, error: ErrorCode) {
        let parts = &mut self.transaction_parts;
        let Some((request, key)) = parts.appending.remove(&id) else { return };
        let Some(writing) = parts.writing.get_mut(&request) else { return };
        writing.results.push((key, error));
        if writing.results.len() == writing.missing {
            let Writing { from, results, .. } = parts.writing.remove(&request).expect("it is there");
            env.send(from, Message::MarkersWritten { id: request, results });
        }
    }
}
