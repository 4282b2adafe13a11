//! A client for the REST API of a schema registry, either this node's own or an external one (ADR 0078).

mod api;
mod authorization;
mod cache;
mod external;
mod schema;

use std::{cell::Cell, time::Duration};

pub(crate) use api::{CompatibilityResult, Reference, SchemaDefinition, SubjectVersion, Version};
pub(crate) use authorization::Subject;
use axum::http::StatusCode;
pub(crate) use cache::Cache;
use futures::FutureExt as _;
use ottla_config::SchemaRegistryConfig;
use ottla_schemas_manager::{LocalRegistry, User};
use ottla_security_core::Principal;
pub(crate) use schema::{Schema, id_text, parse_guid};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout};

use self::external::ExternalClient;
use crate::{
    ConsoleDependencies,
    request::{PageError, Request, Result},
};

/// Timeout for one GET. Once it has expired, the page sends no further GETs.
const GET_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for all GETs of a page together.
const PAGE_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for a compatibility check or a registration. Ottla's registry times out earlier and reports the
/// reason.
const POST_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum number of characters of a registry's message. Longer ones are truncated.
pub(crate) const MAX_MESSAGE: usize = 4000;

/// The advice for a console without a registry.
pub(crate) const NO_REGISTRY: &str = "This console has no schema registry. Set \
    ottla.console.schema.registry.url, or use a broker with ottla.schema.registry.address.";

/// True if the console has a registry.
pub(crate) fn exists(dependencies: &ConsoleDependencies) -> bool {
    dependencies.registry.is_some() || dependencies.configs.borrow().console.external_registry.is_some()
}

enum Transport<'a> {
    Own(&'a LocalRegistry),
    External(Box<ExternalClient>),
}

/// A registry client for one page, limited to what that page's user may see.
pub(crate) struct Registry<'a> {
    request: &'a Request,
    transport: Transport<'a>,
    user: User,
    time_left: Cell<Duration>,
}

impl<'a> Registry<'a> {
    /// Returns `None` if the console has no registry. An external registry takes precedence over the node's
    /// own.
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        let dependencies = &request.shared.dependencies;
        let transport = match &request.shared.config().console.external_registry {
            Some(config) => Transport::External(Box::new(ExternalClient::new(config.clone()))),
            None => Transport::Own(dependencies.registry.as_ref()?),
        };
        let user = User {
            principal: request.user.clone().unwrap_or_else(Principal::anonymous),
            address: request.remote.address.ip().to_canonical(),
            authorizer: dependencies.authorizer.as_ref().map(|cell| cell.load_full()),
        };
        Some(Self { request, transport, user, time_left: PAGE_TIMEOUT.into() })
    }

    /// Same as [`of`](Self::of), for a page that needs a registry.
    pub(crate) fn required(request: &'a Request) -> Result<Self> {
        Self::of(request).ok_or_else(|| PageError::missing(NO_REGISTRY))
    }

    /// Returns the registry's base URL, for use in a shell command.
    pub(crate) fn url(&self) -> String {
        if let Transport::External(external) = &self.transport {
            return external.url();
        }
        let SchemaRegistryConfig { address, has_tls, .. } = &self.request.shared.config().schema_registry;
        let address = address.as_deref().unwrap_or_default().replace("0.0.0.0:", "localhost:");
        format!("{}://{address}", if *has_tls { "https" } else { "http" })
    }

    /// True if the registry is responding, but the page may not have enough time left for another lookup.
    pub(crate) fn is_short_of_time(&self) -> bool {
        !self.time_left.get().is_zero() && self.time_left.get() < GET_TIMEOUT
    }

    fn max_bytes(&self) -> usize {
        self.request.shared.memory.schema_limit()
    }

    /// Sends a GET, or a POST if there is a `body`. Returns the body of a successful response.
    async fn send(&self, path: &str, body: Option<String>) -> Result<Vec<u8>> {
        let is_get = body.is_none();
        let time_limit = if is_get { GET_TIMEOUT.min(self.time_left.get()) } else { POST_TIMEOUT };
        if time_limit.is_zero() {
            return Err(too_slow());
        }
        let start = Instant::now();
        let response = timeout(time_limit, self.exchange(path, body).boxed_local()).await;
        // A timeout uses up all the time of the page, so that it sends no further GETs.
        let waited = if response.is_ok() { start.elapsed() } else { PAGE_TIMEOUT };
        self.time_left.set(self.time_left.get().saturating_sub(waited));
        match response.map_err(|_| too_slow())?? {
            (_, body) if body.len() > self.max_bytes() => Err(too_large(self.max_bytes())),
            (200, body) => Ok(body),
            (status, body) => Err(self.refusal(status, &body)),
        }
    }

    /// Converts an unsuccessful response to an error.
    fn refusal(&self, status: u16, body: &[u8]) -> PageError {
        #[derive(Deserialize)]
        struct Refusal {
            message: String,
        }
        let Ok(Refusal { mut message }) = parse(body) else {
            return unavailable(format!(
                "The schema registry has answered with the status {status}. Check \
                 ottla.console.schema.registry.url."
            ));
        };
        // Hide the credentials, because a proxy's error message may echo the request's headers.
        if let Transport::External(external) = &self.transport
            && let Some(login) = external.encoded_user_info()
        {
            message = message.replace(&login, "[hidden]");
        }
        let text = format!("{message:.MAX_MESSAGE$}");
        match StatusCode::from_u16(status) {
            Ok(status) if status.is_client_error() => PageError { status, text },
            _ => unavailable(format!("The schema registry has failed. {text}")),
        }
    }

    async fn exchange(&self, path: &str, body: Option<String>) -> Result<(u16, Vec<u8>)> {
        match &self.transport {
            Transport::External(external) => external.send(path, body, self.max_bytes()).await,
            Transport::Own(own) => {
                let method = if body.is_some() { "POST" } else { "GET" };
                let response =
                    own.ask(self.user.clone(), method, path, body.unwrap_or_default().into()).await;
                Ok((response.status, response.body.into()))
            }
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        parse(&self.send(path, None).await?)
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    // The error of `serde_json` is discarded, because it would quote the body.
    serde_json::from_slice(body).map_err(|_| malformed())
}

fn unavailable(text: String) -> PageError {
    PageError { status: StatusCode::BAD_GATEWAY, text }
}

fn malformed() -> PageError {
    unavailable("The schema registry's answer is malformed. Check ottla.console.schema.registry.url.".into())
}

fn too_slow() -> PageError {
    let text = "The schema registry does not answer in time. Try again.".into();
    PageError { status: StatusCode::GATEWAY_TIMEOUT, text }
}

fn too_large(limit: usize) -> PageError {
    let limit = crate::html::size(limit as u64);
    let text = format!("The schema registry's reply exceeds the console's limit of {limit}. Use a client.");
    PageError { status: StatusCode::PAYLOAD_TOO_LARGE, text }
}
