//! Audit log entries as data. A state machine describes its decisions, and the driver writes them to the
//! audit log.

/// Describes one kind of change that a decision made. No field contains a secret or a control character.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLine {
    /// Kind of the change, such as `broker_fenced`.
    pub event: &'static str,
    /// True if the change makes data unavailable, or may lose data.
    pub is_warning: bool,
    /// The full human-readable message: the change, its reason and its requester.
    pub message: String,
    /// The first part of `message`, which describes only the change.
    pub change: String,
    /// True if the decision only creates internal topics, or changes their partitions.
    pub is_internal: bool,
    /// Number of changed objects.
    pub count: usize,
    /// Cause of the decision.
    pub reason: String,
    /// The requester's principal, or the component of this node that made the request.
    pub principal: String,
    /// The requester's IP address. `None` if this node made the request.
    pub address: Option<String>,
    /// The requester's client id. `None` if this node made the request.
    pub client_id: Option<String>,
    /// The senders that forwarded the request on the requester's behalf. `None` if it came directly.
    pub through: Option<String>,
}
