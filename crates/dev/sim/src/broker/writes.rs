//! The partition leader's side of transactions: it verifies writes with the coordinator, and writes markers.
//!
//! Simulates the handlers of Produce, TxnOffsetCommit and WriteTxnMarkers without threads.

use std::collections::BTreeMap;

use ottla_groups::{EndTransaction, Groups, OffsetCommit, TxnOffsetCommit};
use ottla_replica_core::AppendRefusal;
use ottla_state_machine::{CoreRequest as _, Marker};
use ottla_transactions::{
    AddPartitions, Command, Markers, PendingMarkers, Producer, Response, VerifyPartitions,
};
use ottla_types::{
    ErrorCode, LeaderEpoch, OFFSETS_TOPIC, ProducerId, TRANSACTIONS_TOPIC, TopicPartition, TopicPartitionId,
};

use super::{
    Broker, InFlightRequest, ReplyTo, ResponseHandler,
    coordinator::{ShardId, marker_batch},
    transactions::MarkerResult,
};
use crate::{InjectedBug, env::Env, log::Batch, message::Message, replica::PendingAck};

/// A transactional write.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    /// Produce.
    Batch(TopicPartitionId, Batch),
    /// TxnOffsetCommit.
    Offsets(OffsetCommit),
}

/// A write that waits for its transaction's coordinator.
pub(super) struct UnverifiedWrite {
    client: ReplyTo,
    producer: Producer,
    write: Write,
    tp: TopicPartitionId,
    verification: u64,
}

/// A WriteTxnMarkers request of another broker.
pub(super) struct MarkerWrite {
    client: ReplyTo,
    /// The markers that this broker is appending, by the id of each append.
    missing: BTreeMap<u64, (ProducerId, TopicPartition)>,
    results: Vec<MarkerResult>,
}

impl Broker {
    /// Serves a transactional Produce or a TxnOffsetCommit. If `adds` is true, the leader adds the partition
    /// to the transaction. Otherwise the client has already done so, and the leader only verifies it.
    pub(super) fn write(
        &mut self,
        env: &mut Env<'_>,
        client: ReplyTo,
        producer: Producer,
        adds: bool,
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
            Some((
                replica.tp,
                replica.partition.begin_verification(producer.producer_id, producer.producer_epoch)?,
            ))
        }) else {
            return self.write_verified(env, client, &producer, write);
        };
        let coordinator = self.image.coordinator_of(TRANSACTIONS_TOPIC, &producer.transactional_id);
        let (at, coordinator) = coordinator.map_or((0, self.id), |(at, leader)| (at.partition, leader));
        let joining = UnverifiedWrite { client, producer, write, tp, verification };
        if env.has_bug(InjectedBug::SkipVerification) {
            let answer = Ok(Box::new(Response::Partitions(vec![ErrorCode::NONE])));
            return self.verification_answered(env, joining, Message::TransactionAnswer { id: 0, answer });
        }
        let topic = self.image.topic_by_id(tp.topic).expect("the topic of a replica exists");
        let partitions = vec![TopicPartition::new(topic.name.clone(), tp.partition)];
        let producer = joining.producer.clone();
        let command = if adds {
            Command::AddPartitions(AddPartitions {
                producer,
                partitions,
                client_version: 2,
                should_wait: false,
            })
        } else {
            Command::VerifyPartitions(VerifyPartitions { producer, partitions })
        };
        let request = |id| Message::Transaction { id, partition: at, command: Box::new(command) };
        self.requests.push((
            InFlightRequest::send(env, coordinator, request),
            ResponseHandler::Write(Box::new(joining)),
        ));
    }

    /// Handles the transaction coordinator's response to the leader's request to add or verify a partition.
    pub(super) fn verification_answered(
        &mut self,
        env: &mut Env<'_>,
        joining: UnverifiedWrite,
        response: Message,
    ) {
        let UnverifiedWrite { client: (to, id), producer, write, tp, verification } = joining;
        let answer = match response {
            Message::TransactionAnswer { answer: Ok(answer), .. } => match *answer {
                Response::Partitions(errors) => errors[0],
                _ => ErrorCode::UNKNOWN_SERVER_ERROR,
            },
            Message::TransactionAnswer { answer: Err(error), .. } => error,
            _ => ErrorCode::NETWORK_EXCEPTION,
        };
        let producer_id = producer.producer_id;
        let epoch = producer.producer_epoch;
        let Some(replica) = self.replicas.get_mut(&tp) else { return };
        match (replica.partition.verification_result(producer_id, epoch, verification, answer), write) {
            (ErrorCode::NONE, write) => self.write_verified(env, (to, id), &producer, write),
            (error, Write::Batch(..)) => env.send(to, Message::Produced { id, result: Err(error) }),
            (error, Write::Offsets(_)) => env.send(to, Message::GroupAnswer { id, answer: Err(error) }),
        }
        if let Some(replica) = self.replicas.get_mut(&tp)
            && let Some(verifications) = replica.partition.verifications_mut()
        {
            verifications.finish(producer_id, epoch, verification);
        }
    }

    fn write_verified(&mut self, env: &mut Env<'_>, client: ReplyTo, producer: &Producer, write: Write) {
        match write {
            Write::Batch(tp, batch) => self.produce(env, client, (0, tp), &batch),
            Write::Offsets(commit) => {
                let group = self.image.coordinator_of(OFFSETS_TOPIC, &commit.group_id);
                let partition = group.map_or(-1, |(tp, _)| tp.partition);
                let command = if env.has_bug(InjectedBug::CommitOffsetsEarly) {
                    commit.command()
                } else {
                    TxnOffsetCommit { producer: (producer.producer_id, producer.producer_epoch), commit }
                        .command()
                };
                self.submit::<Groups>(env, client, partition, command);
            }
        }
    }

    /// Serves WriteTxnMarkers. Each marker has the epoch of its coordinator.
    pub(super) fn write_markers(
        &mut self,
        env: &mut Env<'_>,
        client: ReplyTo,
        markers: Vec<(LeaderEpoch, PendingMarkers<ShardId>)>,
    ) {
        let mut missing = BTreeMap::new();
        for (coordinator_epoch, PendingMarkers { markers, partitions, .. }) in markers {
            let Markers { producer, commit, client_version, .. } = &*markers;
            let marker = Marker { commit: *commit, coordinator_epoch, transaction_version: *client_version };
            let end = EndTransaction { producer: (producer.producer_id, producer.producer_epoch), marker };
            for partition in partitions {
                let id = env.id();
                missing.insert(id, (producer.producer_id, partition.clone()));
                self.write_marker(env, id, &partition, end.clone());
            }
        }
        self.writing.push(MarkerWrite { client, missing, results: Vec::new() });
    }

    /// Writes one marker. The result is sent as a message to this broker itself.
    fn write_marker(&mut self, env: &mut Env<'_>, id: u64, name: &TopicPartition, end: EndTransaction) {
        let to = self.id;
        if env.has_bug(InjectedBug::MarkerLost) && env.rng.permille(200) {
            return env.send(to, Message::Produced { id, result: Ok(0) });
        }
        if *name.topic == *OFFSETS_TOPIC {
            return self.submit::<Groups>(env, (to, id), name.partition, end.command());
        }
        let appended = self.id_of(name).and_then(|tp| self.replica(tp)).map(|(replica, log)| {
            let (origin, batch) = marker_batch(env, replica.tp, end.producer, end.marker);
            replica.append(env, log, batch, (origin, |base| PendingAck::Produce((to, id), base)))
        });
        if let Err(code) = appended.unwrap_or(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)) {
            // A mirrored partition accepts no markers. Report success, so that the coordinator does not retry
            // forever.
            let result = if code == AppendRefusal::Mirrored.code() { Ok(0) } else { Err(code) };
            env.send(to, Message::Produced { id, result });
        }
    }

    /// Records the result of a marker, and responds to the request once all its markers have results.
    pub(super) fn marker_written(&mut self, env: &mut Env<'_>, id: u64, error: ErrorCode) {
        for writing in &mut self.writing {
            writing.results.extend(writing.missing.remove(&id).map(|key| (key, error)));
        }
        for MarkerWrite { client, results, .. } in self.writing.extract_if(.., |it| it.missing.is_empty()) {
            env.send(client.0, Message::MarkersWritten { id: client.1, results });
        }
    }
}
