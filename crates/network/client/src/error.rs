//! Errors of calls, and the rules for retries.

use ottla_records::BatchError;
use ottla_types::{ErrorCode, NodeId, TopicId, TopicPartition};

use crate::AbortTransactionSpec;

/// Error codes that every call retries, because the request must go to another node or the node is still
/// loading.
const ALWAYS_RETRIED: &[ErrorCode] = &[
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];

/// Reason why a call has failed. An `address` is `host:port`, and a `call` is the name that the caller gave.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant shows the meaning of its fields")]
pub enum Error {
    /// A response has an error code.
    #[error("{}", explain(*code, message.as_deref()))]
    Code { code: ErrorCode, message: Option<String>, retriable: bool },
    /// A response has an error code, with the action that failed as context.
    #[error("cannot {action}: {}", explain(*code, None))]
    Failed { action: Action, code: ErrorCode, retriable: bool },
    /// The cluster advertises no address for the destination of a request.
    #[error("{} is not running, or does not belong to the cluster", node_name(*id))]
    UnknownNode { call: String, id: Option<NodeId> },
    /// A broker does not have the inter-broker listener.
    #[error("broker {id} has no listener {listener}. Add it")]
    NoListener { id: NodeId, listener: String },
    /// The connection to a node failed or was closed, or the request timed out.
    #[error(
        "no answer from {address} ({reason}). Check the address, the security protocol, and that the node \
         is running"
    )]
    Unreachable { call: String, address: String, reason: String },
    /// The TLS handshake has failed.
    #[error("the TLS handshake with {address} failed ({reason}). Check the protocol and the certificates")]
    Handshake { address: String, reason: String },
    /// SASL authentication failed.
    #[error("authentication with {address} failed ({reason}). Check the mechanism and the credentials")]
    Authentication { address: String, reason: String },
    /// The node and the client have no common version of an API.
    #[error("the node at {address} does not support {api}")]
    Unsupported { address: String, api: &'static str },
    /// A response cannot be decoded, or a request cannot be encoded.
    #[error("the exchange with {address} failed ({reason}). Check that the port is a Kafka listener")]
    Malformed { address: String, reason: String },
    /// A response exceeds the client's memory limit. `head` contains its first bytes.
    #[error("a response of {bytes} bytes is too large")]
    TooLong { bytes: usize, head: bytes::Bytes },
    /// A fetched batch is corrupt.
    #[error("a batch of {at} is invalid: {reason}")]
    Corrupt { at: TopicPartition, reason: BatchError },
    /// A consumer has no valid offset, and no policy to choose one.
    #[error("the partitions {partitions:?} have no valid offset. Set auto.offset.reset")]
    NoOffset { partitions: Vec<TopicPartition> },
    /// The members of a group are not consumers.
    #[error("group {group} is not a consumer group: its protocol is {protocol}")]
    NoConsumerGroup { group: String, protocol: String },
    /// A Streams group has no topology yet.
    #[error("the Streams group {group} has no topology yet")]
    NoTopology { group: String },
}

/// The purpose of a request that has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Action {
    /// Looks for the group with this id.
    #[error("find group {0}")]
    FindGroup(String),
    /// Looks for the topic with this id.
    #[error("find the topic with id {0}")]
    FindTopic(TopicId),
    /// Commits offsets. The list has the partitions that failed, in the order of the response.
    #[error("commit the offsets of {}", names(.0))]
    Commit(Vec<(TopicPartition, ErrorCode)>),
    /// Sets start offsets of a share group. The list has the partitions that failed, sorted.
    #[error("set the start offsets of {}", names(.0))]
    SetStartOffsets(Vec<(TopicPartition, ErrorCode)>),
    /// Lists the transactions of this broker.
    #[error("list the transactions of broker {0}")]
    ListTransactions(NodeId),
    /// Describes this transactional id.
    #[error("describe the transactional id {0}")]
    DescribeTransaction(String),
    /// Fences the producer of this transactional id.
    #[error("fence the producer of the transactional id {0}")]
    Fence(String),
    /// Describes the producers of a partition.
    #[error("describe the producers of {at}")]
    DescribeProducers {
        /// The partition.
        at: TopicPartition,
        /// The broker that the request was sent to, or `None` for the leader.
        broker: Option<NodeId>,
    },
    /// Aborts a transaction on one partition.
    #[error("abort the transaction of producer {} on {}", .0.producer_id, .0.at)]
    Abort(AbortTransactionSpec),
}

impl Error {
    /// Returns the error for a code in a response. It is retriable if the request must go to another node, or
    /// the node is still loading.
    pub fn from_code(code: ErrorCode, message: Option<&str>) -> Self {
        Self::Code { code, message: message.map(str::to_owned), retriable: ALWAYS_RETRIED.contains(&code) }
    }

    /// Checks the error code and the error message of a response.
    ///
    /// # Errors
    /// The code is not `NONE`.
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::from_code(code, message)),
        }
    }

    /// Returns the code of the response, or the nearest code for an error without one. It is never `NONE`.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Code { code, .. } | Self::Failed { code, .. } => *code,
            Self::UnknownNode { .. } | Self::Unreachable { .. } => ErrorCode::REQUEST_TIMED_OUT,
            Self::Handshake { .. } | Self::Malformed { .. } => ErrorCode::NETWORK_EXCEPTION,
            Self::NoListener { .. } => ErrorCode::LISTENER_NOT_FOUND,
            Self::TooLong { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            Self::Corrupt { .. } => ErrorCode::CORRUPT_MESSAGE,
            Self::NoOffset { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::Authentication { .. } => ErrorCode::SASL_AUTHENTICATION_FAILED,
            Self::Unsupported { .. } => ErrorCode::UNSUPPORTED_VERSION,
            Self::NoConsumerGroup { .. } => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            Self::NoTopology { .. } => ErrorCode::STREAMS_INVALID_TOPOLOGY,
        }
    }

    /// True if the same request can succeed soon, so that the client sends it again.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Code { retriable, .. } | Self::Failed { retriable, .. } => *retriable,
            other => matches!(other, Self::UnknownNode { .. } | Self::Unreachable { .. }),
        }
    }

    /// Adds the reason to the error with which brokers refuse to delete the records of a compacted topic.
    #[must_use]
    pub fn of_record_deletion(self) -> Self {
        match self.code() {
            code @ ErrorCode::POLICY_VIOLATION => {
                Self::from_code(code, Some("the topic needs delete in its cleanup.policy"))
            }
            _ => self,
        }
    }

    /// Makes the error retriable if Kafka's protocol marks its code as retriable, such as
    /// `LEADER_NOT_AVAILABLE`.
    #[must_use]
    pub fn retriable_if_temporary(mut self) -> Self {
        if let Self::Code { code, retriable, .. } | Self::Failed { code, retriable, .. } = &mut self {
            *retriable |= code.is_temporary();
        }
        self
    }
}

impl Action {
    /// Returns the error of this action for a code.
    pub(crate) fn failed(self, code: ErrorCode) -> Error {
        Error::Failed { action: self, code, retriable: ALWAYS_RETRIED.contains(&code) }
    }

    /// Checks the error code of a response. The codes in `retried` are retriable besides the usual ones.
    pub(crate) fn check(self, code: i16, retried: &[ErrorCode]) -> Result<(), Error> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code if retried.contains(&code) => Err(Error::Failed { action: self, code, retriable: true }),
            code => Err(self.failed(code)),
        }
    }
}

/// Returns the text for a code, with the message of the response and a remedy for a denied permission.
fn explain(code: ErrorCode, message: Option<&str>) -> String {
    let denied = match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Some("the cluster"),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => Some("a topic"),
        ErrorCode::GROUP_AUTHORIZATION_FAILED => Some("a group"),
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Some("a transactional id"),
        _ => None,
    };
    match (denied, message.filter(|message| !message.is_empty())) {
        (Some(object), _) => format!("the user lacks a permission on {object} ({code}). Check the ACLs"),
        (None, Some(message)) => format!("{} ({code})", message.trim_end_matches('.')),
        (None, None) => format!("the cluster answered {code}"),
    }
}

fn node_name(id: Option<NodeId>) -> String {
    id.filter(|id| *id >= 0).map_or_else(|| "the target node".to_owned(), |id| format!("node {id}"))
}

fn names(failed: &[(TopicPartition, ErrorCode)]) -> String {
    failed.iter().map(|(at, _)| at.to_string()).collect::<Vec<_>>().join(", ")
}
