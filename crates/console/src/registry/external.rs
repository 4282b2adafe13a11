//! The HTTP client for an external schema registry. Its connections are closed when the page ends.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_config::{ExternalRegistry, HttpTimeouts};
use ottla_sasl_providers::http;
use ottla_schemas_core::CONTENT_TYPE;
use reqwest::{Client, header};
use tokio::sync::OnceCell;

use super::{POST_TIMEOUT, too_large, unavailable};
use crate::request::Result;

pub(super) struct ExternalClient {
    config: ExternalRegistry,
    client: OnceCell<Client>,
}

impl ExternalClient {
    pub(super) fn new(config: ExternalRegistry) -> Self {
        Self { config, client: OnceCell::new() }
    }

    pub(super) fn url(&self) -> String {
        http::url(&self.config.address)
    }

    /// Returns the credentials in Base64, as they appear in the `Authorization` header.
    pub(super) fn encoded_user_info(&self) -> Option<String> {
        self.config.credentials.as_ref().map(|login| BASE64_STANDARD.encode(&login.0))
    }

    /// Sends a GET, or a POST with `body`. Returns the status and the body, and follows no redirect.
    pub(super) async fn send(
        &self,
        path: &str,
        body: Option<String>,
        limit: usize,
    ) -> Result<(u16, Vec<u8>)> {
        let ExternalRegistry { address, tls, .. } = &self.config;
        let failed =
            |why| unavailable(format!("The schema registry at {} is not reachable: {why}.", self.url()));
        // These timeouts never expire, because the caller's are shorter.
        let timeouts = HttpTimeouts { connect: 2 * POST_TIMEOUT, read: 2 * POST_TIMEOUT };
        let connect = || http::client(address.is_encrypted.then(|| tls.clone()), timeouts);
        let client = self.client.get_or_try_init(connect).await.map_err(failed)?;
        let mut request = match body {
            Some(body) => {
                client.post(self.url() + path).header(header::CONTENT_TYPE, CONTENT_TYPE).body(body)
            }
            None => client.get(self.url() + path),
        };
        if let Some(encoded) = self.encoded_user_info() {
            request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
        }
        let failed = |error| failed(http::describe(error));
        let mut response = request.header(header::ACCEPT, CONTENT_TYPE).send().await.map_err(failed)?;
        let status = response.status().as_u16();
        if matches!(status, 401 | 403) {
            return Err(unavailable(format!(
                "The schema registry rejects the console's credentials with the status {status}. Check \
                 ottla.console.schema.registry.user.info, and the permissions of that user."
            )));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > limit {
                return Err(too_large(limit));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((status, body))
    }
}
