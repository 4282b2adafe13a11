//! DeleteRecords (21), versions 0–2 (KIP-107).
//!
//! Advances the log start offset of partitions to the given offset, or to the high watermark if that offset
//! is -1. The response is sent once all replicas on active brokers have advanced their log start offset, and
//! reports the lowest of these offsets (the low watermark). The segments below it are deleted later by
//! retention.
//!
//! Versions: 2 is flexible.

use std::collections::BTreeMap;

use ottla_codec::messages::{
    delete_records_request::DeleteRecordsPartition,
    delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};
use ottla_replica_manager::{PendingAck, Replica};
use ottla_types::{Offset, is_protected_topic};

use crate::{
    api::ottla_schemas::is_owned_by_registry,
    prelude::*,
    topics::{
        topic_key::TopicKey,
        topic_ref::{TopicRef, not_hosted_error},
    },
};

/// Low watermark of a response with an error.
const NO_LOW_WATERMARK: Offset = -1;

pub(crate) struct DeleteRecords {
    pub(crate) replicas: Arc<ReplicaManager>,
}

/// The leader replica whose records were deleted, and its low watermark right after the deletion.
type Deleted = (Arc<Replica>, Offset);

/// The result for one partition.
type PartitionDeletion = (TopicKey, i32, Result<Deleted, ErrorCode>);

impl DeleteRecords {
    /// Deletes records and syncs the new log start offsets to disk, which blocks the thread. Returns a
    /// pending acknowledgement for each successful deletion.
    fn delete(
        &self,
        offsets: BTreeMap<(TopicKey, i32), Offset>,
    ) -> (Vec<PartitionDeletion>, Vec<PendingAck>) {
        let lookup: Vec<_> = offsets.keys().map(|(topic, partition)| self.find(topic, *partition)).collect();
        let permitted = lookup.iter().zip(offsets.values());
        let deletions: Vec<(&Replica, Offset)> =
            permitted.filter_map(|(lookup, before)| Some((&**lookup.as_ref().ok()?, *before))).collect();
        let mut results = self.replicas.delete_records(&deletions).into_iter();
        let mut pending_acks = Vec::with_capacity(deletions.len());
        let mut outcome = |replica: Arc<Replica>| {
            let pending_ack: PendingAck = results.next().expect("a result for each deletion")?;
            pending_acks.push(pending_ack);
            let low_watermark = replica.low_watermark();
            Ok((replica, low_watermark))
        };
        let outcomes = offsets.into_keys().zip(lookup);
        let outcomes =
            outcomes.map(|((topic, partition), lookup)| (topic, partition, lookup.and_then(&mut outcome)));
        (outcomes.collect(), pending_acks)
    }

    /// Returns this broker's replica, unless clients may not delete records of the topic.
    fn find(&self, topic: &str, partition: i32) -> Result<Arc<Replica>, ErrorCode> {
        let image = self.replicas.image();
        let image_topic = TopicRef::Name(topic).find(&image)?;
        let Some(replica) = self.replicas.topic(topic).and_then(|topic| topic.partition(partition).cloned())
        else {
            return Err(not_hosted_error(image_topic, partition));
        };
        if is_protected_topic(topic) || is_owned_by_registry(&self.replicas, topic) {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        Ok(replica)
    }
}

impl Handler for DeleteRecords {
    type Request = DeleteRecordsRequest;
    type Response = DeleteRecordsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let topics = &mut request.topics;
        let denied = ctx.take_denied(Operation::Delete, topics, |topic| Resource::topic(&topic.name));
        Authorization::without(denied, |response: &mut DeleteRecordsResponse, denied| {
            let refused = |partition: &DeleteRecordsPartition| {
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index)
                    .with_low_watermark(NO_LOW_WATERMARK)
                    .with_error_code(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0)
            };
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(refused).collect();
                DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
            }));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let timeout = millis(request.timeout_ms);
        // If the request names a partition twice, the last offset wins.
        let mut offsets = BTreeMap::new();
        for topic in request.topics {
            let name = TopicKey::from(topic.name);
            for partition in topic.partitions {
                offsets.insert((name.clone(), partition.partition_index), partition.offset);
            }
        }
        let (deletions, pending_acks) = self.delete(offsets);
        if pending_acks.iter().all(|pending_ack| pending_ack.ready().is_some()) {
            let codes = pending_acks.iter().filter_map(PendingAck::ready).collect();
            return Reply::Now(response(deletions, codes));
        }
        Reply::later(async move {
            let codes = PendingAck::wait_all(&pending_acks, timeout).await;
            response(deletions, codes)
        })
    }
}

/// `codes` are the results of the successful deletions, in their order.
fn response(deletions: Vec<PartitionDeletion>, codes: Vec<ErrorCode>) -> DeleteRecordsResponse {
    let mut codes = codes.into_iter();
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::new();
    let mut last = None;
    for (name, partition, deleted) in deletions {
        let (code, low_watermark) = match deleted {
            Err(code) => (code, NO_LOW_WATERMARK),
            Ok((replica, low_watermark)) => match codes.next().unwrap_or(ErrorCode::NONE) {
                ErrorCode::NONE => (ErrorCode::NONE, replica.low_watermark()),
                ErrorCode::REQUEST_TIMED_OUT => (ErrorCode::REQUEST_TIMED_OUT, low_watermark),
                code => (code, NO_LOW_WATERMARK),
            },
        };
        let result = DeleteRecordsPartitionResult::default()
            .with_partition_index(partition)
            .with_low_watermark(low_watermark)
            .with_error_code(code.0);
        if last.as_ref() != Some(&name) {
            topics.push(DeleteRecordsTopicResult::default().with_name(TopicName::clone(&name)));
            last = Some(name);
        }
        topics.last_mut().expect("the topic has an entry").partitions.push(result);
    }
    DeleteRecordsResponse::default().with_topics(topics)
}
