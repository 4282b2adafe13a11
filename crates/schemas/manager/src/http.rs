//! The registry's HTTP layer. It blocks writes from web pages, authenticates the client, reserves memory for
//! bodies, and sets the response headers.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, Bytes, HttpBody as _, to_bytes},
    extract,
    http::{self, HeaderValue, Method, StatusCode, header, request::Parts},
};
use ottla_http::{AuthError, RemoteClient};
use ottla_schemas_core::{CONTENT_TYPE, MAX_BODY_BYTES, Request, Response};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tracing::info;

use crate::{
    Service,
    authorization::User,
    requests::{UserRequest, unavailable},
};

/// Bodies up to this size need no memory reservation, because the connection limit already accounts for them.
const SMALL_BODY: usize = 16 << 10;
/// Timeout for reserving memory for a request body, and again for receiving the body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The accepted content types of a request body. An HTML form cannot send any of them.
const BODY_TYPES: [&str; 4] =
    [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];

/// The memory for large bodies: one half for requests, and one for responses.
pub(crate) struct BodyMemory {
    requests: Arc<Semaphore>,
    responses: Arc<Semaphore>,
    half: usize,
}

impl BodyMemory {
    pub(crate) fn new(bytes: usize) -> Self {
        let half = (bytes / 2).min(u32::MAX as usize);
        Self { requests: Semaphore::new(half).into(), responses: Semaphore::new(half).into(), half }
    }

    pub(crate) fn used(&self) -> usize {
        2 * self.half - self.requests.available_permits() - self.responses.available_permits()
    }

    /// Returns the number of permits that a body needs. It is capped, so that one huge body cannot block all
    /// others.
    fn permits(&self, bytes: usize) -> u32 {
        bytes.min(self.half / 2) as u32
    }

    /// Wraps a response body so that its memory stays reserved until it is sent. Returns `None` if not enough
    /// is free.
    fn hold(&self, text: String) -> Option<Bytes> {
        if text.len() <= SMALL_BODY {
            return Some(text.into());
        }
        let memory = self.responses.clone().try_acquire_many_owned(self.permits(text.len())).ok()?;
        Some(Bytes::from_owner(ReservedBody { text, _memory: memory }))
    }
}

struct ReservedBody {
    text: String,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

fn no_memory() -> Response {
    unavailable("Other large requests use all memory of the schema registry. Repeat the request")
}

/// Returns a single handler for all paths. Routing is left to the core, so that every error has the API's
/// format.
pub(crate) fn routes(service: Arc<Service>) -> Router {
    Router::new().fallback(async move |request: extract::Request| {
        let (head, body) = request.into_parts();
        let response = match service.receive(&head, body).await {
            Ok(user_request) => service.answer(user_request).await,
            Err(refusal) => refusal,
        };
        service.http_response(&head, response)
    })
}

impl Service {
    /// Authenticates the client, and only then reads the body.
    async fn receive(&self, head: &Parts, body: Body) -> Result<UserRequest, Response> {
        // Prevents cross-site request forgery: browsers set `Origin` on every such request, and would also
        // attach the user's credentials.
        if head.method != Method::GET && head.headers.contains_key(header::ORIGIN) {
            let message = "Web pages may only send GET to the schema registry. Remove the header Origin.";
            return Err(Response::error(403, 40301, message));
        }
        let user = self.authenticate(head).await?;
        let (body, memory) = match body.is_end_stream() {
            true => (Vec::new(), None),
            false => self.read_body(head, body).await?,
        };
        let has_body = !body.is_empty();
        let query = head.uri.query().unwrap_or_default();
        let request = Request::new(head.method.as_str(), head.uri.path(), query, body)?;
        Ok(UserRequest { request, user, has_body, _memory: memory })
    }

    async fn authenticate(&self, head: &Parts) -> Result<User, Response> {
        let remote =
            head.extensions.get::<RemoteClient>().ok_or_else(|| unavailable("The sender is unknown"))?;
        let address = remote.address.ip().to_canonical();
        let error = match self.dependencies.authenticator.user_of(head, remote).await {
            Ok(principal) => {
                let authorizer = self.dependencies.authorizer.as_ref().map(|current| current.load_full());
                return Ok(User { principal, address, authorizer });
            }
            Err(error) => error,
        };
        if error == AuthError::Wrong && self.warnings.admits(address, self.dependencies.clock.ticks()) {
            info!("A client at {address} failed to authenticate to the schema registry");
        }
        let (status, code, message) = match error {
            AuthError::Wrong => (401, 40101, "The name, the password or the token is wrong."),
            AuthError::TooMany => {
                (429, 42901, "Too many failed authentication attempts for this user. Wait for a minute.")
            }
            AuthError::NoPasswords if self.dependencies.authenticator.auth_methods().is_err() => {
                (401, 40101, "No client can authenticate to this schema registry. See the broker's log.")
            }
            AuthError::NoPasswords => {
                (401, 40101, "Authenticate with the password, token or certificate of a Kafka client.")
            }
        };
        Err(Response::error(status, code, message))
    }

    /// Reads a request body. For a large one, it first reserves memory, and also returns that reservation.
    async fn read_body(
        &self,
        head: &Parts,
        body: Body,
    ) -> Result<(Vec<u8>, Option<OwnedSemaphorePermit>), Response> {
        if !head.headers.get(header::CONTENT_TYPE).is_none_or(is_body_type) {
            return Err(Response::error(
                415,
                415,
                &format!("Send the body with the Content-Type {CONTENT_TYPE}."),
            ));
        }
        let announced = body.size_hint().upper().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        let bytes = announced.unwrap_or(MAX_BODY_BYTES);
        if bytes > MAX_BODY_BYTES {
            return Err(Response::too_large());
        }
        let mut memory = None;
        if bytes > SMALL_BODY {
            let reserved = self.bodies.requests.clone().acquire_many_owned(self.bodies.permits(bytes));
            memory = timeout(BODY_TIMEOUT, reserved).await.map_err(|_| no_memory())?.ok();
        }
        match timeout(BODY_TIMEOUT, to_bytes(body, bytes)).await {
            Ok(Ok(body)) => Ok((body.into(), memory)),
            // With any other cause of this error, the connection is already closed.
            Ok(Err(_)) => Err(Response::too_large()),
            Err(_) => Err(Response::error(408, 408, "The request's body has not arrived in time.")),
        }
    }

    /// Builds the HTTP response. If there is not enough memory for a large body, it sends status 503 instead.
    fn http_response(&self, head: &Parts, response: Response) -> http::Response<Body> {
        let (status, bytes) = match self.bodies.hold(response.body) {
            Some(bytes) => (response.status, bytes),
            None => (503, no_memory().body.into()),
        };
        self.counts.record_response(status);
        let mut http_response = http::Response::new(Body::from(bytes));
        *http_response.status_mut() =
            StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let accepted = head.headers.get(header::ACCEPT);
        let kind = BODY_TYPES[..3].iter().find(|kind| accepted.is_some_and(|it| it == *kind));
        let headers = http_response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind.unwrap_or(&CONTENT_TYPE)));
        if status == 401 {
            headers.insert(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static("Basic realm=\"Schema registry\""),
            );
        }
        http_response
    }
}

fn is_body_type(value: &HeaderValue) -> bool {
    let kind = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
    BODY_TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_only_large_responses_when_memory_is_held() {
        let memory = BodyMemory::new(1 << 20);
        let hold = |bytes| memory.hold("x".repeat(bytes));
        let unsent = [hold(5 << 20).expect("free"), hold(5 << 20).expect("the other part")];
        assert_eq!(memory.used(), 512 << 10);
        assert!(hold(SMALL_BODY + 1).is_none());
        assert!(hold(SMALL_BODY).is_some());
        drop(unsent);
        assert!(hold(SMALL_BODY + 1).is_some());
    }
}
