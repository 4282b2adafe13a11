//! Starts a node, serves until it is told to stop, and shuts it down. `main` calls [`Server::run`].
//!
//! A node is a broker, a controller, or both in one process. A controller gets the metadata as a member of
//! the Raft quorum, while a node without that role follows the metadata log as an observer, with the
//! *metadata fetcher*. Both hand each new metadata image to the [`Applier`], which passes it on to the node's
//! components. Requests to the active controller, whether it is in this process or another, go through
//! [`ActiveController`].
//!
//! Startup takes these steps:
//!
//! 1. Open the log directories, and read this node's dynamic configs from its local copy of the metadata log,
//!    because they can change the listeners and their certificates.
//! 2. Load the certificates, bind all ports, and start the *exporter*, which serves the metrics.
//! 3. On a broker, recover the logs.
//! 4. Start the quorum member or the metadata fetcher. A controller serves its listeners from here on.
//! 5. On a broker, register with the controller and wait until the broker is unfenced.
//! 6. Serve clients, and start the web console.
//!
//! Shutdown stops the console, then the broker, and the source of metadata last, because the broker's
//! controlled shutdown needs the controller and new metadata.

use std::{net::SocketAddr, pin::Pin, sync::Arc};

use anyhow::{Context, Result};
use ottla_clock::NodeClock;
use ottla_config::{BrokerConfig, LoadedConfig};
use ottla_console::ConsoleDependencies;
use ottla_exporter::{Exporter, Node, State};
use ottla_http::KnownHosts;
use ottla_membership::{
    PeerHealth,
    controller::{ActiveController, ControllerAccess, follow_leader},
    controller_registration, endpoints,
    metadata_fetcher::{self, MetadataFetcher},
    network::{NetworkContext, NetworkWatch},
    quorum::Quorum,
};
use ottla_metadata::{Endpoint, ImageCell};
use ottla_metrics::Metrics;
use ottla_net::{BoundListener, peer::Network};
use ottla_raft::SegmentLog;
use ottla_report::Build;
use ottla_service::{Task, abort_on_panic, halt, spawn_job};
use ottla_types::Clock;
use tokio::net::TcpSocket;
use tracing::{info, warn};

use crate::{
    applier::Applier,
    broker_role::{BrokerRole, LoadedBroker},
    console,
    controller_role::ControllerRole,
    dynamic_configs, listeners,
    log_dirs::{self, OpenDirs},
    memory::BudgetMetrics,
    metadata_failure,
    metadata_view::MetadataView,
    node::NodeContext,
    quorum, schema_registry,
    security::Security,
    settings, signing_keys,
};

/// A node that starts, serves, or stops.
pub struct Server {
    node: NodeContext,
    controller: ActiveController,
    metadata: MetadataSource,
    broker: Option<BrokerRole>,
    /// `None` if the console is off.
    console: Option<ConsoleDependencies>,
    /// `None` if the schema registry is off.
    registry_port: Option<TcpSocket>,
    /// `None` if the HTTP server is off.
    metrics_address: Option<SocketAddr>,
    network_watch_task: Task,
    /// Kept open and locked until shutdown is complete.
    dirs: OpenDirs,
}

/// A node that has begun to serve clients. Each URL has the real port, or is `None` if its server is off.
pub struct StartedNode {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) image: Arc<ImageCell>,
    pub(crate) controller: ActiveController,
    pub(crate) schema_registry_url: Option<String>,
    pub(crate) console_url: Option<String>,
    pub(crate) metrics_url: Option<String>,
}

/// A function that is called at the end of startup.
pub type OnStarted = Box<dyn FnOnce(StartedNode)>;

/// Source of the metadata.
enum MetadataSource {
    /// This node is a controller.
    Quorum(Box<ControllerRole>),
    /// This node follows the controllers.
    MetadataFetcher(MetadataFetcher),
}

/// A future that completes when the process is asked to shut down.
pub(crate) type ShutdownSignal<'a> = Pin<&'a mut dyn Future<Output = ()>>;

impl Server {
    /// Starts a node and serves until `stop` completes. After this call, any panic aborts the process.
    ///
    /// The future is boxed, so that this crate compiles it. Otherwise, each program that awaits it would
    /// compile the whole node again.
    ///
    /// # Errors
    /// The reason why the node cannot start, or why a log could not be closed cleanly.
    pub fn run<'a>(
        loaded: &'a LoadedConfig,
        build: Build,
        clock: Arc<dyn Clock>,
        mut stop: ShutdownSignal<'a>,
        on_started: Option<OnStarted>,
    ) -> Pin<Box<dyn Future<Output = Result<()>> + 'a>> {
        abort_on_panic();
        Box::pin(async move {
            match Self::start(loaded, build, clock, stop.as_mut()).await? {
                Some(server) => server.serve(stop, on_started).await,
                None => Ok(()),
            }
        })
    }

    /// Opens the log directories, binds the listeners, recovers the logs, joins or finds the quorum, and
    /// registers the broker. Other controllers are served immediately, but clients have to wait for
    /// [`serve`](Self::serve). Returns `None` if `stop` completes first.
    ///
    /// # Errors
    /// The reason why the node cannot start, worded for the operator. Examples are an unformatted directory,
    /// a port that is in use, corrupt files, and a cluster that rejects this node.
    async fn start(
        loaded: &LoadedConfig,
        build: Build,
        system_clock: Arc<dyn Clock>,
        stop: ShutdownSignal<'_>,
    ) -> Result<Option<Self>> {
        let node_clock = Arc::new(NodeClock::new(system_clock));
        let clock: Arc<dyn Clock> = node_clock.clone();
        let image = Arc::new(ImageCell::default());
        let metrics = Arc::new(Metrics::default());
        let dirs = log_dirs::open(&loaded.broker, &clock, &metrics)?;
        // Opening the directories has removed their clean-shutdown markers. They are put back on failure, or
        // a port that is in use would make the next startup look like one after a crash.
        let metadata_log =
            quorum::open_log(&loaded.broker, &dirs).inspect_err(|_| dirs.restore_clean_markers())?;
        let config = Arc::new(dynamic_configs::apply(&loaded.broker, &metadata_log));
        let listeners = async {
            let security = Security::new(&config, &loaded.broker, &clock)?;
            let bound = listeners::bind(&config, &loaded.broker, &security).await?;
            anyhow::Ok((security, bound, schema_registry::bind(&config).await?))
        };
        let (security, bound, registry_port) =
            listeners.await.inspect_err(|_| dirs.restore_clean_markers())?;
        let exporter = Exporter::new(Node {
            id: config.node_id,
            build: build.clone(),
            metrics: metrics.clone(),
            image: image.clone(),
            clock: clock.clone(),
        });
        let metrics_address = start_exporter(&config, &exporter).await;
        let cluster_id: Arc<str> = dirs.cluster_id().into();
        info!("This is node {} of cluster {cluster_id}", config.node_id);
        info!("The memory budget is {}", config.memory);
        let network = Arc::new(Network::new(cluster_id.clone(), image.clone()));
        exporter.register_source(network.clone());
        let peers = settings::peers(&config, &security.brokers, &network);
        let loaded_broker = match config.is_broker {
            true => Some(LoadedBroker::load(&config, &dirs, &clock, &metrics, peers)?),
            false => None,
        };
        let broker_components = loaded_broker
            .as_ref()
            .map(|loaded_broker| (loaded_broker.replicas.clone(), loaded_broker.coordinators.clone()));
        let applier = Applier::new(broker_components, image.clone(), config.clone(), clock.clone(), metrics);
        exporter.register_source(Arc::new(BudgetMetrics::new(applier.config(), exporter.metrics().clone())));
        security.follow(applier.config(), exporter.metrics().clone());
        signing_keys::follow(applier.config(), security.keys.clone()).await;
        let endpoints = endpoints::of_controller(&loaded.broker, &endpoints::ports(&bound.controller));
        // Compares this node's clock with those of other nodes, and reports the peers that it cannot reach.
        let network_watch = NetworkWatch::new(NetworkContext {
            build: build.clone(),
            config: config.clone(),
            image: applier.newest.clone(),
            clock: node_clock,
            brokers: settings::peers(&config, &security.brokers, &network),
            controllers: settings::peers(&config, &security.controllers, &network),
        });
        let settings = loaded.settings.clone();
        let node = NodeContext {
            health: Arc::new(PeerHealth::new(image.clone())),
            build,
            config,
            settings,
            cluster_id,
            image,
            applier,
            clock,
            exporter,
            security,
            network,
            network_watch,
        };
        let (metadata, access) =
            match start_metadata(&node, loaded, &dirs, bound.controller, metadata_log).await {
                Ok(started) => started,
                Err(error) => {
                    abort_startup(&node, loaded_broker).await;
                    return Err(error);
                }
            };
        let controller = ActiveController::new(access);
        if matches!(metadata, MetadataSource::Quorum(_)) {
            spawn_job(register_controller(node.clone(), controller.clone(), endpoints));
        }
        let console = console::dependencies(&node, &bound.broker);
        let network_watch_task =
            node.network_watch.clone().start(controller.clone(), node.exporter.add_source());
        let mut server = Self {
            node,
            controller,
            metadata,
            broker: None,
            console,
            registry_port,
            metrics_address,
            network_watch_task,
            dirs,
        };
        if let Some(loaded_broker) = loaded_broker {
            let joining =
                BrokerRole::join(loaded_broker.clone(), &server.node, bound.broker, &server.controller);
            let error = server.metadata.error();
            let joined = tokio::select! {
                // A broker that was told to stop while it loaded its logs must not begin to register.
                biased;
                () = stop => Ok(None),
                error = error => Err(anyhow::anyhow!("Encountered fatal fault: {error}")),
                joined = joining => joined.map(Some),
            };
            match joined {
                Ok(Some(broker)) => server.broker = Some(broker),
                not_joined => {
                    abort_startup(&server.node, Some(loaded_broker)).await;
                    // Stop the metadata threads now, because they need the runtime, which shuts down after
                    // this.
                    if let Err(also) = server.metadata.stop().await {
                        warn!("{also:#}");
                    }
                    return not_joined.map(|_| None);
                }
            }
        }
        Ok(Some(server))
    }

    /// Serves until `stop` completes, then answers the requests in flight, flushes, and marks the log
    /// directories clean. Exits the process with code 1 if all log directories or the metadata quorum have
    /// failed.
    ///
    /// # Errors
    /// A log could not be closed cleanly. The next startup recovers it.
    async fn serve(self, stop: ShutdownSignal<'_>, on_started: Option<OnStarted>) -> Result<()> {
        let Self {
            node, controller, metadata, broker, console, registry_port, network_watch_task, dirs, ..
        } = self;
        let registry_port = registry_port.and_then(schema_registry::listen);
        let registry_address = registry_port.as_ref().and_then(|port| port.local_addr().ok());
        let id = node.config.node_id;
        let serving = match broker {
            Some(broker) => Some(broker.serve(&node, &controller, registry_port).await),
            None => None,
        };
        let console = match console {
            Some(dependencies) => {
                let registry = serving.as_ref().and_then(|serving| serving.registry.local());
                console::start(ConsoleDependencies { registry, ..dependencies }, &node.exporter).await
            }
            None => None,
        };
        node.exporter.set_state(State::Running);
        info!("[KafkaRaftServer nodeId={id}] Kafka Server started");
        if node.settings.text("zookeeper.connect").is_some() {
            // Testcontainers modules for Kafka with ZooKeeper wait for this line.
            info!("[KafkaServer id={id}] started");
        }
        if let Some(on_started) = on_started {
            let scheme = if node.config.schema_registry.has_tls { "https" } else { "http" };
            on_started(StartedNode {
                config: node.config.clone(),
                image: node.image.clone(),
                controller: controller.clone(),
                schema_registry_url: registry_address.map(|address| format!("{scheme}://{address}")),
                console_url: console.as_ref().map(|console| console.url.clone()),
                metrics_url: self.metrics_address.map(|address| format!("http://{address}/metrics")),
            });
        }
        tokio::select! {
            biased;
            () = stop => {}
            error = metadata.error() => halt(&format!("Encountered fatal fault: {error}")),
        }
        node.exporter.set_state(State::Stopping);
        drop(console);
        drop(network_watch_task);
        let mut closed = Ok(());
        if let Some(serving) = serving {
            info!("[BrokerServer id={id}] shutting down");
            closed = serving.stop(&node).await;
            info!("[BrokerServer id={id}] shut down completed");
        }
        // Tell the cluster that this controller stops on purpose, so that no node reports it as unreachable.
        controller_registration::announce_stop(node.applier.incarnation, &controller).await;
        controller.close();
        node.applier.stop();
        metadata.stop().await?;
        drop(dirs);
        info!("[KafkaRaftServer nodeId={id}] Kafka Server stopped");
        closed
    }
}

/// Stops applying metadata, and closes the logs of a node that has failed or was stopped during its startup.
async fn abort_startup(node: &NodeContext, broker: Option<LoadedBroker>) {
    node.applier.stop();
    if let Some(broker) = broker
        && let Err(also) = broker.abort_startup().await
    {
        warn!("{also:#}");
    }
}

/// Opens the metrics port, and starts measuring rates if the HTTP server or the console can show them.
/// Returns the address of that port.
async fn start_exporter(config: &BrokerConfig, exporter: &Arc<Exporter>) -> Option<SocketAddr> {
    let http_address = config.http_address.as_deref().filter(|address| !address.is_empty());
    if http_address.is_some() || config.console.is_on {
        exporter.start_rates().detach();
    }
    exporter.listen(http_address?, KnownHosts::new(config, &config.http_host_names)).await
}

/// Registers this controller. Its metadata is up to date afterwards, so this is when a controller-only node
/// checks its dynamic configs. A broker checks them when it joins.
async fn register_controller(node: NodeContext, controller: ActiveController, endpoints: Vec<Endpoint>) {
    let NodeContext { config, image, applier, .. } = node;
    controller_registration::register(
        config.node_id,
        applier.incarnation,
        endpoints,
        controller,
        image.clone(),
    )
    .await;
    if !config.is_broker
        && let Err(why) = dynamic_configs::check(&config, &image.get())
    {
        halt(&why);
    }
}

impl MetadataSource {
    /// Waits until this node can no longer follow the metadata. Returns the reason.
    async fn error(&self) -> String {
        match self {
            Self::Quorum(role) => metadata_failure::quorum_error(role.quorum.handle.status()).await,
            Self::MetadataFetcher(metadata_fetcher) => {
                metadata_failure::metadata_fetcher_failure(metadata_fetcher.error()).await
            }
        }
    }

    async fn stop(self) -> Result<()> {
        match self {
            Self::Quorum(role) => role.close().await,
            Self::MetadataFetcher(metadata_fetcher) => {
                tokio::task::spawn_blocking(move || metadata_fetcher.stop())
                    .await
                    .context("Stopping the metadata fetcher")
            }
        }
    }
}

/// Starts the quorum member or the metadata fetcher. `bound` are the controller listeners.
async fn start_metadata(
    node: &NodeContext,
    loaded: &LoadedConfig,
    dirs: &OpenDirs,
    bound: Vec<BoundListener>,
    log: SegmentLog,
) -> Result<(MetadataSource, ControllerAccess)> {
    let NodeContext { config, cluster_id, image, exporter, .. } = node;
    let applier = node.applier.clone();
    let access = |quorum, leader, kraft_version| ControllerAccess {
        node_id: config.node_id,
        quorum,
        leader,
        peers: node.controller_peers(),
        image: image.clone(),
        newest: node.applier.newest.clone(),
        kraft_version,
        metrics: exporter.metrics().clone(),
    };
    if !config.is_controller {
        let metadata_fetcher = metadata_fetcher::start(
            config,
            dirs.metadata.meta().directory_id.unwrap_or_default(),
            log,
            cluster_id,
            Box::new(move |image| applier.publish(image)),
            exporter.metrics(),
            node.controller_peers(),
        )?;
        exporter.register_quorum_leader(metadata_fetcher.leader());
        let version = metadata_fetcher.kraft_version();
        let access = access(None, metadata_fetcher.leader(), Arc::new(move || *version.borrow()));
        return Ok((MetadataSource::MetadataFetcher(metadata_fetcher), access));
    }
    let reader = log.reader();
    let (quorum, sender) = quorum::start(node, &loaded.broker, dirs, log)?;
    let view = MetadataView { log: reader, status: quorum.handle.status() };
    let mut status = quorum.handle.status();
    // The active controller has all committed records, so its authorizer can use the ACLs right away. It must
    // not wait for its own registration, because a broker that is denied in the meantime gives up.
    spawn_job(async move {
        if status.wait_for(|status| status.is_active).await.is_ok() {
            applier.mark_caught_up();
        }
    });
    let leader = follow_leader(config.clone(), &quorum.handle, node.applier.newest.clone());
    let handle: Arc<dyn Quorum> = Arc::new(quorum.handle.clone());
    let status = handle.status();
    let access = access(Some(handle), leader, Arc::new(move || status.borrow().kraft_version));
    let role = ControllerRole::start(node, quorum, sender, bound, view).await;
    Ok((MetadataSource::Quorum(Box::new(role)), access))
}
