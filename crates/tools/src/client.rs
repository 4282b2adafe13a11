//! Creates a tool's client from standard Kafka client properties.

mod security;
mod settings;

pub(crate) use settings::{Settings, config};

use ottla_client::{Client, Destination};
use ottla_codec::messages::{ApiVersionsRequest, ApiVersionsResponse};

use crate::{Exception, Result};

/// Sends ApiVersions with the name of this software. `call` names the request in error messages.
pub(crate) async fn api_versions(
    client: &Client,
    call: &str,
    to: Destination<'_>,
) -> Result<ApiVersionsResponse> {
    let request = ApiVersionsRequest::default().with_client_software_name("ottla".into());
    let request = request.with_client_software_version(env!("CARGO_PKG_VERSION").into());
    let response = client.send(call, to, request).await?;
    Exception::check(response.error_code, None).map(|()| response)
}

/// Creates a client. It connects with the first request.
///
/// # Errors
/// The settings are wrong, or no server's name can be resolved.
pub(crate) fn connect(settings: &Settings) -> Result<Client> {
    crate::hints::client_keys(settings);
    settings
        .client_options()
        .map(Client::new)
        .map_err(|cause| Exception::kafka("Failed to create new KafkaAdminClient").caused_by(cause))
}
