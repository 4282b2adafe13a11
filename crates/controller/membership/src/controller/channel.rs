//! The connections to the active controller, and their timeouts.

use std::time::Duration;

/// How long registrations and heartbeats are retried. After that, the caller sends a new request.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long any other request is retried. Client requests also have their own timeouts, usually shorter ones.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Selects one of the connections to the active controller. Responses arrive in request order, so urgent
/// requests need a connection of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Channel {
    /// Registration and heartbeats, which keep this node in the cluster.
    Membership,
    /// ISR changes, log directory assignments and producer ids, which keep this node's partitions working.
    Partitions,
    /// Requests on behalf of clients.
    Clients,
    /// Creation of topics for coordinators, and state updates of the schema registry. The controller
    /// throttles this connection if this node exceeds its quota.
    Topics,
    /// Queries of the console. A Kafka controller does not support them, and closes this connection.
    Console,
}

impl Channel {
    /// Returns the total timeout, including retries.
    pub(super) fn timeout(self) -> Duration {
        if self == Self::Membership { MEMBERSHIP_TIMEOUT } else { TIMEOUT }
    }

    /// Returns the timeout of one attempt. When it expires, the connection is closed, because later requests
    /// would otherwise queue up behind the unanswered one.
    ///
    /// An attempt on behalf of a client may use the total timeout, because a retry could take effect twice.
    pub(super) fn attempt_timeout(self) -> Duration {
        match self {
            Self::Membership => self.timeout() * 3 / 4,
            Self::Partitions => self.timeout() / 3,
            Self::Clients | Self::Topics | Self::Console => self.timeout(),
        }
    }
}
