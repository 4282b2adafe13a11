//! Connects the schema registry to the parts of this broker.

use anyhow::{Context as _, Result};
use ottla_config::{BrokerConfig, SchemaRegistryConfig};
use ottla_membership::controller::ActiveController;
use ottla_router::OttlaSchemas;
use ottla_schemas_manager::{RegistryParts, SchemaRegistry};
use tokio::net::TcpListener;

use crate::{broker_role::BrokerParts, memory, node::NodeParts, open_files};

/// Maximum number of the registry's connections on any node. Each further one closes another.
const MAX_CONNECTIONS: usize = 16_384;

/// Opens the registry's port, if the registry is on.
pub(crate) async fn bind(config: &BrokerConfig) -> Result<Option<TcpListener>> {
    let Some(address) = &config.schema_registry.address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).with_context(|| format!("Cannot listen on ottla.schema.registry.address={address}"))
}

/// Starts the registry, and shows its metrics.
pub(crate) fn start(
    node: &NodeParts,
    broker: &BrokerParts,
    controller: &ActiveController,
    listener: TcpListener,
) -> SchemaRegistry {
    let config = &node.config;
    let here =
        OttlaSchemas { replicas: broker.replicas.clone(), groups: broker.coordinators.all.groups.clone() };
    let of_clients =
        memory::max_connections(&config.memory).min(open_files::for_connections().unwrap_or(usize::MAX));
    let parts = RegistryParts {
        cluster_id: node.cluster_id.clone(),
        version: node.build.version.clone(),
        replicas: broker.replicas.clone(),
        image: node.image.clone(),
        controller: controller.clone(),
        peers: node.peers(),
        ask_here: Box::new(move |request| here.clone().answer(request)),
        gate: node.gate(ottla_schemas_manager::site(config), ottla_http::remembering(node.password_check())),
        authorizer: node.applier.authorizer.clone(),
        tls: config
            .schema_registry
            .has_tls
            .then(|| node.security.tls(SchemaRegistryConfig::LISTENER))
            .flatten(),
        max_connections: (of_clients / 2).min(MAX_CONNECTIONS),
        clock: node.clock.clone(),
    };
    let registry = SchemaRegistry::start(parts, listener);
    node.exporter.show(registry.metrics());
    registry
}
