//! The components of a node that its broker, its controller and its web console share.
//!
//! `Server` builds one [`NodeContext`] during startup, and passes it to the code that starts each of them.
//! Its methods build the objects that several of them need, such as authenticators and network servers.
//!
//! There are two views of the metadata. `applier.newest` is the latest image that the node has received, and
//! is used by the controller. `image` is the latest one that the broker's replicas and coordinators have
//! applied, so it can lag behind, and is empty until the broker has registered.

use std::sync::Arc;

use ottla_backup::AccessBackup;
use ottla_config::{BrokerConfig, Settings};
use ottla_exporter::Exporter;
use ottla_http::{Authenticated, CheckPassword, Site, SiteAuthenticator};
use ottla_membership::{PeerHealth, controller::ActiveController, network::NetworkWatch};
use ottla_metadata::ImageCell;
use ottla_net::{
    Admission, BufferPool, Limits, Server,
    peer::{Network, PeerOptions},
};
use ottla_report::Build;
use ottla_router::{Authenticator, ConfirmBackup, Router};
use ottla_types::Clock;

use crate::{
    applier::Applier,
    memory::{self, BufferPoolOwner},
    random::random,
    security::Security,
    settings,
};

/// The components that exist before the node has any metadata.
#[derive(Clone)]
pub(crate) struct NodeContext {
    pub(crate) build: Build,
    /// The configuration at startup. The applier has the current one.
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) image: Arc<ImageCell>,
    /// Passes each new metadata image to the node's components.
    pub(crate) applier: Arc<Applier>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Collects and serves the metrics.
    pub(crate) exporter: Arc<Exporter>,
    pub(crate) security: Security,
    pub(crate) network: Arc<Network>,
    /// What this node knows about the health of the other brokers.
    pub(crate) health: Arc<PeerHealth>,
    /// Compares this node's clock with those of other nodes, and reports unreachable peers.
    pub(crate) network_watch: Arc<NetworkWatch>,
}

impl NodeContext {
    /// Returns the settings of connections to other brokers.
    pub(crate) fn peers(&self) -> PeerOptions {
        settings::peers(&self.config, &self.security.brokers, &self.network)
    }

    /// Returns the settings of connections to controllers.
    pub(crate) fn controller_peers(&self) -> PeerOptions {
        settings::peers(&self.config, &self.security.controllers, &self.network)
    }

    /// Returns a function that waits until a change of ACLs or SCRAM users has reached the cluster's backup
    /// in object storage. Handlers call it before they respond, because a restore from an older backup would
    /// bring revoked access back. The broker passes `controller`, and the controller passes `None`.
    pub(crate) fn confirm_backup(&self, controller: Option<ActiveController>) -> Option<ConfirmBackup> {
        // A controller serves requests before the broker in its process has applied any image, so it uses the
        // newest received image instead of the applied one.
        let image = if controller.is_some() { &self.image } else { &self.applier.newest };
        let backup = Arc::new(AccessBackup::new(&self.config, &self.cluster_id, image, controller)?);
        Some(Arc::new(move |before| backup.clone().confirm(before)))
    }

    /// Returns an authenticator that reads the users' credentials from `image`.
    pub(crate) fn authenticator(&self, image: &Arc<ImageCell>) -> Authenticator {
        let keys = self.security.keys.clone();
        Authenticator::new(self.applier.config(), image.clone(), keys, self.clock.clone(), random())
    }

    /// Returns a check of passwords that arrive over HTTP, by the rules of this node's listeners.
    pub(crate) fn password_check(&self) -> CheckPassword {
        let authenticator = Arc::new(self.authenticator(&self.image));
        Box::new(move |listener, name, password| {
            let accepted = authenticator.check_password(listener, name, password)?;
            let authenticator = authenticator.clone();
            Some(Authenticated {
                user: accepted.user.clone(),
                listener: listener.into(),
                lifetime_ms: accepted.lifetime_ms,
                has_credential: Box::new(move || authenticator.still_accepts(&accepted)),
            })
        })
    }

    /// Returns the authenticator of an HTTP listener, which decides which clients it serves, and as which
    /// users.
    pub(crate) fn site_authenticator(&self, site: Site, check: CheckPassword) -> Arc<SiteAuthenticator> {
        SiteAuthenticator::new(site, self.applier.config(), self.image.clone(), self.clock.clone(), check)
    }

    /// Returns a server without listeners, with its pool of frame buffers.
    pub(crate) fn server(
        &self,
        router: Router,
        admission: Arc<Admission>,
        limits: Limits,
        pool: BufferPoolOwner,
    ) -> Server {
        let metrics = self.exporter.metrics();
        let pool = BufferPool::new(memory::buffer_pool_bytes(&self.config.memory, pool));
        let server = Server::new(Arc::new(router), limits, admission, pool, metrics.responses.clone());
        server.report_to(&metrics.memory);
        server
    }
}
