//! The registry's HTTP layer. It blocks attacks by web pages, authenticates the client, reserves memory for
//! bodies, and sets the response headers.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, HttpBody as _},
    extract,
    http::{self, HeaderValue, Method, StatusCode, header, request::Parts},
    response::IntoResponse as _,
};
use futures::FutureExt as _;
use ottla_http::{
    AuthError, BodyPool, RemoteClient, Reservation, SMALL_BODY_BYTES, UploadError, unknown_host_message,
};
use ottla_schemas_core::{CONTENT_TYPE, MAX_BODY_BYTES, Request, Response};
use tracing::info;

use crate::{
    SITE, Service,
    authorization::User,
    requests::{UserRequest, unavailable},
};

/// Timeout for receiving the start of a request body, and again for the rest.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The accepted content types of a request body. An HTML form cannot send any of them.
const BODY_TYPES: [&str; 4] =
    [CONTENT_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];

/// Returns the bytes that a body reserves. They are capped, so that one huge body cannot block all others.
fn cost(pool: &BodyPool, bytes: usize) -> usize {
    bytes.min(pool.limit() / 2)
}

fn no_memory() -> Response {
    unavailable("Other large requests use all memory of the schema registry. Repeat the request")
}

/// Returns a single handler for all paths. Routing is left to the core, so that every error has the API's
/// format.
pub(crate) fn routes(service: Arc<Service>) -> Router {
    Router::new().fallback(async move |request: extract::Request| {
        let (head, body) = request.into_parts();
        let (response, memory) = service.serve(&head, body).await.unwrap_or_else(|refusal| (refusal, None));
        service.http_response(&head, response, memory)
    })
}

impl Service {
    /// Returns the response to a request, with a reservation if it is large.
    async fn serve(&self, head: &Parts, body: Body) -> Result<(Response, Option<Reservation>), Response> {
        let remote =
            head.extensions.get::<RemoteClient>().ok_or_else(|| unavailable("The sender is unknown"))?;
        let user_request = Arc::new(self.receive(head, remote, body).await?);
        let response = self.answer(&user_request).await;
        if response.body.len() <= SMALL_BODY_BYTES {
            return Ok((response, None));
        }
        // The extra eighth lets a list grow while its request waits.
        let bytes = cost(&self.response_bodies, response.body.len() / 8 * 9);
        let mut reserve = self.response_bodies.reserve(remote, bytes).boxed();
        if let Some(Some(memory)) = reserve.as_mut().now_or_never() {
            return Ok((response, Some(memory)));
        }
        // A waiting request must not hold memory, so its response is computed again afterwards. That works
        // for reads and registrations, whose repetition changes nothing.
        drop(response);
        if ![Method::GET, Method::POST].contains(&head.method) {
            return Err(no_memory());
        }
        let memory = reserve.await.ok_or_else(no_memory)?;
        let response = self.answer(&user_request).await;
        let has_grown = cost(&self.response_bodies, response.body.len()) > bytes;
        if has_grown { Err(no_memory()) } else { Ok((response, Some(memory))) }
    }

    /// Authenticates the client, and only then reads the body.
    async fn receive(
        &self,
        head: &Parts,
        remote: &RemoteClient,
        body: Body,
    ) -> Result<UserRequest, Response> {
        if !self.dependencies.authenticator.hosts.admits(&head.headers) {
            return Err(Response::error(403, 40301, &unknown_host_message(SITE)));
        }
        // Prevents cross-site request forgery: browsers set `Origin` on every such request, and would also
        // attach the user's credentials.
        if head.method != Method::GET && head.headers.contains_key(header::ORIGIN) {
            let message = "Web pages may only send GET to the schema registry. Remove the header Origin.";
            return Err(Response::error(403, 40301, message));
        }
        let user = self.authenticate(head, remote).await?;
        let (body, memory) = match body.is_end_stream() {
            true => (Vec::new(), None),
            false => self.read_body(head, remote, body).await?,
        };
        let has_body = !body.is_empty();
        let query = head.uri.query().unwrap_or_default();
        let request = Request::new(head.method.as_str(), head.uri.path(), query, body)?;
        Ok(UserRequest { request, user, has_body, _memory: memory })
    }

    async fn authenticate(&self, head: &Parts, remote: &RemoteClient) -> Result<User, Response> {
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
                (429, 42901, "Too many wrong passwords were sent for this user. Wait for a minute.")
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

    /// Reads a request body. For a large one, it also returns the memory reservation.
    async fn read_body(
        &self,
        head: &Parts,
        remote: &RemoteClient,
        body: Body,
    ) -> Result<(Vec<u8>, Option<Reservation>), Response> {
        if !head.headers.get(header::CONTENT_TYPE).is_none_or(is_body_type) {
            let message = format!("Send the body with the Content-Type {CONTENT_TYPE}.");
            return Err(Response::error(415, 415, &message));
        }
        if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(Response::too_large());
        }
        let pool = &self.request_bodies;
        let received = pool.receive(remote, body, MAX_BODY_BYTES, BODY_TIMEOUT, |bytes| cost(pool, bytes));
        received.await.map_err(|error| match error {
            UploadError::TooLarge => Response::too_large(),
            UploadError::TooSlow => Response::error(408, 408, "The request's body has not arrived in time."),
            UploadError::Busy => no_memory(),
        })
    }

    fn http_response(
        &self,
        head: &Parts,
        response: Response,
        memory: Option<Reservation>,
    ) -> http::Response<Body> {
        let Response { status, body, .. } = response;
        self.counts.record_response(status);
        let mut http_response = match memory {
            Some(memory) => {
                let length = [(header::CONTENT_LENGTH, body.len())];
                (length, self.response_bodies.send(body.into(), memory)).into_response()
            }
            None => http::Response::new(body.into()),
        };
        *http_response.status_mut() =
            StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let accepted = head.headers.get(header::ACCEPT);
        let kind = BODY_TYPES[..3].iter().find(|kind| accepted.is_some_and(|it| it == *kind));
        let headers = http_response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind.unwrap_or(&CONTENT_TYPE)));
        if status == 401 {
            let challenge = HeaderValue::from_static("Basic realm=\"Schema registry\"");
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        http_response
    }
}

fn is_body_type(value: &HeaderValue) -> bool {
    let kind = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
    BODY_TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind))
}
