//! The rights of a user. They follow from the ACLs of topics and of the cluster.

use std::borrow::Cow;

/// Maximum characters of a topic's name, as in Kafka. A longer subject belongs to no topic.
const MAX_TOPIC_NAME: usize = 249;

/// The operation of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads and lookups.
    Describe,
    /// Registrations.
    Write,
    /// Soft and hard deletions.
    Delete,
    /// Changes of the config or the mode, and imports.
    AlterConfigs,
}

/// The resource of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// `T` for the subjects `T-key` and `T-value` of the default context. Otherwise `subject:NAME`.
    Topic(&'a str),
    /// The cluster.
    Cluster,
}

/// The right that a refused request has lacked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The operation.
    pub operation: Operation,
    /// The name of the topic resource, or `None` for the cluster.
    pub topic: Option<String>,
}

/// The rights of the user of a request. The registry never asks while it holds a lock.
pub trait Rights {
    /// True if the user has this right. Lists are filtered with it, so a denial must not be logged here.
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool;
}

impl<F: Fn(Operation, Resource<'_>) -> bool> Rights for F {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self(operation, resource)
    }
}

/// The rights in a cluster without ACLs.
#[derive(Clone, Copy, Debug)]
pub struct AllRights;

impl Rights for AllRights {
    fn allows(&self, _: Operation, _: Resource<'_>) -> bool {
        true
    }
}

/// Returns the topic resource that guards a subject.
///
/// A topic's name has no colon. So no subject of another context, and no crafted name, gets a topic's rights.
pub fn topic_of(subject: &str) -> Cow<'_, str> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")) {
        Some(topic) if (1..=MAX_TOPIC_NAME).contains(&topic.len()) && topic.bytes().all(is_legal) => {
            topic.into()
        }
        _ => format!("subject:{subject}").into(),
    }
}
