//! The requests that a broker still serves after it has fenced itself (ADR 0048).
//!
//! A broker that is isolated from its cluster has to send its clients elsewhere. An error code would not do
//! that, because clients would ask this broker for metadata and get the stale leaders again, so the broker
//! closes their connections instead. It does so as early as ApiVersions, because clients prefer a broker with
//! a working connection for their next Metadata request.

use ottla_codec::api;

use crate::ClientState;

/// The public APIs that other nodes need to reconnect to this broker, and that operators need to inspect it.
/// APIs that depend on the controller are left out, so that tools turn to another broker.
const SERVED_WHILE_FENCED: [i16; 6] = [
    api::API_VERSIONS,
    api::METADATA,
    api::DESCRIBE_CLUSTER,
    api::DESCRIBE_CONFIGS,
    api::DESCRIBE_LOG_DIRS,
    api::DESCRIBE_TOPIC_PARTITIONS,
];

/// True if a self-fenced broker serves the request. Claiming to be Ottla grants a client no permissions,
/// because ACLs still apply.
pub(crate) fn is_served(key: i16, client: &ClientState) -> bool {
    let is_own = client.software().is_some_and(|software| &*software.name == "ottla");
    // The keys from `OTTLA_RAFT` on are Ottla's private APIs.
    key >= api::OTTLA_RAFT || (is_own && SERVED_WHILE_FENCED.contains(&key))
}
