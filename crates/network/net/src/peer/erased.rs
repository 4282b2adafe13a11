//! Type-erased requests and responses, so that the async code that sends them is compiled only once.

use std::sync::Arc;

use bytes::Bytes;
use ottla_codec::Request;

use super::{
    PeerError,
    connection::{EncodedRequest, PeerConnection},
};

/// Encodes a request for a connection, with a version and a client id.
type Encode<'a> =
    Box<dyn FnOnce(&PeerConnection, i16, &str) -> Result<EncodedRequest, PeerError> + Send + 'a>;

/// A request of any API.
pub struct AnyRequest<'a> {
    /// Key of the API.
    pub key: i16,
    pub(super) encode: Encode<'a>,
}

impl<'a> AnyRequest<'a> {
    /// Wraps a function that builds the request for a version.
    pub fn new<R: Request>(request: impl FnOnce(i16) -> R + Send + 'a) -> Self {
        let encode: Encode<'a> =
            Box::new(|connection, version, id| connection.encode(version, id, &request(version)));
        Self { key: R::KEY, encode }
    }
}

/// A response that is not decoded yet. See [`Peer::decode`](super::Peer::decode).
pub struct AnyResponse {
    pub(super) connection: Arc<PeerConnection>,
    pub(super) version: i16,
    pub(super) body: Bytes,
}
