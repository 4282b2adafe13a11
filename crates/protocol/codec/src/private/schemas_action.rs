//! The values of the field `action` in OttlaSchemas, the private request with which Ottla's built-in schema
//! registry reads and writes the topic `_schemas`. The request goes to the leader of that topic, except for
//! `CheckGroup`.

use crate::messages::OttlaSchemasRequest;

/// The purpose of an [`OttlaSchemasRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemasAction {
    /// Returns committed batches from the request's offset on. Waits for some if there are none.
    Read = 0,
    /// Returns an end offset: all acknowledged records are below it.
    FindEnd = 1,
    /// Appends the request's batch with acks=all, but only if the log ends at the request's offset.
    Append = 2,
    /// Asks the coordinator of the group `schema-registry` whether that group is empty. Members would mean
    /// that another registry, such as Confluent's, is still running.
    CheckGroup = 3,
}

impl SchemasAction {
    /// Returns a request with this action, and defaults in all other fields.
    #[must_use]
    pub fn request(self) -> OttlaSchemasRequest {
        OttlaSchemasRequest::default().with_action(self as i8)
    }

    /// Returns the action of a request, or `None` if its number is unknown.
    #[must_use]
    pub fn of(request: &OttlaSchemasRequest) -> Option<Self> {
        let all = [Self::Read, Self::FindEnd, Self::Append, Self::CheckGroup];
        all.into_iter().find(|action| *action as i8 == request.action)
    }
}
