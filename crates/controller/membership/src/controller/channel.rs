//! The connections to the active controller, and their time limits.

use std::time::Duration;

/// Longest time to try registrations and heartbeats. After that, the caller sends a new request.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time to try any other request. Requests of clients have limits of their own, usually shorter.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Connections to the active controller. Responses come in the order of the requests, so urgent requests have
/// a connection of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Channel {
    /// Registration and heartbeats: they keep this node in the cluster.
    Membership,
    /// In-sync sets, log dirs and producer ids: they keep this node's partitions working.
    Partitions,
    /// Requests of clients.
    Clients,
    /// The creation of topics for coordinators, and the schema registry's notes. If the quota of this node is
    /// used up, the controller delays this connection.
    Topics,
    /// Questions of the console. A controller of Kafka closes this connection, because it does not know them.
    Console,
}

impl Channel {
    /// Returns the time limit of all attempts together.
    pub(super) fn timeout(self) -> Duration {
        if self == Self::Membership { MEMBERSHIP_TIMEOUT } else { TIMEOUT }
    }

    /// Returns the time limit of one attempt. The attempt for a client may use the time of all attempts,
    /// because a repeated request could take effect twice. After the limit, the connection is closed.
    /// Otherwise later requests would wait behind the unanswered one.
    pub(super) fn attempt_timeout(self) -> Duration {
        match self {
            Self::Membership => self.timeout() * 3 / 4,
            Self::Partitions => self.timeout() / 3,
            Self::Clients | Self::Topics | Self::Console => self.timeout(),
        }
    }
}
