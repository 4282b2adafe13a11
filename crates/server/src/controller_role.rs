//! The controller's part of a node: the member of the quorum, and the controller's listeners. The listeners
//! accept connections early during the start, because controllers need them to elect a leader.

use std::sync::Arc;

use anyhow::{Context, Result};
use ottla_config::{BrokerConfig, Settings};
use ottla_controller_core::Controller;
use ottla_exporter::Exporter;
use ottla_membership::presence::Presence;
use ottla_metadata::ImageCell;
use ottla_net::{Bound, BufferPool, Server};
use ottla_raft::Running;
use ottla_router::{
    Authenticator, AuthorizerCell, ControllerServices, Router, SigningKeys, controller_table,
};
use ottla_security_core::quotas::Quotas;
use ottla_types::Clock;
use tokio::sync::watch;
use tracing::info;

use crate::{
    listeners::{self, Connections},
    logging,
    metadata_view::MetadataView,
    random::random,
};

/// Maximum bytes of frame buffers that are kept for reuse. Messages between controllers are small.
const KEPT_BUFFERS: usize = 4 << 20;

/// The running controller of a node.
pub(crate) struct ControllerRole {
    pub(crate) quorum: Running<Controller>,
    server: Server,
    _connections: Connections,
}

/// Parts that the controller needs.
pub(crate) struct ControllerParts {
    pub(crate) config: Arc<BrokerConfig>,
    /// The configuration with its dynamic values (KIP-226).
    pub(crate) configs: watch::Receiver<Arc<BrokerConfig>>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) image: Arc<ImageCell>,
    /// The latest image, also before the broker in this process is registered. Its credentials authenticate
    /// the other controllers.
    pub(crate) credentials: Arc<ImageCell>,
    /// Keys that sign the OAuth tokens of clients.
    pub(crate) keys: Arc<SigningKeys>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) exporter: Arc<Exporter>,
    pub(crate) bound: Vec<Bound>,
    pub(crate) log: MetadataView,
    pub(crate) authorizer: Option<Arc<AuthorizerCell>>,
    pub(crate) quotas: Arc<Quotas>,
}

impl ControllerRole {
    /// Serves the controller's listeners.
    pub(crate) async fn start(quorum: Running<Controller>, parts: ControllerParts) -> Self {
        let ControllerParts {
            config,
            configs,
            settings,
            cluster_id,
            image,
            credentials,
            keys,
            clock,
            exporter,
            bound,
            log,
            authorizer,
            quotas,
        } = parts;
        for one in &bound {
            if let Ok(address) = one.local_addr() {
                info!("The controller listens on {address} (listener {})", one.name());
            }
        }
        let presence = Presence::new(
            config.node_id,
            quorum.handle.clone(),
            image.clone(),
            clock.clone(),
            config.listeners.inter_broker.clone(),
        );
        let services = ControllerServices {
            node_id: config.node_id,
            cluster_id,
            config: config.clone(),
            settings,
            image,
            quorum: Arc::new(quorum.handle.clone()),
            metadata_log: Arc::new(log),
            clock: clock.clone(),
            broker_connections: presence.clone(),
            loggers: logging::loggers(),
            reporter: crate::console::reporter(&exporter, None),
            quotas: quotas.clone(),
        };
        let authenticator =
            Authenticator::new(configs.clone(), credentials.clone(), keys, clock.clone(), random());
        let table = controller_table(&services);
        let router = Router::new(table, authenticator, clock, exporter.metrics(), authorizer, quotas);
        let connections = Connections::follow(configs, &credentials, true).await;
        let admission = connections.admission.clone();
        let handle = quorum.handle.clone();
        exporter.show_controller(ottla_exporter::Controller {
            quorum: quorum.handle.status(),
            members: Box::new(move || handle.quorum()),
            connections: admission.clone(),
        });
        let pool = BufferPool::new(KEPT_BUFFERS);
        let server = Server::new(
            Arc::new(router),
            listeners::limits(&config),
            admission,
            pool,
            exporter.metrics().responses.clone(),
        );
        let server = server.on_close(Arc::new(move |connection| presence.closed(connection)));
        bound.into_iter().for_each(|bound| server.open(bound));
        Self { quorum, server, _connections: connections }
    }

    /// Stops the member of the quorum, then the listeners.
    pub(crate) async fn close(self) -> Result<()> {
        let quorum = self.quorum;
        tokio::task::spawn_blocking(move || quorum.stop()).await.context("Stopping the metadata quorum")?;
        self.server.stop().await;
        Ok(())
    }
}
