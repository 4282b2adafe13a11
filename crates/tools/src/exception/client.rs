//! Converts errors of Ottla's client into the exceptions that Kafka's admin client would throw.

use ottla_client::{AbortTransactionSpec, Action, Error};
use ottla_types::{ErrorCode, TopicPartition};

use super::{Exception, Exit};
use crate::{admin::show_abort, java};

impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        Self::Uncaught(error.into())
    }
}

impl From<Error> for Exception {
    fn from(error: Error) -> Self {
        let code = error.code();
        let retriable = error.is_retriable();
        let exception = match error {
            Error::Code { message, .. } => Self::from_code(code, message.as_deref()),
            Error::Failed { action, .. } => exception_for_action(action, code),
            Error::UnknownNode { call, .. } | Error::Unreachable { call, .. } => {
                Self::from_code(code, Some(&format!("Timed out waiting for a node assignment. Call: {call}")))
            }
            Error::Handshake { reason, .. } => {
                let cause = Self::new("javax.net.ssl.SSLHandshakeException", reason);
                let class = "org.apache.kafka.common.errors.SslAuthenticationException";
                Self::new(class, "SSL handshake failed").caused_by(cause)
            }
            Error::Authentication { reason, .. } => {
                Self::new("org.apache.kafka.common.errors.SaslAuthenticationException", reason)
            }
            Error::Unsupported { api, .. } => {
                Self::from_code(code, Some(&format!("The node does not support {api}")))
            }
            Error::Malformed { reason, .. } => {
                Self::new("org.apache.kafka.common.protocol.types.SchemaException", reason)
            }
            Error::NoListener { .. } | Error::TooLong { .. } => Self::from_code(code, None),
            Error::Corrupt { at, reason } => {
                Self::from_code(code, Some(&format!("Record batch for partition {at} is invalid: {reason}")))
            }
            Error::NoOffset { partitions } => Self::new(
                "org.apache.kafka.clients.consumer.NoOffsetForPartitionException",
                format!("Undefined offset with no reset policy for partitions: {partitions:?}"),
            ),
            Error::NoConsumerGroup { group, protocol } => {
                Self::illegal_argument(format!("GroupId {group} is not a consumer group ({protocol})."))
            }
            Error::NoTopology { .. } => {
                Self::new("java.lang.IllegalStateException", "Topology information is missing")
            }
        };
        Self { retriable, ..exception }
    }
}

/// Returns the exception for an operation that failed with `code`, with a message that names the operation.
fn exception_for_action(action: Action, code: ErrorCode) -> Exception {
    let text = match action {
        Action::FindGroup(id) => format!("Group {id} not found."),
        Action::FindTopic(id) => format!("TopicId {id} not found."),
        Action::Commit(failed) => return alter_offsets_error(&failed, code),
        Action::SetStartOffsets(failed) => {
            let failed = java::partition_order(failed, |(at, _)| at);
            return alter_offsets_error(&failed, failed.first().map_or(code, |(_, code)| *code));
        }
        Action::ListTransactions(id) => {
            format!("ListTransactions request sent to broker {id} failed with an unexpected exception")
        }
        Action::DescribeTransaction(id) => {
            let reason = match code {
                ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => "because the ID could not be found",
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "due to authorization failure",
                _ => "due to unexpected error",
            };
            format!("DescribeTransactions request for transactionalId `{id}` failed {reason}")
        }
        Action::Fence(id) => {
            format!("InitProducerId request for transactionalId `{id}` failed due to unexpected error")
        }
        Action::DescribeProducers { at, broker: Some(id) } if code == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
            format!("Failed to describe active producers for partition {at} on brokerId {id}")
        }
        Action::DescribeProducers { at, .. } => {
            format!("Failed to describe active producers for partition {at} due to unexpected error")
        }
        Action::Abort(abort) => abort_error_message(&abort, code),
    };
    Exception::from_code(code, Some(&text))
}

fn alter_offsets_error(failed: &[(TopicPartition, ErrorCode)], code: ErrorCode) -> Exception {
    let all = java::join(failed.iter().map(|(at, _)| at), ", ");
    let text = format!("Failed altering group offsets for the following partitions: [{all}]");
    Exception::from_code(code, Some(&text))
}

fn abort_error_message(abort: &AbortTransactionSpec, code: ErrorCode) -> String {
    let reason = match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "due to cluster authorization error".to_owned(),
        ErrorCode::INVALID_PRODUCER_EPOCH => "due an invalid producer epoch".to_owned(),
        ErrorCode::TRANSACTION_COORDINATOR_FENCED => {
            let epoch = abort.coordinator_epoch;
            format!("since the provided coordinator epoch {epoch} has been fenced by the active coordinator")
        }
        code => format!("due to unexpected error: {}", Exception::from_code(code, None)),
    };
    format!("WriteTxnMarkers request with {} failed {reason}", show_abort(abort))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_the_text_of_java_when_a_node_is_unreachable() {
        let error =
            Error::Unreachable { call: "listTopics".into(), address: "a:1".into(), reason: "".into() };
        let exception = Exception::from(error);
        let class = "org.apache.kafka.common.errors.TimeoutException";
        let text = "Timed out waiting for a node assignment. Call: listTopics";
        assert_eq!((exception.with_class_name(), exception.retriable), (format!("{class}: {text}"), true));
    }

    #[test]
    fn stays_retriable_only_when_the_error_is() {
        let error = Error::from_code(ErrorCode::LEADER_NOT_AVAILABLE, None);
        assert!(!Exception::from(error.clone()).retriable);
        assert!(Exception::from(error.retriable_if_temporary()).retriable);
    }
}
