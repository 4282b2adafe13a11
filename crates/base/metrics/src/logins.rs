//! Counts the authentications on one listener.

use crate::Counter;

/// Authentications of clients since the start. Without SASL, a connection succeeds as soon as it can carry
/// requests, as in Kafka.
#[derive(Debug, Default)]
pub struct LoginCounts {
    /// The first authentication of each connection. A failed TLS handshake counts, too.
    pub first: Attempts,
    /// Later authentications of a connection (KIP-368).
    pub repeated: Attempts,
    /// Connections that were closed, because they sent a request after the end of their session.
    pub expired: Counter,
}

/// Authentications by their result.
#[derive(Debug, Default)]
pub struct Attempts {
    /// Accepted clients.
    pub successful: Counter,
    /// Refused clients.
    pub failed: Counter,
}
