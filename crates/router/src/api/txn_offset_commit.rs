//! TxnOffsetCommit (28), versions 0–6: commits offsets of a group in a transaction (KIP-98).
//!
//! The offsets take effect only when the transaction commits, so the group's partition of
//! `__consumer_offsets` is part of the transaction. The transaction coordinator has to confirm this before
//! the first offsets are written.
//!
//! Versions: 2 has leader epochs; 3 has the group's member and generation (KIP-447); 4 may return
//! TRANSACTION_ABORTABLE; from 5 on, the coordinator adds the partition (KIP-890); 6 has topic ids, and the
//! errors of member epochs.

use ottla_codec::messages::{
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_commit_response::OffsetCommitResponseTopic,
    txn_offset_commit_request::TxnOffsetCommitRequestTopic,
    txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
};
use ottla_coordinator_manager::{
    groups::{OffsetCommit, OffsetCommitResult, TxnOffsetCommit as Commit},
    transactions::{Producer, Transactions},
};
use ottla_replica_manager::Verification;
use ottla_types::OFFSETS_TOPIC;

use super::offset_commit::{fill_in, merge_topics, refused, split_known_partitions};
use crate::{
    coordinators::{
        groups::{commit_reply, wait_for_commit},
        transactions::{add_or_verify_partitions, producer},
    },
    prelude::*,
    repeats::merge_repeats,
    topics::topic_ref::{TopicRef, take_refused},
};

pub(crate) struct TxnOffsetCommit {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) groups: Arc<Coordinators>,
    pub(crate) transactions: Arc<Coordinators<Transactions>>,
}

impl TxnOffsetCommit {
    /// Starts the verification of the group's partition. Returns `None` if the transaction already has
    /// offsets in that partition, if another broker leads it, or if its disk hangs.
    fn verify(&self, group: &str, producer: &Producer) -> Option<Verification> {
        let topic = self.replicas.topic(OFFSETS_TOPIC)?;
        topic
            .partition(self.groups.partition_of(group))?
            .verify(producer.producer_id, producer.producer_epoch)
    }
}

/// True if the client knows COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
fn knows_loading(version: i16) -> bool {
    version >= 2
}

/// True if the client knows TRANSACTION_ABORTABLE.
fn knows_abortable(version: i16) -> bool {
    version >= 4
}

/// True if the coordinator adds the partition to the transaction.
fn adds_partition(version: i16) -> bool {
    version >= 5
}

/// True if the client knows GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.
fn knows_member_epochs(version: i16) -> bool {
    version >= 6
}

fn has_topic_ids(version: i16) -> bool {
    version >= 6
}

impl Handler for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    type Response = TxnOffsetCommitResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=6;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let version = ctx.api_version;
        let refuse = move |topics: &[TxnOffsetCommitRequestTopic], code| {
            let topics: Vec<_> = topics.iter().map(as_offset_commit).collect();
            to_txn_response(version, OffsetCommitResponse::default().with_topics(refused(&topics, code)))
        };
        if let Err(code) = ctx.check(Operation::Write, Resource::transactional_id(&request.transactional_id))
        {
            return Authorization::refuse(refuse(&request.topics, code));
        }
        if !ctx.allows(Operation::Read, Resource::group(&request.group_id)) {
            return Authorization::refuse(refuse(&request.topics, ErrorCode::GROUP_AUTHORIZATION_FAILED));
        }
        let image = self.replicas.image();
        let denied = take_refused(&mut request.topics, |topic| {
            let named = TopicRef::new(has_topic_ids(version), TopicId(topic.topic_id), &topic.name);
            named.check(ctx, Operation::Read, &image)
        });
        Authorization::without(denied, move |response: &mut TxnOffsetCommitResponse, denied| {
            let denied = denied.into_iter().flat_map(|(topic, code)| refuse(&[topic], code).topics);
            response.topics = merge_repeats(
                std::mem::take(&mut response.topics).into_iter().chain(denied),
                |topic| (topic.topic_id, topic.name.clone()),
                |first, repeat| first.partitions.extend(repeat.partitions),
            );
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let topics: Vec<_> = request.topics.iter().map(as_offset_commit).collect();
        let (topics, mut response) =
            split_known_partitions(&self.replicas.image(), has_topic_ids(version), &topics);
        if topics.is_empty() {
            merge_topics(&mut response);
            return Reply::Now(to_txn_response(version, response));
        }
        if request.group_id.is_empty() {
            fill_in(&mut response, Err(ErrorCode::INVALID_GROUP_ID));
            return Reply::Now(to_txn_response(version, response));
        }
        let commit = OffsetCommit {
            group_id: shared(&request.group_id),
            generation_id: request.generation_id_or_member_epoch,
            member_id: shared(&request.member_id),
            group_instance_id: request.group_instance_id.as_ref().map(shared),
            retention_time_ms: None,
            knows_member_epochs: knows_member_epochs(version),
            topics,
        };
        let producer = producer(&request.transactional_id, request.producer_id, request.producer_epoch);
        let groups = self.groups.clone();
        let submit = move |ctx: &RequestContext, producer: &Producer| {
            let group = commit.group_id.clone();
            let producer = (producer.producer_id, producer.producer_epoch);
            groups.submit_for(Some(&ctx.creator()), &group, Commit { producer, commit })
        };
        let respond = move |outcome: Outcome<OffsetCommitResult>| {
            fill_in(&mut response, outcome);
            to_txn_response(version, response)
        };
        let Some(verification) = self.verify(&request.group_id, &producer) else {
            return commit_reply(&self.groups, submit(ctx, &producer)).map(respond);
        };
        let groups = self.groups.clone();
        let transactions = self.transactions.clone();
        let needs_coordinator =
            adds_partition(version) || self.replicas.config().transactions.partition_verification;
        let ctx = ctx.clone();
        Reply::later(async move {
            let verified = if needs_coordinator {
                add_or_verify_partitions(
                    &transactions,
                    producer.clone(),
                    vec![verification],
                    adds_partition(version),
                )
                .await
                .pop()
            } else {
                Some(Ok(verification))
            };
            let outcome = match verified {
                Some(Ok(verification)) => {
                    // `submit` appends the records before it returns, so the verification can be dropped
                    // then.
                    let pending = submit(&ctx, &producer);
                    drop(verification);
                    wait_for_commit(groups, pending).await
                }
                Some(Err(error)) => Err(error_of_transaction(error, version)),
                None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            };
            respond(outcome)
        })
        .before_next_request()
    }
}

/// Translates an error of the transaction coordinator into one that the client can handle.
fn error_of_transaction(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::TRANSACTION_ABORTABLE if !knows_abortable(version) => ErrorCode::INVALID_TXN_STATE,
        // Clients retry this error without looking up the group coordinator again.
        ErrorCode::NETWORK_EXCEPTION => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        // The group has moved during the verification. Only NOT_COORDINATOR makes clients look it up again.
        ErrorCode::NOT_LEADER_OR_FOLLOWER => ErrorCode::NOT_COORDINATOR,
        error => error,
    }
}

/// Converts a topic to the type of OffsetCommit, so that both APIs can share their code.
fn as_offset_commit(topic: &TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_committed_metadata(partition.committed_metadata.clone())
    });
    OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

/// Converts the response back from the type of OffsetCommit, replacing an error that old clients do not know.
fn to_txn_response(version: i16, response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let error = |code: i16| match ErrorCode(code) {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if !knows_loading(version) => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        error => error,
    };
    let topic = |topic: OffsetCommitResponseTopic| {
        let partitions = topic.partitions.iter().map(|partition| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error(partition.error_code).0)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
    };
    TxnOffsetCommitResponse::default().with_topics(response.topics.into_iter().map(topic).collect())
}
