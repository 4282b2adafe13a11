//! Writes transaction markers to the partitions that this broker leads (KIP-98).
//!
//! A marker is a control batch. On `__consumer_offsets` it is written by the group coordinator, because that
//! is the point at which the transaction's offset commits take effect.

use std::{sync::Arc, time::Duration};

use ottla_codec::messages::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    write_txn_markers_request::WritableTxnMarker,
    write_txn_markers_response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    },
};
use ottla_groups::EndTransaction;
use ottla_replica_manager::{PendingAck, ReplicaManager};
use ottla_state_machine::Marker;
use ottla_storage_core::{TransactionEnd, TransactionOutcome};
use ottla_types::{ErrorCode, OFFSETS_TOPIC};
use tokio::time::{Instant, timeout_at};

use crate::{Coordinators, PendingResponse};

/// Maximum time to wait for the ISR to replicate the markers. Partitions that are still waiting then get
/// `REQUEST_TIMED_OUT`, and the transaction coordinator resends their markers. The wait is limited because
/// the coordinator sends no other markers to this broker until it has the response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Writes the markers of any broker's transaction coordinator.
pub struct MarkerWriter {
    replicas: Arc<ReplicaManager>,
    groups: Arc<Coordinators>,
}

/// The pending result of writing the marker to one partition.
enum PendingMarker {
    /// The marker was appended directly to the local replica, or was refused.
    Here(Result<PendingAck, ErrorCode>),
    /// The group coordinator writes the marker.
    ByGroups(PendingResponse<ErrorCode>),
}

impl MarkerWriter {
    /// Returns a writer. `groups` write the markers of `__consumer_offsets`.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, groups: Arc<Coordinators>) -> Self {
        Self { replicas, groups }
    }

    /// Writes all markers of a request before it returns. The response is ready when all in-sync replicas
    /// have the markers.
    pub fn write(
        &self,
        request: WriteTxnMarkersRequest,
    ) -> impl Future<Output = WriteTxnMarkersResponse> + Send + use<> {
        let write = |marker: &WritableTxnMarker| -> Vec<PendingMarker> {
            let partitions = marker
                .topics
                .iter()
                .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.as_str(), *index)));
            partitions.map(|(topic, index)| self.write_to_partition(topic, index, marker)).collect()
        };
        let written: Vec<Vec<PendingMarker>> = request.markers.iter().map(write).collect();
        async move {
            let deadline = Instant::now() + TIMEOUT;
            let mut markers = Vec::with_capacity(written.len());
            for (marker, written) in request.markers.into_iter().zip(written) {
                let mut errors = Vec::with_capacity(written.len());
                for partition in written {
                    let error = timeout_at(deadline, partition.error()).await;
                    errors.push(error.unwrap_or(ErrorCode::REQUEST_TIMED_OUT));
                }
                markers.push(marker_result(marker, errors));
            }
            WriteTxnMarkersResponse::default().with_markers(markers)
        }
    }

    /// Returns the response in which every partition of a request has this error.
    #[must_use]
    pub fn refusal(request: WriteTxnMarkersRequest, error: ErrorCode) -> WriteTxnMarkersResponse {
        let refused = request.markers.into_iter().map(|marker| {
            let partitions = marker.topics.iter().map(|topic| topic.partition_indexes.len()).sum();
            marker_result(marker, vec![error; partitions])
        });
        WriteTxnMarkersResponse::default().with_markers(refused.collect())
    }

    /// Starts writing the marker to one partition, through the group coordinator if it belongs to
    /// `__consumer_offsets`.
    fn write_to_partition(
        &self,
        topic: &str,
        partition: i32,
        requested: &WritableTxnMarker,
    ) -> PendingMarker {
        let producer = (requested.producer_id.0, requested.producer_epoch);
        let marker = Marker {
            commit: requested.transaction_result,
            coordinator_epoch: requested.coordinator_epoch,
            transaction_version: requested.transaction_version.into(),
        };
        // Refuse a marker without a producer id or without an epoch.
        if producer.0 < 0 || producer.1 < 0 {
            return PendingMarker::Here(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
        }
        if topic == OFFSETS_TOPIC {
            return PendingMarker::ByGroups(
                self.groups.submit_to(partition, EndTransaction { producer, marker }),
            );
        }
        let end = TransactionEnd {
            marker: if marker.commit { TransactionOutcome::Commit } else { TransactionOutcome::Abort },
            coordinator_epoch: marker.coordinator_epoch,
        };
        let replica = self.replicas.topic(topic).and_then(|topic| topic.partition(partition).cloned());
        PendingMarker::Here(match replica {
            Some(replica) => replica.end_transaction(producer, end, marker.transaction_version),
            None if self.replicas.image().partition(topic, partition).is_some() => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        })
    }
}

impl PendingMarker {
    /// Returns the result after all in-sync replicas have the marker.
    async fn error(self) -> ErrorCode {
        match self {
            Self::Here(Err(error)) => error,
            Self::Here(Ok(pending_ack)) => pending_ack.done().await,
            Self::ByGroups(pending) => {
                let (Ok(error) | Err(error)) = pending.outcome().await;
                error_of_groups(error)
            }
        }
    }
}

/// Builds the response entry for a marker. `errors` is in the order of the marker's partitions.
fn marker_result(marker: WritableTxnMarker, errors: Vec<ErrorCode>) -> WritableTxnMarkerResult {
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

/// Translates the group coordinator's errors, which transaction coordinators do not expect, to
/// `NOT_LEADER_OR_FOLLOWER`, which makes them look for the new leader.
fn error_of_groups(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    }
}
