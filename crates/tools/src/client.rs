//! Creates a tool's client from standard Kafka client properties.

mod security;
mod settings;

pub(crate) use ottla_client::{Client, Cluster, Destination, Node};
pub(crate) use settings::{Settings, config};

use crate::exception::{Exception, Result};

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
