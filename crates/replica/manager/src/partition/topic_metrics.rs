//! Counts the traffic of topics, as Kafka does.

use ottla_metrics::TopicCounter;
use ottla_records::validate::{BatchRejection, RejectionCause};
use ottla_types::ErrorCode;

use crate::{AppendResult, FetchIsolation, ProduceRefusal, Replica};

/// Errors that clients cause, and temporary errors. Kafka does not count them as failed requests.
const EXPECTED_ERRORS: [ErrorCode; 11] = [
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
        self.traffic.add(TopicCounter::TotalProduceRequests, 1);
        match result {
            Ok(appended) => {
                let records = appended.last_offset - appended.base_offset + 1;
                self.traffic.add(TopicCounter::BytesIn, bytes);
                self.traffic.add(TopicCounter::MessagesIn, usize::try_from(records).unwrap_or(0));
            }
            Err(refusal) if refusal.code == ErrorCode::MESSAGE_TOO_LARGE => {
                self.traffic.add(TopicCounter::BytesRejected, bytes);
            }
            Err(refusal) if !EXPECTED_ERRORS.contains(&refusal.code) => {
                self.traffic.add(TopicCounter::FailedProduceRequests, 1)
            }
            Err(_) => {}
        }
    }

    /// Counts the cause of a failed validation.
    pub(crate) fn count_invalid(&self, refusal: &BatchRejection) {
        match refusal.cause {
            Some(RejectionCause::Checksum) => self.traffic.add(TopicCounter::InvalidMessageCrcRecords, 1),
            Some(RejectionCause::OffsetOrSequence) => {
                self.traffic.add(TopicCounter::InvalidOffsetOrSequenceRecords, 1)
            }
            Some(RejectionCause::MissingKeys(count)) => {
                self.traffic.add(TopicCounter::NoKeyCompactedTopicRecords, count)
            }
            None => {}
        }
    }

    /// Counts a read for a Fetch request.
    pub fn count_read(&self, error: ErrorCode) {
        self.traffic.add(TopicCounter::TotalFetchRequests, 1);
        if !EXPECTED_ERRORS.contains(&error) {
            self.traffic.add(TopicCounter::FailedFetchRequests, 1);
        }
    }

    /// Counts bytes that were sent in the response to a Fetch request.
    pub fn count_sent(&self, reader: FetchIsolation, bytes: usize) {
        let counter = match reader {
            FetchIsolation::Follower(_) => TopicCounter::ReplicationBytesOut,
            FetchIsolation::Uncommitted | FetchIsolation::Committed => TopicCounter::BytesOut,
        };
        self.traffic.add(counter, bytes);
    }
}
