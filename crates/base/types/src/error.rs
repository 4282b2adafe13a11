//! Kafka's error codes, and the error that carries one to a client.

use std::{borrow::Cow, fmt};

/// A Kafka error code. Not an enum, so that codes of newer versions can be passed on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ErrorCode(pub i16);

/// Defines the constants and names of [`ErrorCode`] from one table.
macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        impl ErrorCode {
            $($(#[$doc])* pub const $name: Self = Self($code);)*

            /// Returns Kafka's name of the code; `UNKNOWN` for codes of newer versions.
            pub fn name(self) -> &'static str {
                match self.0 {
                    $($code => stringify!($name),)*
                    _ => "UNKNOWN",
                }
            }
        }
    };
}

codes! {
    /// The server failed unexpectedly.
    UNKNOWN_SERVER_ERROR = -1;
    /// No error.
    NONE = 0;
    /// The requested offset is outside the range of the log.
    OFFSET_OUT_OF_RANGE = 1;
    /// A record batch has a wrong checksum, or is otherwise corrupt.
    CORRUPT_MESSAGE = 2;
    /// The broker does not know this topic or partition.
    UNKNOWN_TOPIC_OR_PARTITION = 3;
    /// The requested fetch size is invalid.
    INVALID_FETCH_SIZE = 4;
    /// The partition has no leader at the moment, as during an election.
    LEADER_NOT_AVAILABLE = 5;
    /// This broker does not lead the partition, or has no replica of it.
    NOT_LEADER_OR_FOLLOWER = 6;
    /// The request timed out.
    REQUEST_TIMED_OUT = 7;
    /// The broker is not available.
    BROKER_NOT_AVAILABLE = 8;
    /// The replica is not available on this broker.
    REPLICA_NOT_AVAILABLE = 9;
    /// A record batch is larger than the broker accepts.
    MESSAGE_TOO_LARGE = 10;
    /// The request comes from an older controller.
    STALE_CONTROLLER_EPOCH = 11;
    /// The metadata string of a committed offset is too long.
    OFFSET_METADATA_TOO_LARGE = 12;
    /// The connection was lost before a response came.
    NETWORK_EXCEPTION = 13;
    /// The coordinator is still loading its state.
    COORDINATOR_LOAD_IN_PROGRESS = 14;
    /// The coordinator is not available.
    COORDINATOR_NOT_AVAILABLE = 15;
    /// This broker is not the coordinator of the group or transactional id.
    NOT_COORDINATOR = 16;
    /// The topic name is invalid, or clients may not use this topic.
    INVALID_TOPIC_EXCEPTION = 17;
    /// The batch is larger than a log segment.
    RECORD_LIST_TOO_LARGE = 18;
    /// The partition has fewer in-sync replicas than `min.insync.replicas`. Nothing was written.
    NOT_ENOUGH_REPLICAS = 19;
    /// The ISR became too small after the records were written.
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20;
    /// The value of `acks` is invalid.
    INVALID_REQUIRED_ACKS = 21;
    /// The generation id is not that of the group.
    ILLEGAL_GENERATION = 22;
    /// The member's protocols do not match those of the group.
    INCONSISTENT_GROUP_PROTOCOL = 23;
    /// The group id is invalid.
    INVALID_GROUP_ID = 24;
    /// The coordinator does not know this member id.
    UNKNOWN_MEMBER_ID = 25;
    /// The session timeout is outside the range that the broker allows.
    INVALID_SESSION_TIMEOUT = 26;
    /// The group is rebalancing, so the member must join again.
    REBALANCE_IN_PROGRESS = 27;
    /// The offset commit is too large.
    INVALID_COMMIT_OFFSET_SIZE = 28;
    /// Access to the topic was denied.
    TOPIC_AUTHORIZATION_FAILED = 29;
    /// Access to the group was denied.
    GROUP_AUTHORIZATION_FAILED = 30;
    /// Access to the cluster was denied.
    CLUSTER_AUTHORIZATION_FAILED = 31;
    /// The timestamp of a record is outside the allowed range.
    INVALID_TIMESTAMP = 32;
    /// The broker does not support the requested SASL mechanism.
    UNSUPPORTED_SASL_MECHANISM = 33;
    /// The request is not allowed in this state of the SASL handshake.
    ILLEGAL_SASL_STATE = 34;
    /// The broker does not support this version of the API.
    UNSUPPORTED_VERSION = 35;
    /// A topic with this name already exists.
    TOPIC_ALREADY_EXISTS = 36;
    /// The number of partitions is invalid.
    INVALID_PARTITIONS = 37;
    /// The replication factor is invalid or larger than the number of brokers.
    INVALID_REPLICATION_FACTOR = 38;
    /// The replica assignment is invalid.
    INVALID_REPLICA_ASSIGNMENT = 39;
    /// The configuration is invalid.
    INVALID_CONFIG = 40;
    /// This node is not the active controller.
    NOT_CONTROLLER = 41;
    /// The request is malformed or contradicts itself.
    INVALID_REQUEST = 42;
    /// The message format of the topic does not support the request.
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43;
    /// The request violates a policy of the cluster.
    POLICY_VIOLATION = 44;
    /// The sequence number of a producer's batch does not follow the last one.
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45;
    /// The broker has already written a batch with this sequence number.
    DUPLICATE_SEQUENCE_NUMBER = 46;
    /// The producer's epoch is older than the current one.
    INVALID_PRODUCER_EPOCH = 47;
    /// The transaction is in a state that does not allow the request.
    INVALID_TXN_STATE = 48;
    /// The producer id does not belong to this transactional id.
    INVALID_PRODUCER_ID_MAPPING = 49;
    /// The transaction timeout exceeds `transaction.max.timeout.ms`.
    INVALID_TRANSACTION_TIMEOUT = 50;
    /// Another operation of the same transactional id is in progress.
    CONCURRENT_TRANSACTIONS = 51;
    /// The transaction coordinator that sent the markers has been replaced.
    TRANSACTION_COORDINATOR_FENCED = 52;
    /// Access to the transactional id was denied.
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53;
    /// Security features are disabled.
    SECURITY_DISABLED = 54;
    /// The broker did not attempt the operation, as another part of the request failed.
    OPERATION_NOT_ATTEMPTED = 55;
    /// A disk failed while the broker accessed the log.
    KAFKA_STORAGE_ERROR = 56;
    /// The broker has no such log directory.
    LOG_DIR_NOT_FOUND = 57;
    /// SASL authentication failed.
    SASL_AUTHENTICATION_FAILED = 58;
    /// The broker has no state of this producer id.
    UNKNOWN_PRODUCER_ID = 59;
    /// The partition is being reassigned already.
    REASSIGNMENT_IN_PROGRESS = 60;
    /// Delegation tokens are disabled.
    DELEGATION_TOKEN_AUTH_DISABLED = 61;
    /// The delegation token does not exist.
    DELEGATION_TOKEN_NOT_FOUND = 62;
    /// The delegation token belongs to another principal.
    DELEGATION_TOKEN_OWNER_MISMATCH = 63;
    /// Delegation tokens cannot be requested over this kind of connection.
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64;
    /// Access to the delegation token was denied.
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65;
    /// The delegation token has expired.
    DELEGATION_TOKEN_EXPIRED = 66;
    /// The type of the principal is not supported.
    INVALID_PRINCIPAL_TYPE = 67;
    /// The group still has members.
    NON_EMPTY_GROUP = 68;
    /// The group does not exist.
    GROUP_ID_NOT_FOUND = 69;
    /// The broker does not know this fetch session.
    FETCH_SESSION_ID_NOT_FOUND = 70;
    /// The epoch of the fetch session is not the expected one.
    INVALID_FETCH_SESSION_EPOCH = 71;
    /// The leader has no listener of the name that the client used.
    LISTENER_NOT_FOUND = 72;
    /// Topics cannot be deleted, because `delete.topic.enable` is false.
    TOPIC_DELETION_DISABLED = 73;
    /// The leader epoch in the request is older than the broker's.
    FENCED_LEADER_EPOCH = 74;
    /// The leader epoch in the request is newer than the broker's.
    UNKNOWN_LEADER_EPOCH = 75;
    /// The client or the request version does not support the compression type of the records.
    UNSUPPORTED_COMPRESSION_TYPE = 76;
    /// The broker epoch is not that of the current registration.
    STALE_BROKER_EPOCH = 77;
    /// The leader does not know its high watermark yet, as after an election.
    OFFSET_NOT_AVAILABLE = 78;
    /// The member must join again with the member id from the response.
    MEMBER_ID_REQUIRED = 79;
    /// The preferred leader is not available.
    PREFERRED_LEADER_NOT_AVAILABLE = 80;
    /// The group has reached its maximum size.
    GROUP_MAX_SIZE_REACHED = 81;
    /// Another member with the same `group.instance.id` has replaced this one.
    FENCED_INSTANCE_ID = 82;
    /// No replica is eligible to lead.
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83;
    /// The partition already has the requested leader.
    ELECTION_NOT_NEEDED = 84;
    /// The partition is not being reassigned.
    NO_REASSIGNMENT_IN_PROGRESS = 85;
    /// The topic cannot be removed while the group subscribes to it.
    GROUP_SUBSCRIBED_TO_TOPIC = 86;
    /// The broker refused a record as invalid.
    INVALID_RECORD = 87;
    /// The offsets belong to a transaction that is still open.
    UNSTABLE_OFFSET_COMMIT = 88;
    /// The client has exceeded its quota.
    THROTTLING_QUOTA_EXCEEDED = 89;
    /// A newer producer with the same transactional id has replaced this one.
    PRODUCER_FENCED = 90;
    /// The resource does not exist.
    RESOURCE_NOT_FOUND = 91;
    /// The resource exists already, or the request names it twice.
    DUPLICATE_RESOURCE = 92;
    /// The credential does not meet the requirements.
    UNACCEPTABLE_CREDENTIAL = 93;
    /// The voters in the request differ from those of the receiver.
    INCONSISTENT_VOTER_SET = 94;
    /// The feature level is invalid.
    INVALID_UPDATE_VERSION = 95;
    /// The finalized features could not be updated.
    FEATURE_UPDATE_FAILED = 96;
    /// The principal of a forwarded request cannot be decoded.
    PRINCIPAL_DESERIALIZATION_FAILURE = 97;
    /// The metadata snapshot does not exist.
    SNAPSHOT_NOT_FOUND = 98;
    /// The position is outside the metadata snapshot.
    POSITION_OUT_OF_RANGE = 99;
    /// The broker does not know this topic id.
    UNKNOWN_TOPIC_ID = 100;
    /// Another process with this broker id is registered and alive.
    DUPLICATE_BROKER_REGISTRATION = 101;
    /// The broker is not registered.
    BROKER_ID_NOT_REGISTERED = 102;
    /// The topic id in the log differs from that in the request.
    INCONSISTENT_TOPIC_ID = 103;
    /// The cluster id in the request is that of another cluster.
    INCONSISTENT_CLUSTER_ID = 104;
    /// The transactional id does not exist.
    TRANSACTIONAL_ID_NOT_FOUND = 105;
    /// The fetch session contains topics with inconsistent ids.
    FETCH_SESSION_TOPIC_ID_ERROR = 106;
    /// A replica may not join the ISR, because its broker is fenced, shutting down or newly registered.
    INELIGIBLE_REPLICA = 107;
    /// A new leader was elected while the request was processed.
    NEW_LEADER_ELECTED = 108;
    /// The requested offset is in tiered storage.
    OFFSET_MOVED_TO_TIERED_STORAGE = 109;
    /// The member's epoch is older than the coordinator's. The member must join again.
    FENCED_MEMBER_EPOCH = 110;
    /// Another member still uses this `group.instance.id`.
    UNRELEASED_INSTANCE_ID = 111;
    /// The coordinator does not support the requested assignor.
    UNSUPPORTED_ASSIGNOR = 112;
    /// The member's epoch is outdated; the client retries with the new one.
    STALE_MEMBER_EPOCH = 113;
    /// The request was sent to a broker instead of a controller, or vice versa.
    MISMATCHED_ENDPOINT_TYPE = 114;
    /// The server does not support this type of endpoint.
    UNSUPPORTED_ENDPOINT_TYPE = 115;
    /// The controller id is unknown.
    UNKNOWN_CONTROLLER_ID = 116;
    /// The client metrics subscription has changed; the client must fetch the new one.
    UNKNOWN_SUBSCRIPTION_ID = 117;
    /// The client metrics exceed the maximum size.
    TELEMETRY_TOO_LARGE = 118;
    /// The controller refused the registration as invalid.
    INVALID_REGISTRATION = 119;
    /// The transaction failed, and the producer must abort it.
    TRANSACTION_ABORTABLE = 120;
    /// The record is in a state that does not allow the acknowledgement.
    INVALID_RECORD_STATE = 121;
    /// The broker does not know this share session.
    SHARE_SESSION_NOT_FOUND = 122;
    /// The epoch of the share session is not the expected one.
    INVALID_SHARE_SESSION_EPOCH = 123;
    /// The state epoch of the share group is older than the current one.
    FENCED_STATE_EPOCH = 124;
    /// The node id or directory id does not match the voter.
    INVALID_VOTER_KEY = 125;
    /// The node is a voter already.
    DUPLICATE_VOTER = 126;
    /// The voter does not exist.
    VOTER_NOT_FOUND = 127;
    /// The regular expression is invalid.
    INVALID_REGULAR_EXPRESSION = 128;
    /// The client must discard its metadata and connect to the bootstrap servers again.
    REBOOTSTRAP_REQUIRED = 129;
    /// The topology of the streams group is invalid.
    STREAMS_INVALID_TOPOLOGY = 130;
    /// The epoch of the streams topology is invalid.
    STREAMS_INVALID_TOPOLOGY_EPOCH = 131;
    /// The epoch of the streams topology is older than the current one.
    STREAMS_TOPOLOGY_FENCED = 132;
    /// The broker has reached its maximum number of share sessions.
    SHARE_SESSION_LIMIT_REACHED = 133;
    /// The group could not be deleted.
    GROUP_DELETION_FAILED = 134;
    /// The description of the streams topology could not be updated.
    STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED = 135;
    /// The controller is not registered.
    CONTROLLER_ID_NOT_REGISTERED = 136;
}

impl ErrorCode {
    /// True for `NONE`.
    pub fn is_ok(self) -> bool {
        self == Self::NONE
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.name(), self.0)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error for a client. It becomes part of a response and does not mean that this process failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The error code, on which the client acts.
    pub code: ErrorCode,
    /// A human-readable description.
    pub message: Option<Cow<'static, str>>,
}

impl ApiError {
    /// Returns an error with a message for the user.
    pub fn new(code: ErrorCode, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) => write!(f, "{}: {message}", self.code),
            None => fmt::Display::fmt(&self.code, f),
        }
    }
}

impl std::error::Error for ApiError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_code_with_name_and_number() {
        assert_eq!(ErrorCode::NONE.0, 0);
        assert_eq!(format!("{:?}", ErrorCode::OFFSET_OUT_OF_RANGE), "OFFSET_OUT_OF_RANGE(1)");
        assert_eq!(ErrorCode(12_345).name(), "UNKNOWN");
    }
}
