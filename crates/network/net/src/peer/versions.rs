//! The ApiVersions request that opens each connection to a peer. It also carries the cluster id and node id
//! that the peer is expected to have (KIP-1242).

use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_codec::{
    StrBytes, api, decode_response,
    messages::{ApiVersionsRequest, ApiVersionsResponse},
    text::wire,
};
use ottla_types::{ErrorCode, NodeId};

use super::{PeerError, connection::PeerConnection};

/// The first version of ApiVersions that names the expected cluster and node.
pub(super) const IDENTITY_VERSION: i16 = 5;

/// Tag of the ApiVersions field that carries the sender's local port, as two bytes in network byte order. If
/// the receiver sees a different source port, it knows that there is a proxy between the two nodes.
pub const SOURCE_PORT_TAG: i32 = 0x4f61;

/// Requests the API versions that the peer supports. `expected` is the cluster id and node id that the peer
/// must have.
pub(super) async fn negotiate(
    connection: &PeerConnection,
    client_id: &str,
    expected: Option<(&str, NodeId)>,
) -> Result<ApiVersionsResponse, PeerError> {
    let newest = api::by_key(api::API_VERSIONS).map_or(0, |api| api.max);
    let mut response = request_versions(connection, newest, client_id, expected).await?;
    if response.error_code == ErrorCode::UNSUPPORTED_VERSION.0 {
        // KIP-511: the response has version 0 and lists the supported versions.
        let theirs = response.api_keys.iter().find(|one| one.api_key == api::API_VERSIONS);
        let version = theirs.map_or(0, |one| one.max_version).clamp(0, newest);
        response = request_versions(connection, version, client_id, expected).await?;
    }
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(response),
        ErrorCode::REBOOTSTRAP_REQUIRED => Err(PeerError::WrongNode(connection.socket)),
        _ => Err(PeerError::Unsupported { api: api::API_VERSIONS, ours: 0..=newest, theirs: None }),
    }
}

/// Returns the error message for an API of which the two nodes support no common version.
pub(super) fn describe_mismatch(
    key: i16,
    ours: &RangeInclusive<i16>,
    theirs: Option<&RangeInclusive<i16>>,
) -> String {
    let name = api::by_key(key).map_or("the request", |api| api.name);
    let show = |range: &RangeInclusive<i16>| format!("versions {} to {}", range.start(), range.end());
    let theirs = theirs.map_or_else(|| "no version".to_owned(), show);
    format!("the peer supports {theirs} of {name}, and this node {}", show(ours))
}

async fn request_versions(
    connection: &PeerConnection,
    version: i16,
    client_id: &str,
    expected: Option<(&str, NodeId)>,
) -> Result<ApiVersionsResponse, PeerError> {
    let mut request = ApiVersionsRequest::default();
    if version >= 3 {
        request.client_software_name = StrBytes::from_static_str("ottla");
        request.client_software_version = StrBytes::from_static_str(env!("CARGO_PKG_VERSION"));
    }
    if version >= IDENTITY_VERSION {
        request.cluster_id = expected.map(|(cluster_id, _)| wire(cluster_id));
        request.node_id = expected.map_or(-1, |(_, node_id)| node_id);
        if let Some(port) = expected.and(connection.meter.local_port()) {
            let field = Bytes::copy_from_slice(&port.to_be_bytes());
            request.unknown_tagged_fields.insert(SOURCE_PORT_TAG, field);
        }
    }
    let mut body = connection.exchange(connection.encode(version, client_id, &request)?).await?;
    let is_unsupported = body.starts_with(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes());
    Ok(decode_response(api::API_VERSIONS, if is_unsupported { 0 } else { version }, &mut body)?)
}
