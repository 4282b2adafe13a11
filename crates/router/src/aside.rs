//! The requests that a broker still serves after it has stepped aside (ADR 0048).
//!
//! An error code would not help: clients would ask this broker for metadata, and get the old leaders again.
//! So the broker closes their connections. It does so already at ApiVersions, because clients prefer a broker
//! with a working connection for their next Metadata request.

use ottla_codec::api;

use crate::ClientFacts;

/// The public APIs that other nodes need to find this broker again, and operators to look at it. APIs that
/// need the controller are left out, so that tools turn to another broker.
const DESCRIPTIONS: [i16; 6] = [
    api::API_VERSIONS,
    api::METADATA,
    api::DESCRIBE_CLUSTER,
    api::DESCRIBE_CONFIGS,
    api::DESCRIBE_LOG_DIRS,
    api::DESCRIBE_TOPIC_PARTITIONS,
];

/// True if the request is served. The software's name gives no permission: the ACLs apply as always.
pub(crate) fn is_served(key: i16, client: &ClientFacts) -> bool {
    let is_own = client.software().is_some_and(|software| &*software.name == "ottla");
    key >= api::OTTLA_RAFT || (is_own && DESCRIPTIONS.contains(&key))
}
