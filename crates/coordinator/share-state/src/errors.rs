//! Classifies the errors of a share coordinator for the brokers that send requests to it.

use ottla_metadata::Image;
use ottla_types::ErrorCode;

use crate::ShareKey;

/// True if the share coordinator's client should resend the request after a short backoff. `image` is the
/// metadata of the requesting broker.
pub fn should_retry(code: ErrorCode, key: &ShareKey, image: &Image) -> bool {
    match code {
        ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::NOT_COORDINATOR => true,
        // The coordinator's metadata may not have a new partition yet.
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            image.partition_by_id(key.partition.topic, key.partition.partition).is_some()
        }
        _ => false,
    }
}

/// True for transient errors of a read or write, after which the partition's leader may try again later,
/// because they do not mean that it is fenced or that the state is gone.
pub fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::REQUEST_TIMED_OUT
    )
}

/// True if a read has failed because the share partition has no state.
pub fn is_missing(code: ErrorCode) -> bool {
    code == ErrorCode::INVALID_REQUEST
}

/// Translates an error of the share coordinator for a consumer, as Kafka does.
pub fn error_for_client(code: ErrorCode) -> ErrorCode {
    match code {
        _ if is_retriable(code) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::KAFKA_STORAGE_ERROR => code,
        _ => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}
