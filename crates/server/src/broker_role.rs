//! The broker role of a node: replicas, coordinators, and the listeners for clients and other brokers.
//!
//! This file only creates the broker's components and connects them. `Server` takes it through these stages,
//! each of which has its own type:
//!
//! 1. [`LoadedBroker::load`] recovers the logs and creates the coordinators, without any metadata.
//! 2. [`BrokerRole::join`] starts tiered storage and replication, registers with the controller, applies the
//!    metadata up to that registration, and waits until the broker is unfenced.
//! 3. [`BrokerRole::serve`] builds the request router, accepts clients, and starts the background services:
//!    heartbeats, detection of network isolation, cluster mirroring, the partition balancer, and backups to
//!    object storage.
//! 4. [`ServingBroker::stop`] stops those services, performs the controlled shutdown, and closes the
//!    listeners, coordinators and logs.
//!
//! A *restore test* is a temporary cluster that was restored from the bucket of another one, which may still
//! be running. It only reads the bucket, so it starts no backups.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use ottla_backup::BackupDependencies;
use ottla_balancer_manager::BalancerContext;
use ottla_client_metrics::Telemetry;
use ottla_config::{BrokerConfig, MemoryPool};
use ottla_exporter::{Broker, LeaderOffsetClient};
use ottla_membership::{
    connectivity::{self, ConnectivityContext},
    controller::ActiveController,
    endpoints,
    failed_dirs::DirWatch,
    health::neighbors,
    registration::{self, Registration, RegistrationContext},
};
use ottla_metadata::Endpoint;
use ottla_metrics::Metrics;
use ottla_mirror_manager::{MirrorContext, Mirrors};
use ottla_net::{BoundListener, peer::PeerOptions};
use ottla_replica_manager::{ReplicaManager, ReplicaOptions};
use ottla_router::{ControllerForwarder, Router, Services, table};
use ottla_schemas_manager::SchemaRegistry;
use ottla_service::Task;
use ottla_share_manager::Deliveries;
use ottla_tiered_manager::{Tiering, TieringDependencies};
use ottla_types::{Clock, OFFSETS_TOPIC, millis};
use tokio::net::TcpListener;

use crate::{
    coordinators::BrokerCoordinators,
    dynamic_configs,
    listeners::{self, ConnectionLimiter, OpenListeners},
    log_dirs::{OpenDirs, absolute},
    logging,
    memory::{self, BufferPoolOwner},
    node::NodeContext,
    random::{incarnation_id, random},
    replication, schema_registry, settings,
};

/// Longest wait until the controller knows the log directories of all replicas. After this time, the broker
/// asks to be unfenced anyway.
const DIR_ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Replicas and coordinators, before the broker is registered.
#[derive(Clone)]
pub(crate) struct LoadedBroker {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) coordinators: BrokerCoordinators,
}

impl LoadedBroker {
    /// Loads and recovers all logs.
    pub(crate) fn load(
        config: &Arc<BrokerConfig>,
        dirs: &OpenDirs,
        clock: &Arc<dyn Clock>,
        metrics: &Arc<Metrics>,
        peers: PeerOptions,
    ) -> Result<Self> {
        let offline_dirs = dirs.offline.clone();
        let metrics = metrics.clone();
        let options = ReplicaOptions { offline_dirs, metrics, ..ReplicaOptions::of(config.clone()) };
        // The log directories were opened before the dynamic configs were known.
        let threads = config.dirs.recovery_threads.unwrap_or(0);
        dirs.all.iter().for_each(|dir| dir.set_recovery_threads(threads));
        let replicas =
            ReplicaManager::open(options, dirs.all.clone(), clock.clone()).context("Loading logs")?;
        let coordinators = BrokerCoordinators::start(config, &replicas, clock, peers);
        Ok(Self { replicas, coordinators })
    }

    /// Closes the coordinators and the logs of a broker that will not serve.
    pub(crate) async fn abort_startup(self) -> Result<()> {
        self.coordinators.close();
        let closed = tokio::task::spawn_blocking(move || self.replicas.abort_startup());
        closed.await.context("Closing the logs failed")?.context("A log was not closed cleanly")
    }
}

/// A registered and unfenced broker.
pub(crate) struct BrokerRole {
    loaded: LoadedBroker,
    registration: Registration,
    bound: Vec<BoundListener>,
    /// The endpoints that are registered with the controller.
    advertised: Vec<Endpoint>,
    /// `None` unless tiered storage is on.
    tiering: Option<Arc<Tiering>>,
}

/// A broker that serves clients.
pub(crate) struct ServingBroker {
    role: BrokerRole,
    listeners: OpenListeners,
    /// Services that stop before the controlled shutdown.
    services: Vec<Task>,
    /// The health checks of other brokers. They keep running during the controlled shutdown, because clients
    /// are still served then.
    neighbor_checks: Task,
    /// Also keeps running during the controlled shutdown.
    pub(crate) registry: SchemaRegistry,
    _connections: ConnectionLimiter,
}

impl BrokerRole {
    /// Registers the broker, applies the metadata up to this registration, and waits until the broker is
    /// unfenced.
    pub(crate) async fn join(
        loaded: LoadedBroker,
        node: &NodeContext,
        bound: Vec<BoundListener>,
        controller: &ActiveController,
    ) -> Result<Self> {
        let NodeContext { config, cluster_id, applier, image, security, .. } = node;
        let tiering = start_tiering(node, &loaded.replicas, controller)?;
        replication::start(node, &loaded.replicas, controller.clone());
        let context = RegistrationContext {
            controller: controller.clone(),
            image: image.clone(),
            replicas: loaded.replicas.clone(),
        };
        let advertised = endpoints::of_broker(config, &endpoints::ports(&bound));
        let listeners = advertised.clone();
        let incarnation = incarnation_id();
        let request = registration::request(config, &loaded.replicas, listeners, cluster_id, incarnation);
        let registration = registration::register(config, request, context).await?;
        loaded.replicas.set_broker_epoch(registration.epoch());
        applier.wait_for_registration(config.node_id, registration.epoch()).await;
        dynamic_configs::check(config, &applier.newest.get()).map_err(anyhow::Error::msg)?;
        // Compare the clock with those of other nodes before the broker writes any timestamp.
        node.network_watch.check_clock(controller).await;
        if let Some(tiering) = &tiering {
            // A topic that is not tiered in the metadata but is described in the bucket suggests that the
            // metadata is outdated, which the replicas must know before their first image.
            tiering.check_untiered_topics(&applier.newest.get()).await;
        }
        applier.start_applying().context("Starting the thread that applies the metadata")?;
        // Update TLS before serving, because clients must not see the certificates of the configuration file
        // if dynamic configs override them.
        let current = applier.config().borrow().clone();
        security.update(current).await;
        // Wait until the controller knows which log directory holds each replica. Otherwise, when it unfences
        // the broker, it could not re-elect a replica that was offline.
        let _ = tokio::time::timeout(DIR_ASSIGNMENT_TIMEOUT, loaded.replicas.dirs_assigned()).await;
        registration.unfence().await;
        Ok(Self { loaded, registration, bound, advertised, tiering })
    }

    /// Accepts connections and sends heartbeats. With a `registry_port`, it also starts the schema registry.
    pub(crate) async fn serve(
        mut self,
        node: &NodeContext,
        controller: &ActiveController,
        registry_port: Option<TcpListener>,
    ) -> ServingBroker {
        let NodeContext { config, settings, cluster_id, image, applier, clock, exporter, security, .. } =
            node.clone();
        let LoadedBroker { replicas, coordinators } = &self.loaded;
        let dirs =
            DirWatch::new(replicas.clone(), &config, &settings, absolute(&config.dirs.metadata_log_dir));
        let inter_broker_listener = config.listeners.to_brokers.as_str();
        let neighbor_checks =
            neighbors::start(config.node_id, inter_broker_listener, node.peers(), &node.health);
        // Client metrics are only exposed over HTTP, so they are not collected without the HTTP server.
        let telemetry = config.http_address.as_ref().filter(|address| !address.is_empty()).map(|_| {
            let max_bytes = usize::try_from(config.telemetry_max_bytes).unwrap_or(0);
            Telemetry::new(max_bytes, random())
        });
        coordinators.dead_letters.create_topics_with(controller.clone());
        let forwarder =
            ControllerForwarder::new(controller.clone(), &config, settings::internal_topics(&config));
        let forwarder = Arc::new(forwarder);
        forwarder.create_topic_for(&coordinators.all.share_state_client);
        let registry = schema_registry::start(node, &self.loaded, controller, registry_port);
        let (mirrors, mirroring) = self.start_mirrors(node, controller, forwarder.clone());
        let services = Services {
            node_id: config.node_id,
            cluster_id,
            config: config.clone(),
            settings,
            clock: clock.clone(),
            confirm_backup: node.confirm_backup(Some(controller.clone())),
            seed: random()(),
            image: image.clone(),
            replicas: replicas.clone(),
            schemas: schema_registry::checks(&registry),
            coordinators: coordinators.all.groups.clone(),
            transactions: coordinators.all.transactions.clone(),
            share_states: coordinators.all.share_states.clone(),
            state_store: coordinators.all.share_state_client.clone(),
            deliveries: coordinators.deliveries.clone(),
            producer_ids: coordinators.all.producer_ids.clone(),
            controllers: forwarder,
            peers: node.peers(),
            health: node.health.clone(),
            deleted_topics: applier.deleted_topics.clone(),
            metrics: exporter.metrics().clone(),
            telemetry: telemetry.clone(),
            check_files: listeners::check(&security, &applier.config()),
            loggers: logging::loggers(),
            mirrors: Arc::new(move |query| mirrors.answer(query)),
            network_watch: node.network_watch.clone(),
            reporter: crate::console::reporter(&exporter, Some(controller.clone())),
        };
        let authorizer = applier.authorizer.clone();
        let authenticator = node.authenticator(&image);
        let metrics = exporter.metrics();
        let quotas = applier.quotas.clone();
        let router = Router::new(table(&services), authenticator, clock, metrics, authorizer, quotas);
        let router = router.advertising(&config.listeners.advertised).self_fencing_with(replicas.clone());
        drop(services);
        // `false` selects the broker's listeners rather than the controller's.
        let connections = ConnectionLimiter::follow(applier.config(), &image, false).await;
        let admission = connections.admission.clone();
        metrics.memory.add(
            MemoryPool::ShareSessions.name(),
            &coordinators.deliveries,
            Deliveries::session_bytes,
        );
        metrics.memory.add(MemoryPool::ShareGroups.name(), &coordinators.deliveries, Deliveries::queue_bytes);
        exporter.register_broker(Broker {
            epoch: self.registration.epoch(),
            replicas: replicas.clone(),
            groups: coordinators.all.groups.clone(),
            transactions: coordinators.all.transactions.clone(),
            share_states: coordinators.all.share_states.clone(),
            deliveries: coordinators.deliveries.clone(),
            leaders: LeaderOffsetClient::new(replicas.clone(), node.peers(), inter_broker_listener),
            connections: admission.clone(),
            quotas: applier.quotas.clone(),
            telemetry,
            tiering: self.tiering.clone(),
        });
        let server = node.server(router, admission, listeners::limits(&config), BufferPoolOwner::Broker);
        let context = listeners::ListenerContext {
            configs: applier.config(),
            security,
            registration: self.registration.clone(),
            advertised: std::mem::take(&mut self.advertised),
        };
        let listeners = OpenListeners::serve(server, std::mem::take(&mut self.bound), context);
        let interval = millis(config.broker_heartbeat_interval_ms);
        let heartbeats = self.registration.clone().start_heartbeats(interval, dirs);
        // Makes the broker fence itself if it is isolated from the cluster, so that its clients move to the
        // new leaders.
        let connectivity = connectivity::start(ConnectivityContext {
            replicas: replicas.clone(),
            image,
            health: node.health.clone(),
            peers: node.peers(),
            quorum: controller.access().quorum.clone(),
            end_requests: listeners.waiting_connection_closer(),
        });
        let mut services = vec![
            heartbeats,
            connectivity,
            mirroring,
            self.start_balancer(node, controller, inter_broker_listener),
        ];
        services.extend(self.start_backups(node, controller).into_iter().flatten());
        ServingBroker {
            role: self,
            listeners,
            services,
            neighbor_checks,
            registry,
            _connections: connections,
        }
    }

    /// Starts the balancer, which connects to brokers through `listener`. It is idle until
    /// `ottla.balance.enable` is set.
    fn start_balancer(&self, node: &NodeContext, controller: &ActiveController, listener: &str) -> Task {
        let replicas = self.loaded.replicas.clone();
        ottla_balancer_manager::start(BalancerContext {
            node_id: node.config.node_id,
            has_session: Arc::new(move || replicas.has_session()),
            configs: node.applier.config(),
            image: node.image.clone(),
            controller: controller.clone(),
            listener: listener.to_owned(),
            peers: node.peers(),
            counts: node.exporter.add_source(),
            clock: node.clock.clone(),
        })
    }

    /// Starts cluster mirroring, which is idle until the first mirror is created.
    fn start_mirrors(
        &self,
        node: &NodeContext,
        controller: &ActiveController,
        forwarder: Arc<ControllerForwarder>,
    ) -> (Arc<Mirrors>, Task) {
        let (mirrors, task) = Mirrors::start(MirrorContext {
            cluster_id: node.cluster_id.clone(),
            image: node.image.clone(),
            replicas: self.loaded.replicas.clone(),
            groups: self.loaded.coordinators.all.groups.clone(),
            share_states: self.loaded.coordinators.all.share_state_client.clone(),
            create_offsets_topic: Box::new(move || {
                let forwarder = forwarder.clone();
                Box::pin(async move { forwarder.create_internal(OFFSETS_TOPIC).await })
            }),
            controller: controller.clone(),
            peers: node.peers(),
            clock: node.clock.clone(),
            random,
        });
        node.exporter.register_source(mirrors.clone());
        (mirrors, task)
    }

    /// Starts the backups, if tiered storage is on.
    fn start_backups(&self, node: &NodeContext, controller: &ActiveController) -> Option<[Task; 2]> {
        let tiering = self.tiering.clone().filter(|tiering| !tiering.owner().is_restore_test())?;
        let counts = node.exporter.add_source();
        Some(ottla_backup::start(BackupDependencies {
            tiering,
            cluster_id: node.cluster_id.clone(),
            replicas: self.loaded.replicas.clone(),
            groups: self.loaded.coordinators.all.groups.clone(),
            image: node.image.clone(),
            share_states: self.loaded.coordinators.all.share_state_client.clone(),
            controller: controller.clone(),
            counts,
            clock: node.clock.clone(),
        }))
    }
}

/// Starts tiered storage if it is enabled. Must be called before the replicas get their first image.
fn start_tiering(
    node: &NodeContext,
    replicas: &Arc<ReplicaManager>,
    controller: &ActiveController,
) -> Result<Option<Arc<Tiering>>> {
    let NodeContext { config, image, clock, .. } = node;
    let Some(store) = &config.remote.store else { return Ok(None) };
    // This broker only has credentials for the inter-broker listener, so it cannot use a listener with a
    // different security protocol.
    let inter_broker_listener = config.listeners.to_brokers.as_str();
    let fits =
        |name: &&str| config.listeners.protocol(name) == config.listeners.protocol(inter_broker_listener);
    let listener = config.remote.metadata_listener.as_deref().filter(fits).unwrap_or(inter_broker_listener);
    if let Some(ignored) = config.remote.metadata_listener.as_deref().filter(|name| *name != listener) {
        tracing::warn!(
            "remote.log.metadata.manager.listener.name={ignored} is ignored, and {inter_broker_listener} is used. \
             Remove the setting, or name a listener with the security protocol of {inter_broker_listener}"
        );
    }
    let dependencies = TieringDependencies {
        cluster_id: node.cluster_id.clone(),
        replicas: replicas.clone(),
        image: image.clone(),
        controller: controller.clone(),
        listener: listener.to_owned(),
        peers: node.peers(),
        clock: clock.clone(),
        random: random(),
    };
    let tiering = Tiering::start(store, dependencies).context("Starting tiered storage")?;
    memory::report_tiering(&node.exporter.metrics().memory, &tiering);
    Ok(Some(tiering))
}

impl ServingBroker {
    /// Performs a controlled shutdown while clients are served. Then answers the requests in flight, and
    /// closes coordinators and logs.
    pub(crate) async fn stop(self, node: &NodeContext) -> Result<()> {
        drop(self.services);
        let BrokerRole { loaded, registration, tiering, .. } = self.role;
        if node.config.controlled_shutdown_enable {
            registration.controlled_shutdown().await;
        }
        drop(self.neighbor_checks);
        drop(self.registry);
        self.listeners.stop().await;
        if let Some(tiering) = tiering {
            tiering.stop().await;
        }
        loaded.coordinators.close();
        let epoch = registration.epoch();
        let closed = tokio::task::spawn_blocking(move || loaded.replicas.close(epoch));
        closed.await.context("Closing the logs failed")?.context("A log was not closed cleanly")
    }
}
