//! Carries the HTTP requests of object_store. A request fails when no byte moves, however long it has run.
//!
//! The library's own transport limits only the total time, and hides the progress of a body.

mod options;
mod progress;

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Limited};
use object_store::{
    ClientOptions,
    azure::{AzureAuthorizer, AzureCredentialProvider},
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use parking_lot::Mutex;
use reqwest::{
    Method, StatusCode,
    header::{AUTHORIZATION, HeaderValue},
};

pub(crate) use self::{options::SUPPORTED, progress::Stalled};
use crate::settings::is_word;

/// Minimum size of a large body in bytes. The library does not repeat its request after a timeout, because
/// the next attempt must wait for its turn.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// Maximum size of a token or role of AWS's instance metadata, in bytes. A longer one is refused.
const MAX_WORD_BYTES: usize = 16 << 10;

tokio::task_local! {
    /// The write that this task runs. The library has no argument that reaches the request for a part.
    pub(crate) static WRITE: Arc<Write>;
}

/// Additions to a request that writes bytes, and its outcome.
#[derive(Default)]
pub(crate) struct Write {
    /// The header `Content-MD5`.
    pub(crate) md5: Option<HeaderValue>,
    /// True if a bit is inverted after all checksums are computed, to test the store.
    pub(crate) is_damaged: bool,
    /// The status of the last response.
    pub(crate) status: Mutex<Option<StatusCode>>,
}

/// Creates the transports of a store and of its credential provider.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) timeout: Duration,
    /// The account and the credentials, if the store is Azure. Its signature covers `Content-MD5`.
    pub(crate) azure: Option<(String, AzureCredentialProvider)>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = options::client(options)
            .map_err(|source| object_store::Error::Generic { store: "HTTP", source })?;
        Ok(HttpClient::new(Transport { client, connector: self.clone() }))
    }
}

#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    connector: Connector,
}

/// Returns an error after which the library does not repeat the request.
fn lasting(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error.into())
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // A write may first fetch credentials.
        let has_bytes = request.method() == Method::PUT && request.body().content_length() > 0;
        let write = if has_bytes { WRITE.try_with(Arc::clone).unwrap_or_default() } else { Arc::default() };
        if let Some(md5) = &write.md5 {
            self.add_md5(&mut request, md5).await?;
        }
        let (head, body) = request.into_parts();
        let mut bytes = body.collect().await?.to_bytes();
        if write.is_damaged {
            let mut changed = BytesMut::from(bytes);
            changed[0] ^= 1;
            bytes = changed.freeze();
        }
        let mut request = reqwest::Request::new(head.method, head.uri.to_string().parse().map_err(lasting)?);
        *request.headers_mut() = head.headers;
        let response = progress::exchange(&self.client, request, bytes, self.connector.timeout).await?;
        *write.status.lock() = Some(response.status());
        let gives_word = ["/latest/api/token", "/latest/meta-data/iam/security-credentials/"];
        if response.status().is_success() && gives_word.iter().any(|end| head.uri.path().ends_with(end)) {
            return checked_word(response).await;
        }
        Ok(response)
    }
}

impl Transport {
    async fn add_md5(&self, request: &mut HttpRequest, md5: &HeaderValue) -> Result<(), HttpError> {
        request.headers_mut().insert("content-md5", md5.clone());
        if let Some((account, provider)) = &self.connector.azure
            && request.headers_mut().remove(AUTHORIZATION).is_some()
        {
            let credential = provider.get_credential().await.map_err(lasting)?;
            AzureAuthorizer::new(&credential, account).try_authorize(request).map_err(lasting)?;
        }
        Ok(())
    }
}

/// Checks a text that the library puts into its next request. An invalid one would make it panic.
async fn checked_word(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (head, body) = response.into_parts();
    let bytes = Limited::new(body, MAX_WORD_BYTES).collect().await.map_err(lasting)?.to_bytes();
    let word = bytes.trim_ascii();
    if !str::from_utf8(word).is_ok_and(is_word) {
        return Err(lasting("the instance's token or role has an invalid character"));
    }
    Ok(HttpResponse::from_parts(head, Bytes::copy_from_slice(word).into()))
}
