//! The controller role of a node: its quorum member and the controller listeners. The listeners accept
//! connections early in startup, because the controllers need them to elect a leader.

use std::sync::Arc;

use anyhow::{Context, Result};
use ottla_controller_core::Controller;
use ottla_membership::{controller_registration, presence::BrokerLossDetector, quorum::transport::Sender};
use ottla_net::{BoundListener, Server};
use ottla_raft::{RunningDriver, Status};
use ottla_router::{ControllerServices, Router, controller_table};
use tokio::sync::watch;
use tracing::info;

use crate::{
    listeners::{self, ConnectionLimiter},
    logging,
    memory::BufferPoolOwner,
    metadata_view::MetadataView,
    node::NodeContext,
};

/// The running controller of a node.
pub(crate) struct ControllerRole {
    pub(crate) quorum: RunningDriver<Controller>,
    server: Server,
    _connections: ConnectionLimiter,
}

impl ControllerRole {
    /// Serves the controller's listeners.
    pub(crate) async fn start(
        node: &NodeContext,
        quorum: RunningDriver<Controller>,
        raft_sender: Sender,
        bound: Vec<BoundListener>,
        log: MetadataView,
    ) -> Self {
        let NodeContext { config, settings, cluster_id, applier, clock, exporter, .. } = node.clone();
        let image = applier.newest.clone();
        let quotas = applier.quotas.clone();
        let authorizer = applier.authorizer.clone();
        for one in &bound {
            if let Ok(address) = one.local_addr() {
                info!("The controller listens on {address} (listener {})", one.name());
            }
        }
        let loss_detector = BrokerLossDetector::new(
            &config,
            quorum.handle.clone(),
            image.clone(),
            clock.clone(),
            node.peers(),
            node.health.clone(),
        );
        let services = ControllerServices {
            node_id: config.node_id,
            cluster_id,
            config: config.clone(),
            settings,
            image,
            quorum: Arc::new(quorum.handle.clone()),
            raft_sender,
            metadata_log: Arc::new(log),
            clock: clock.clone(),
            broker_connections: loss_detector.clone(),
            confirm_backup: node.confirm_backup(None),
            loggers: logging::loggers(),
            network_watch: node.network_watch.clone(),
            reporter: crate::console::reporter(&exporter, None),
            quotas: quotas.clone(),
        };
        let authenticator = node.authenticator(&applier.newest);
        let table = controller_table(&services);
        let router = Router::new(table, authenticator, clock, exporter.metrics(), authorizer, quotas);
        // `true` selects the controller's listeners.
        let connections = ConnectionLimiter::follow(applier.config(), &applier.newest, true).await;
        let admission = connections.admission.clone();
        let handle = quorum.handle.clone();
        exporter.register_controller(ottla_exporter::Controller {
            quorum: quorum.handle.status(),
            members: Box::new(move || handle.quorum()),
            has_caught_up: has_caught_up(node, quorum.handle.status()),
            connections: admission.clone(),
        });
        let server = node.server(
            router,
            admission,
            listeners::controller_limits(&config),
            BufferPoolOwner::Controller,
        );
        let server =
            server.on_close(Arc::new(move |connection| loss_detector.on_connection_closed(connection)));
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

/// Returns a function that tells whether this controller's metadata has caught up since startup.
fn has_caught_up(node: &NodeContext, status: watch::Receiver<Status>) -> Box<dyn Fn() -> bool + Send + Sync> {
    let id = node.config.node_id;
    let incarnation = node.applier.incarnation;
    let image = node.applier.newest.clone();
    Box::new(move || {
        let has_leader = status.borrow().leader.is_some();
        controller_registration::has_caught_up(&image.get(), id, incarnation, has_leader)
    })
}
