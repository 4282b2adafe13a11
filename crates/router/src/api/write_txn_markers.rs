//! WriteTxnMarkers (27), versions 1–2: ends transactions in partitions that this broker leads (KIP-98).
//!
//! Transaction coordinators and `kafka-transactions.sh abort` send this request. Each partition gets a
//! marker, which is a control batch. On `__consumer_offsets`, the group coordinator writes the marker, and
//! the offsets of the transaction count from then on.
//!
//! Versions: 2 has the `transaction.version` of the transaction, so that late markers can be recognized
//! (KIP-1228).

use std::{collections::HashSet, ops::RangeInclusive, sync::Arc, time::Duration};

use futures::FutureExt;
use ottla_coordinator::{
    Coordinators, Marker, OwnMarkers, Pending,
    groups::{Answer, Command},
};
use ottla_protocol::messages::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    write_txn_markers_request::WritableTxnMarker,
    write_txn_markers_response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    },
};
use ottla_replica::{self as replica, ReplicaManager, Ticket, TransactionEnd};
use ottla_security::acl::{Operation, Resource};
use ottla_types::{ErrorCode, OFFSETS_TOPIC, ProducerEpoch, ProducerId};
use tokio::time::{Instant, timeout_at};

use crate::{
    Authorization, Handler, Reply, RequestContext, topics::topic_key::TopicKey, topics::topic_ref::TopicRef,
};

/// Longest wait until the in-sync replicas have the markers. Partitions without them then get
/// `REQUEST_TIMED_OUT`, and the transaction coordinator sends their markers again. The wait is limited,
/// because the coordinator sends no other markers to this broker before the response.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct WriteTxnMarkers {
    replicas: Arc<ReplicaManager>,
    groups: Arc<Coordinators>,
}

/// The marker of one partition.
enum Written {
    /// This handler has written the marker, or failed.
    Here(Result<Ticket, ErrorCode>),
    /// The group coordinator writes the marker.
    ByGroups(Pending),
}

impl WriteTxnMarkers {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, groups: Arc<Coordinators>) -> Self {
        Self { replicas, groups }
    }

    fn write(
        &self,
        topic: &str,
        partition: i32,
        producer: (ProducerId, ProducerEpoch),
        marker: Marker,
    ) -> Written {
        if producer.0 < 0 || producer.1 < 0 {
            return Written::Here(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
        if topic == OFFSETS_TOPIC {
            return Written::ByGroups(
                self.groups.submit_to(partition, Command::EndTransaction(producer, marker)),
            );
        }
        let end = TransactionEnd {
            marker: if marker.commit { replica::Marker::Commit } else { replica::Marker::Abort },
            coordinator_epoch: marker.coordinator_epoch,
        };
        let replica = self.replicas.topic(topic).and_then(|topic| topic.partition(partition).cloned());
        Written::Here(match replica {
            Some(replica) => replica.end_transaction(producer, end, marker.transaction_version),
            None => Err(TopicRef::Name(topic).absent(&self.replicas.image(), partition)),
        })
    }

    /// Writes all markers of a request before it returns. The response is ready when all in-sync replicas
    /// have the markers.
    fn write_all(
        &self,
        mut request: WriteTxnMarkersRequest,
    ) -> impl Future<Output = WriteTxnMarkersResponse> + Send + use<> {
        // Each partition gets one marker per producer, so that a small request cannot fill a log.
        let mut seen = HashSet::new();
        for marker in &mut request.markers {
            let producer = (marker.producer_id, marker.producer_epoch);
            for topic in &mut marker.topics {
                let name = TopicKey::from(topic.name.clone());
                topic.partition_indexes.retain(|index| seen.insert((producer, name.clone(), *index)));
            }
            marker.topics.retain(|topic| !topic.partition_indexes.is_empty());
        }
        request.markers.retain(|marker| !marker.topics.is_empty());
        let write = |wire: &WritableTxnMarker| -> Vec<Written> {
            let marker = Marker {
                commit: wire.transaction_result,
                coordinator_epoch: wire.coordinator_epoch,
                transaction_version: wire.transaction_version.into(),
            };
            let producer = (wire.producer_id.0, wire.producer_epoch);
            let partitions = wire
                .topics
                .iter()
                .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.as_str(), *index)));
            partitions.map(|(topic, index)| self.write(topic, index, producer, marker)).collect()
        };
        let written: Vec<Vec<Written>> = request.markers.iter().map(write).collect();
        async move {
            let deadline = Instant::now() + TIMEOUT;
            let mut markers = Vec::with_capacity(written.len());
            for (marker, written) in request.markers.into_iter().zip(written) {
                let mut errors = Vec::with_capacity(written.len());
                for partition in written {
                    let error = timeout_at(deadline, partition.error()).await;
                    errors.push(error.unwrap_or(ErrorCode::REQUEST_TIMED_OUT));
                }
                markers.push(result(marker, errors));
            }
            WriteTxnMarkersResponse::default().with_markers(markers)
        }
    }
}

/// Returns the function that writes the markers of this broker's coordinators to its own partitions. `groups`
/// write the markers of `__consumer_offsets`.
#[must_use]
pub fn own_markers(replicas: Arc<ReplicaManager>, groups: Arc<Coordinators>) -> Box<OwnMarkers> {
    let writer = WriteTxnMarkers::new(replicas, groups);
    Box::new(move |request| writer.write_all(request).map(Some).boxed())
}

impl Written {
    /// Returns the result after all in-sync replicas have the marker.
    async fn error(self) -> ErrorCode {
        match self {
            Self::Here(Err(error)) => error,
            Self::Here(Ok(ticket)) => ticket.done().await,
            Self::ByGroups(pending) => match pending.outcome().await {
                Ok(Answer::Done(error)) | Err(error) => error_of_groups(error),
                Ok(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
            },
        }
    }
}

impl Handler for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    type Response = WriteTxnMarkersResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const HAS_QUOTAS: bool = false;

    fn authorize(
        &self,
        ctx: &RequestContext,
        request: &mut WriteTxnMarkersRequest,
    ) -> Authorization<WriteTxnMarkersResponse> {
        // Operators may end transactions, too (KIP-664).
        if ctx.would_allow(Operation::Alter, Resource::CLUSTER)
            || ctx.allows(Operation::ClusterAction, Resource::CLUSTER)
        {
            return Authorization::Pass;
        }
        let refused = request.markers.drain(..).map(|marker| {
            let partitions = marker.topics.iter().map(|topic| topic.partition_indexes.len()).sum();
            result(marker, vec![ErrorCode::CLUSTER_AUTHORIZATION_FAILED; partitions])
        });
        Authorization::refuse(WriteTxnMarkersResponse::default().with_markers(refused.collect()))
    }

    fn handle(&self, _: &RequestContext, request: WriteTxnMarkersRequest) -> Reply<WriteTxnMarkersResponse> {
        Reply::later(self.write_all(request))
    }
}

/// Returns the result of a marker. `errors` has the order of its partitions.
fn result(marker: WritableTxnMarker, errors: Vec<ErrorCode>) -> WritableTxnMarkerResult {
    let mut errors = errors.into_iter();
    let topics = marker.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().zip(&mut errors).map(|(index, error)| {
            WritableTxnMarkerPartitionResult::default().with_partition_index(*index).with_error_code(error.0)
        });
        let partitions = partitions.collect();
        WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(partitions)
    });
    WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
}

/// Translates errors of the group coordinator, which transaction coordinators do not expect. After
/// NOT_LEADER_OR_FOLLOWER, transaction coordinators look for the new leader.
fn error_of_groups(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    }
}
