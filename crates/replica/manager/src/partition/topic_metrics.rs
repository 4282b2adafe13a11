//! Counts the traffic of topics, as Kafka does.

use ottla_metrics::Flow;
use ottla_records::validate::{BatchRejection, RejectionCause};
use ottla_types::ErrorCode;

use crate::{AppendResult, FetchIsolation, ProduceRefusal, Replica};

/// Errors that clients cause, and temporary errors. Kafka does not count them as failed requests.
const USUAL: [ErrorCode; 11] = [
    ErrorCode::NONE,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::CORRUPT_MESSAGE,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::REPLICA_NOT_AVAILABLE,
    ErrorCode::OFFSET_OUT_OF_RANGE,
];

impl Replica {
    /// Counts an append of `bytes`.
    pub(crate) fn count_append(&self, bytes: usize, result: &Result<AppendResult, ProduceRefusal>) {
        self.traffic.add(Flow::TotalProduceRequests, 1);
        match result {
            Ok(appended) => {
                let records = appended.last_offset - appended.base_offset + 1;
                self.traffic.add(Flow::BytesIn, bytes);
                self.traffic.add(Flow::MessagesIn, usize::try_from(records).unwrap_or(0));
            }
            Err(refusal) if refusal.code == ErrorCode::MESSAGE_TOO_LARGE => {
                self.traffic.add(Flow::BytesRejected, bytes);
            }
            Err(refusal) if !USUAL.contains(&refusal.code) => {
                self.traffic.add(Flow::FailedProduceRequests, 1)
            }
            Err(_) => {}
        }
    }

    /// Counts the cause of a failed validation.
    pub(crate) fn count_invalid(&self, refusal: &BatchRejection) {
        match refusal.defect {
            Some(RejectionCause::Checksum) => self.traffic.add(Flow::InvalidMessageCrcRecords, 1),
            Some(RejectionCause::OffsetOrSequence) => {
                self.traffic.add(Flow::InvalidOffsetOrSequenceRecords, 1)
            }
            Some(RejectionCause::MissingKeys(count)) => {
                self.traffic.add(Flow::NoKeyCompactedTopicRecords, count)
            }
            None => {}
        }
    }

    /// Counts a read for a Fetch request.
    pub fn count_read(&self, error: ErrorCode) {
        self.traffic.add(Flow::TotalFetchRequests, 1);
        if !USUAL.contains(&error) {
            self.traffic.add(Flow::FailedFetchRequests, 1);
        }
    }

    /// Counts bytes that were sent in the response to a Fetch request.
    pub fn count_sent(&self, reader: FetchIsolation, bytes: usize) {
        let flow = match reader {
            FetchIsolation::Follower(_) => Flow::ReplicationBytesOut,
            FetchIsolation::Uncommitted | FetchIsolation::Committed => Flow::BytesOut,
        };
        self.traffic.add(flow, bytes);
    }
}
