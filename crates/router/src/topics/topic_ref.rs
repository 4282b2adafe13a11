//! Finds topics that requests name by id (newer versions) or by name (older ones).

use ottla_metadata::Topic;
use ottla_replica_manager::HostedTopic;

use crate::prelude::*;

/// A topic as a request names it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TopicRef<'a> {
    Id(TopicId),
    Name(&'a str),
}

impl<'a> TopicRef<'a> {
    /// `by_id` is true if the request's version names topics by id.
    pub(crate) fn new(by_id: bool, id: TopicId, name: &'a str) -> Self {
        if by_id { Self::Id(id) } else { Self::Name(name) }
    }

    /// Finds the topic in the cluster's metadata.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID` for an unknown id, `UNKNOWN_TOPIC_OR_PARTITION` for an unknown name.
    pub(crate) fn find(self, image: &Image) -> Result<&Arc<Topic>, ErrorCode> {
        match self {
            Self::Id(id) => image.topic_by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
            Self::Name(name) => image.topic(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }

    /// Checks that the client may do the operation on the topic.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED`, or `UNKNOWN_TOPIC_ID` for an unknown id. A later image may contain a
    /// topic with that id, so do not look it up again without authorizing it again.
    pub(crate) fn check(
        self,
        ctx: &RequestContext,
        operation: Operation,
        image: &Image,
    ) -> Result<(), ErrorCode> {
        self.check_uses(ctx, operation, image, 1)
    }

    /// Like [`check`](Self::check), for several partitions at once. `uses` is their number, for the
    /// authorizer log.
    pub(crate) fn check_uses(
        self,
        ctx: &RequestContext,
        operation: Operation,
        image: &Image,
        uses: usize,
    ) -> Result<(), ErrorCode> {
        let name = match self {
            Self::Name(name) => name,
            Self::Id(_) => &self.find(image)?.name,
        };
        match ctx.allows_uses(operation, Resource::topic(name), uses) {
            true => Ok(()),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        }
    }

    /// Finds the topic among this broker's replicas.
    pub(crate) fn hosted(self, replicas: &ReplicaManager) -> Option<Arc<HostedTopic>> {
        match self {
            Self::Id(id) => replicas.topic_by_id(id),
            Self::Name(name) => replicas.topic(name),
        }
    }

    /// Returns the error for a partition that this broker does not have.
    pub(crate) fn not_hosted_error(self, image: &Image, partition: i32) -> ErrorCode {
        self.find(image).map_or_else(|code| code, |topic| not_hosted_error(topic, partition))
    }
}

/// Removes the topics that the check refuses, and returns them with their errors.
pub(crate) fn take_refused<T, E>(topics: &mut Vec<T>, check: impl Fn(&T) -> Result<(), E>) -> Vec<(T, E)> {
    let mut errors = Vec::new();
    let is_refused = |topic: &mut T| check(topic).map_err(|error| errors.push(error)).is_err();
    let refused: Vec<T> = topics.extract_if(.., is_refused).collect();
    refused.into_iter().zip(errors).collect()
}

/// Returns the error for a partition of `topic` that this broker does not host, depending on whether the
/// partition exists.
pub(crate) fn not_hosted_error(topic: &Topic, partition: i32) -> ErrorCode {
    match topic.partition(partition) {
        Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}
