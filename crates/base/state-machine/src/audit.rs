//! Lines of the audit log, as data. A machine describes its decisions, and the driver writes the lines.

/// One kind of change that a decision made. No text has a secret or a control character.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLine {
    /// Kind of the change, such as `broker_fenced`.
    pub event: &'static str,
    /// True if the change makes data unavailable, or may lose data.
    pub is_warning: bool,
    /// The whole line for people: the change, its reason and its requester.
    pub message: String,
    /// The first part of the line: only the change.
    pub change: String,
    /// True if the decision only creates internal topics, or changes their partitions.
    pub is_internal: bool,
    /// Number of changed objects.
    pub count: usize,
    /// Cause of the decision.
    pub reason: String,
    /// The requester's principal, or the part of this node that asked.
    pub principal: String,
    /// The requester's IP address. `None` if this node asked.
    pub address: Option<String>,
    /// The requester's client id. `None` if this node asked.
    pub client_id: Option<String>,
    /// The senders that have passed on the request in the requester's name. `None` if it came directly.
    pub through: Option<String>,
}
