//! Counts the authentications on one listener.

use crate::Counter;

/// Client authentications since startup. As in Kafka, a connection without SASL counts as successful as soon
/// as it can carry requests.
#[derive(Debug, Default)]
pub struct AuthCounts {
    /// The first authentication of each connection. A failed TLS handshake counts, too.
    pub first: AuthenticationCounts,
    /// Reauthentications of a connection (KIP-368).
    pub reauthentications: AuthenticationCounts,
    /// Connections that were closed because they sent a request after their session had expired.
    pub expired: Counter,
}

/// Authentications by their result.
#[derive(Debug, Default)]
pub struct AuthenticationCounts {
    /// Accepted clients.
    pub successful: Counter,
    /// Refused clients.
    pub failed: Counter,
}
