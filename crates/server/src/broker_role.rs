//! The broker's part of a node: replicas, group coordinators, and the listeners for clients and other
//! brokers.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use ottla_backup::BackupParts;
use ottla_balancer_manager::BalancerParts;
use ottla_client_metrics::Telemetry;
use ottla_config::{BrokerConfig, Settings};
use ottla_exporter::{Broker, Exporter, Leaders};
use ottla_membership::{
    Losses,
    controller::ActiveController,
    endpoints,
    failed_dirs::DirWatch,
    neighbours,
    registration::{self, Links, Registration},
};
use ottla_metadata::{Endpoint, ImageCell};
use ottla_metrics::Metrics;
use ottla_net::{Bound, BufferPool, Server};
use ottla_replica_manager::{ReplicaManager, ReplicaOptions};
use ottla_router::{Authenticator, AuthorizerCell, Controllers, DeletedTopics, Router, Services, table};
use ottla_security_core::quotas::Quotas;
use ottla_service::Task;
use ottla_tiered_manager::{Tiering, TieringParts};
use ottla_types::{Clock, millis};
use tokio::sync::watch;

use crate::{
    applier::Applier,
    coordinators::BrokerCoordinators,
    dynamic_values,
    listeners::{self, Connections, OpenListeners},
    log_dirs::{OpenDirs, absolute},
    logging,
    random::{incarnation_id, random},
    replication,
    security::Security,
    settings,
};

/// Maximum bytes of frame buffers that are kept for reuse: a few large batches for some connections.
const KEPT_BUFFERS: usize = 48 << 20;

/// Longest time to wait until the controller knows the log dirs of all replicas. After this time, the broker
/// asks the controller to unfence it anyway.
const DIRS_ASSIGNED: Duration = Duration::from_secs(2);

/// Replicas and coordinators, before the broker is registered.
pub(crate) struct BrokerParts {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) coordinators: BrokerCoordinators,
}

impl BrokerParts {
    /// Loads and recovers all logs.
    pub(crate) fn load(
        config: &Arc<BrokerConfig>,
        dirs: &OpenDirs,
        clock: &Arc<dyn Clock>,
        metrics: &Arc<Metrics>,
        security: &Security,
    ) -> Result<Self> {
        let offline_dirs = dirs.offline.clone();
        let metrics = metrics.clone();
        let options = ReplicaOptions { offline_dirs, metrics, ..ReplicaOptions::of(config.clone()) };
        // The dirs were opened before the dynamic values were known.
        let threads = usize::try_from(config.dirs.num_recovery_threads_per_data_dir).unwrap_or(0);
        dirs.all.iter().for_each(|dir| dir.set_recovery_threads(threads));
        let replicas =
            ReplicaManager::open(options, dirs.all.clone(), clock.clone()).context("Loading logs")?;
        let coordinators = BrokerCoordinators::start(config, &replicas, clock, security);
        Ok(Self { replicas, coordinators })
    }
}

/// A registered and unfenced broker.
pub(crate) struct BrokerRole {
    parts: BrokerParts,
    registration: Registration,
    configs: watch::Receiver<Arc<BrokerConfig>>,
    deleted_topics: Arc<DeletedTopics>,
    authorizer: Option<Arc<AuthorizerCell>>,
    quotas: Arc<Quotas>,
    bound: Vec<Bound>,
    /// The addresses that the controller knows.
    advertised: Vec<Endpoint>,
    /// `None` unless tiered storage is on.
    tiering: Option<Arc<Tiering>>,
}

/// Parts of the node that the broker shares.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) image: Arc<ImageCell>,
    pub(crate) controller: ActiveController,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) exporter: Arc<Exporter>,
    pub(crate) security: Security,
}

/// A broker that serves clients.
pub(crate) struct Serving {
    role: BrokerRole,
    listeners: OpenListeners,
    /// Services that stop before the controlled shutdown.
    services: Vec<Task>,
    /// Runs during the controlled shutdown, because clients are still served.
    neighbours: Task,
    _connections: Connections,
}

impl BrokerRole {
    /// Registers the broker, applies the metadata up to this registration, and waits until the broker is
    /// unfenced.
    pub(crate) async fn join(
        parts: BrokerParts,
        shared: &Shared,
        dirs: &OpenDirs,
        bound: Vec<Bound>,
        applier: &Applier,
    ) -> Result<Self> {
        let Shared { config, cluster_id, controller, image, security, .. } = shared;
        let controller = controller.clone();
        let tiering = start_tiering(shared, &parts.replicas)?;
        replication::start(config, &parts.replicas, controller.clone(), security);
        let links = Links { controller, image: image.clone(), replicas: parts.replicas.clone() };
        let advertised = endpoints::of_broker(config, &endpoints::ports(&bound));
        let listeners = advertised.clone();
        let incarnation = incarnation_id();
        let request =
            registration::request(config, &dirs.all, &parts.replicas, listeners, cluster_id, incarnation);
        let registration = registration::register(config, request, links).await?;
        parts.replicas.set_broker_epoch(registration.epoch());
        applier.registers(config.node_id, registration.epoch()).await;
        dynamic_values::check(config, &applier.newest().get()).map_err(anyhow::Error::msg)?;
        applier.open();
        // Clients must not see the certificates of the configuration file if dynamic values name others.
        let current = applier.config().borrow().clone();
        security.update(current).await;
        // The controller must know the replicas' dirs before the broker is unfenced. Otherwise it could not
        // make a replica that was offline a leader again.
        let _ = tokio::time::timeout(DIRS_ASSIGNED, parts.replicas.dirs_assigned()).await;
        registration.unfence().await;
        let deleted_topics = applier.deleted_topics().clone();
        let configs = applier.config();
        let authorizer = applier.authorizer();
        let quotas = applier.quotas().clone();
        Ok(Self {
            parts,
            registration,
            configs,
            deleted_topics,
            authorizer,
            quotas,
            bound,
            advertised,
            tiering,
        })
    }

    /// Accepts connections and sends heartbeats.
    pub(crate) async fn serve(mut self, shared: &Shared) -> Serving {
        let Shared { config, settings, cluster_id, image, controller, clock, exporter, security } =
            shared.clone();
        let dirs = DirWatch::new(
            self.parts.replicas.clone(),
            &config,
            &settings,
            absolute(&config.dirs.metadata_log_dir),
        );
        let losses = Arc::new(Losses::new(image.clone()));
        let between = config.listeners.to_brokers.as_str();
        let neighbours =
            neighbours::start(config.node_id, between, security.brokers.clone(), &image, &losses);
        // Without the HTTP server, no page shows the metrics of clients.
        let telemetry = config.http_address.as_ref().filter(|address| !address.is_empty()).map(|_| {
            let max_bytes = usize::try_from(config.telemetry_max_bytes).unwrap_or(0);
            Telemetry::new(max_bytes, random())
        });
        self.parts.coordinators.dead_letters.create_topics_with(controller.clone());
        let controllers = Controllers::new(controller, &config, settings::internal_topics(&config));
        let controllers = Arc::new(controllers);
        controllers.create_topic_for(&self.parts.coordinators.all.state_store);
        let services = Services {
            node_id: config.node_id,
            cluster_id,
            config: config.clone(),
            settings,
            seed: random()(),
            image: image.clone(),
            replicas: self.parts.replicas.clone(),
            coordinators: self.parts.coordinators.all.groups.clone(),
            transactions: self.parts.coordinators.all.transactions.clone(),
            share_states: self.parts.coordinators.all.share_states.clone(),
            state_store: self.parts.coordinators.all.state_store.clone(),
            deliveries: self.parts.coordinators.deliveries.clone(),
            producer_ids: self.parts.coordinators.all.producer_ids.clone(),
            controllers,
            peers: settings::peers(&config, &security.brokers),
            losses,
            deleted_topics: self.deleted_topics.clone(),
            metrics: exporter.metrics().clone(),
            telemetry: telemetry.clone(),
            check_files: listeners::check(&security, &self.configs),
            loggers: logging::loggers(),
            reporter: crate::console::reporter(&exporter, Some(shared.controller.clone())),
        };
        let authorizer = self.authorizer.clone();
        let authenticator = Authenticator::new(
            self.configs.clone(),
            services.image.clone(),
            security.keys.clone(),
            clock.clone(),
            random(),
        );
        let metrics = exporter.metrics();
        let quotas = self.quotas.clone();
        let router = Router::new(table(&services), authenticator, clock, metrics, authorizer, quotas);
        let router = Arc::new(router.advertising(&config.listeners.advertised));
        drop(services);
        let connections = Connections::follow(self.configs.clone(), &image, false).await;
        let admission = connections.admission.clone();
        exporter.show_broker(Broker {
            replicas: self.parts.replicas.clone(),
            groups: self.parts.coordinators.all.groups.clone(),
            transactions: self.parts.coordinators.all.transactions.clone(),
            share_states: self.parts.coordinators.all.share_states.clone(),
            deliveries: self.parts.coordinators.deliveries.clone(),
            leaders: Leaders::new(
                self.parts.replicas.clone(),
                settings::peers(&config, &security.brokers),
                between,
            ),
            connections: admission.clone(),
            quotas: self.quotas.clone(),
            telemetry,
            tiering: self.tiering.clone(),
        });
        let pool = BufferPool::new(KEPT_BUFFERS);
        let server =
            Server::new(router, listeners::limits(&config), admission, pool, metrics.responses.clone());
        let links = listeners::Links {
            configs: self.configs.clone(),
            security,
            registration: self.registration.clone(),
            advertised: std::mem::take(&mut self.advertised),
        };
        let listeners = OpenListeners::serve(server, std::mem::take(&mut self.bound), links);
        let interval = millis(config.broker_heartbeat_interval_ms);
        let heartbeats = self.registration.clone().start_heartbeats(interval, dirs);
        let mut services = vec![heartbeats, self.start_balancer(shared, between)];
        services.extend(self.start_backups(shared));
        Serving { role: self, listeners, services, neighbours, _connections: connections }
    }

    /// Starts the balancer, as a client of this listener. It waits for `ottla.balance.enable`.
    fn start_balancer(&self, shared: &Shared, listener: &str) -> Task {
        ottla_balancer_manager::start(BalancerParts {
            node_id: shared.config.node_id,
            configs: self.configs.clone(),
            image: shared.image.clone(),
            listener: listener.to_owned(),
            peers: settings::peers(&shared.config, &shared.security.brokers),
            counts: shared.exporter.add_source(),
            clock: shared.clock.clone(),
        })
    }

    /// Starts the backups of the cluster's state, if tiered storage is on.
    fn start_backups(&self, shared: &Shared) -> Option<Task> {
        let counts = shared.exporter.add_source();
        Some(ottla_backup::start(BackupParts {
            bucket: self.tiering.as_ref()?.bucket().clone(),
            cluster_id: shared.cluster_id.clone(),
            replicas: self.parts.replicas.clone(),
            groups: self.parts.coordinators.all.groups.clone(),
            counts,
            clock: shared.clock.clone(),
        }))
    }
}

/// Starts tiered storage if it is on. The replicas must not have an image yet.
fn start_tiering(shared: &Shared, replicas: &Arc<ReplicaManager>) -> Result<Option<Arc<Tiering>>> {
    let Shared { config, image, controller, clock, security, .. } = shared;
    let Some(store) = &config.remote.store else { return Ok(None) };
    // This broker has only the credentials for the inter-broker listener. They do not fit another protocol.
    let between = config.listeners.to_brokers.as_str();
    let fits = |name: &&str| config.listeners.protocol(name) == config.listeners.protocol(between);
    let listener = config.remote.metadata_listener.as_deref().filter(fits).unwrap_or(between);
    if let Some(ignored) = config.remote.metadata_listener.as_deref().filter(|name| *name != listener) {
        tracing::warn!(
            "remote.log.metadata.manager.listener.name={ignored} is ignored, and {between} is used. \
             Remove the key, or name a listener with the security protocol of {between}"
        );
    }
    let parts = TieringParts {
        replicas: replicas.clone(),
        image: image.clone(),
        controller: controller.clone(),
        listener: listener.to_owned(),
        peers: settings::peers(config, &security.brokers),
        clock: clock.clone(),
        random: random(),
    };
    Tiering::start(store, parts).map(Some).context("Starting tiered storage")
}

impl Serving {
    /// Performs a controlled shutdown while clients are served. Then answers the requests in flight, and
    /// closes coordinators and logs.
    pub(crate) async fn stop(self, shared: &Shared) -> Result<()> {
        drop(self.services);
        let BrokerRole { parts, registration, tiering, .. } = self.role;
        if shared.config.controlled_shutdown_enable {
            registration.leave().await;
        }
        drop(self.neighbours);
        self.listeners.stop().await;
        if let Some(tiering) = tiering {
            tiering.stop().await;
        }
        parts.coordinators.close();
        let epoch = registration.epoch();
        let closed = tokio::task::spawn_blocking(move || parts.replicas.close(epoch));
        closed.await.context("Closing the logs failed")?.context("A log was not closed cleanly")
    }
}
