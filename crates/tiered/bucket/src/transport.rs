//! The HTTP transport for object_store's requests.
//!
//! The library's own transport can limit only the total time of a request, and hides the progress of a body.
//! This one fails a request when no bytes have been transferred for the timeout, regardless of how long the
//! request has been running.

mod options;
mod progress;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Limited};
use object_store::{
    ClientOptions,
    azure::{AzureAuthorizer, AzureCredentialProvider},
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use ottla_types::{Backoff, millis};
use parking_lot::Mutex;
use reqwest::{
    Method, StatusCode,
    header::{AUTHORIZATION, HeaderValue},
};
use tokio::time::{Instant, sleep};

pub(crate) use self::{options::SUPPORTED, progress::Stalled};
use crate::{error::describe, settings::is_url_and_header_safe};

/// Size in bytes from which a request body counts as large. The library does not retry such a request after a
/// timeout, because each attempt must go through the limit on concurrent large writes.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// Maximum size in bytes of a token or role name from AWS's instance metadata service. A longer one is
/// rejected.
const MAX_METADATA_RESPONSE_BYTES: usize = 16 << 10;

/// Number of request timeouts for which [`Connector::on_retry`] retries a request. Afterwards it fails.
const RETRY_TIMEOUTS: u32 = 4;

tokio::task_local! {
    /// The write that the current task is performing. It is a task-local because the library offers no way to
    /// pass an argument down to the request for a part.
    pub(crate) static WRITE: Arc<WriteContext>;
}

/// Extra parameters for a request that writes bytes, and its outcome.
#[derive(Default)]
pub(crate) struct WriteContext {
    /// The header `Content-MD5`.
    pub(crate) md5: Option<HeaderValue>,
    /// True to flip a bit after all checksums have been computed, which tests whether the store verifies
    /// them.
    pub(crate) is_corrupt: bool,
    /// The status of the last response.
    pub(crate) status: Mutex<Option<StatusCode>>,
}

/// Creates the transports of a store and of its credential provider.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) timeout: Duration,
    /// See [`Bucket::open_with`](crate::Bucket::open_with).
    pub(crate) on_retry: Option<fn(&str)>,
    /// The account and the credentials, if the store is Azure. Azure's signature covers `Content-MD5`, so a
    /// request must be signed again after that header is added.
    pub(crate) azure: Option<(String, AzureCredentialProvider)>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = options::client(options)
            .map_err(|source| object_store::Error::Generic { store: "HTTP", source })?;
        Ok(HttpClient::new(Transport { client, connector: self.clone(), retries: AtomicU64::new(0) }))
    }
}

#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    connector: Connector,
    /// Number of retries of all requests, without those of the library.
    retries: AtomicU64,
}

/// True if a failure is caused by an outage, and so says nothing about the request itself. Status 500 is
/// excluded, because some stores return it for corrupt bytes.
pub(crate) fn is_outage(status: Option<StatusCode>) -> bool {
    status.is_none_or(|status| matches!(status.as_u16(), 408 | 429 | 502..=504))
}

/// Returns an error that the library does not retry.
fn non_retriable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error.into())
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The same task may first fetch credentials, and those requests must not be treated as the write.
        let has_bytes = request.method() == Method::PUT && request.body().content_length() > 0;
        let write = if has_bytes { WRITE.try_with(Arc::clone).unwrap_or_default() } else { Arc::default() };
        if let Some(md5) = &write.md5 {
            self.add_md5(&mut request, md5).await?;
        }
        let (head, body) = request.into_parts();
        let mut bytes = body.collect().await?.to_bytes();
        if write.is_corrupt {
            let mut changed = BytesMut::from(bytes);
            changed[0] ^= 1;
            bytes = changed.freeze();
        }
        let mut request =
            reqwest::Request::new(head.method, head.uri.to_string().parse().map_err(non_retriable)?);
        *request.headers_mut() = head.headers;
        let response = self.exchange(request, bytes).await?;
        *write.status.lock() = Some(response.status());
        // The instance metadata service returns a token or a role name at these paths.
        let token_paths = ["/latest/api/token", "/latest/meta-data/iam/security-credentials/"];
        if response.status().is_success() && token_paths.iter().any(|end| head.uri.path().ends_with(end)) {
            return validate_metadata_response(response).await;
        }
        Ok(response)
    }
}

impl Transport {
    /// Sends a request with the body `bytes`, and retries it during an outage if the connector asks for that.
    async fn exchange(&self, request: reqwest::Request, bytes: Bytes) -> Result<HttpResponse, HttpError> {
        let Connector { timeout, on_retry, .. } = self.connector;
        let limit = timeout * RETRY_TIMEOUTS;
        let began = Instant::now();
        let mut failures = 0;
        loop {
            let attempt = request.try_clone().expect("the request has no body yet");
            let result = progress::exchange(&self.client, attempt, bytes.clone(), timeout).await;
            let may_retry = is_outage(result.as_ref().ok().map(|it| it.status())) && began.elapsed() < limit;
            let (Some(warn), true) = (on_retry, may_retry) else { return result };
            let why = result.map_or_else(|error| describe(&error, &[]), |it| it.status().to_string());
            let count = self.retries.fetch_add(1, Ordering::Relaxed) + 1;
            if count.is_power_of_two() {
                let host = request.url().host_str().unwrap_or_default();
                warn(&format!("{host} failed ({why}). Retrying for up to {limit:?}, {count} retries so far"));
            }
            sleep(millis(Backoff::from_millis(200, 5000).jittered_ms(failures, 50, count))).await;
            failures += 1;
        }
    }

    async fn add_md5(&self, request: &mut HttpRequest, md5: &HeaderValue) -> Result<(), HttpError> {
        request.headers_mut().insert("content-md5", md5.clone());
        if let Some((account, provider)) = &self.connector.azure
            && request.headers_mut().remove(AUTHORIZATION).is_some()
        {
            let credential = provider.get_credential().await.map_err(non_retriable)?;
            AzureAuthorizer::new(&credential, account).try_authorize(request).map_err(non_retriable)?;
        }
        Ok(())
    }
}

/// Validates a response from the instance metadata service, because the library puts its body into the next
/// request and would panic on an invalid character.
async fn validate_metadata_response(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (head, body) = response.into_parts();
    let bytes =
        Limited::new(body, MAX_METADATA_RESPONSE_BYTES).collect().await.map_err(non_retriable)?.to_bytes();
    let value = bytes.trim_ascii();
    if !str::from_utf8(value).is_ok_and(is_url_and_header_safe) {
        return Err(non_retriable("the instance's token or role has an invalid character"));
    }
    Ok(HttpResponse::from_parts(head, Bytes::copy_from_slice(value).into()))
}
