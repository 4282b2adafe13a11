//! The driver of the schema registry: a node's copy of `_schemas`, its writes, and its HTTP listener.
//!
//! Every node decides changes from its own copy. The partition leader appends a change only if the log still
//! ends where that copy does. The registry therefore needs no leader election of its own, and no node acts on
//! behalf of another node's user.
//!
//! Start reading at `Service::answer` in `requests.rs`. `follow.rs` keeps the copy up to date, and `write.rs`
//! stores changes.

mod authorization;
mod broker_clients;
mod catch_up;
mod follow;
mod http;
mod local;
mod metrics;
mod requests;
mod topic;
mod validation;
mod write;

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use ottla_codec::messages::{OttlaSchemasRequest, OttlaSchemasResponse};
use ottla_config::{BrokerConfig, MemoryPool, SchemaRegistryConfig};
use ottla_http::{AuthMethod, BodyPool, Site, SiteAuthenticator};
use ottla_membership::controller::ActiveController;
use ottla_metadata::ImageCell;
use ottla_metrics::MetricsSource;
use ottla_net::{Tls, peer::PeerOptions};
use ottla_replica_manager::ReplicaManager;
use ottla_schemas_core::{IdReservations, Settings};
use ottla_security_core::acl::Authorizer;
use ottla_service::Task;
use ottla_types::{Clock, WarningLimit};
use tokio::{
    net::TcpListener,
    sync::{Mutex, Semaphore, watch},
};
use tracing::{info, warn};

pub use crate::{authorization::User, local::LocalRegistry, validation::Validator};
use crate::{
    broker_clients::BrokerClients, catch_up::Rounds, follow::LoadedCopy, metrics::RegistryCounts,
    validation::ValidatorState,
};

const TOPIC: &str = SchemaRegistryConfig::TOPIC;
/// The `NAME` in the settings `ottla.NAME.*`.
const SITE: &str = "schema.registry";

/// Maximum number of threads for requests with a body, and again for those without. Further requests wait.
const THREADS: usize = 2;

/// Handles a request locally, in the same way as this broker handles one from another node.
pub type LocalHandler =
    Box<dyn Fn(OttlaSchemasRequest) -> BoxFuture<'static, OttlaSchemasResponse> + Send + Sync>;

/// The broker's components and settings that the registry depends on.
pub struct RegistryDependencies {
    /// Id of the cluster.
    pub cluster_id: Arc<str>,
    /// Version of this node.
    pub version: String,
    /// This broker's replicas, and its current configuration.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata.
    pub image: Arc<ImageCell>,
    /// Used to create the topic and to store id reservations.
    pub controller: ActiveController,
    /// Settings of connections to other brokers.
    pub peers: PeerOptions,
    /// Serves the requests for which this broker is the leader or the coordinator.
    pub local_handler: LocalHandler,
    /// Authenticates clients.
    pub authenticator: Arc<SiteAuthenticator>,
    /// `None` if the cluster has no ACLs.
    pub authorizer: Option<Arc<ArcSwap<Authorizer>>>,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<Tls>>,
    /// Maximum number of HTTP connections. At the limit, the client with the most connections loses one.
    pub max_connections: usize,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
}

/// The state that the tasks and the requests share.
struct Service {
    dependencies: RegistryDependencies,
    settings: Settings,
    clients: BrokerClients,
    /// `None` until the topic is read to its end.
    copy: watch::Sender<Option<LoadedCopy>>,
    catch_up_rounds: Rounds,
    /// The highest id reservations that this node has seen since its startup.
    reservations: parking_lot::Mutex<IdReservations>,
    /// Serializes this node's changes, because concurrent ones would conflict with each other.
    writer: Mutex<()>,
    /// Thread permits for requests with a body. They are separate from `readers`, so that expensive schemas
    /// do not delay simple reads.
    parsers: Arc<Semaphore>,
    readers: Arc<Semaphore>,
    request_bodies: BodyPool,
    response_bodies: BodyPool,
    counts: RegistryCounts,
    validator_state: ValidatorState,
    /// Limits the warnings that clients can cause.
    warnings: WarningLimit<100, 60_000>,
}

/// A running registry. Dropping it closes the port, and ends its tasks.
pub struct SchemaRegistry {
    service: Arc<Service>,
    _tasks: Vec<Task>,
}

/// Returns the registry's authentication and TLS settings.
pub fn site(config: &BrokerConfig) -> Site {
    let SchemaRegistryConfig { host_names, has_tls, login_listener, .. } = config.schema_registry.clone();
    Site { name: SITE, host_names, has_tls, login_listener }
}

impl SchemaRegistry {
    /// Starts loading the topic and serving `listener`. Requests wait until the topic is loaded.
    ///
    /// Without a listener, the registry serves only the [`Validator`], and loads the topic on demand for it.
    pub fn start(dependencies: RegistryDependencies, listener: Option<TcpListener>) -> Self {
        let eighth = dependencies.replicas.config().memory.of(MemoryPool::Schemas) / 8;
        let service = Arc::new(Service {
            settings: Settings {
                cluster_id: dependencies.cluster_id.to_string(),
                version: dependencies.version.clone(),
                max_state_bytes: 5 * eighth,
                max_cache_bytes: eighth,
            },
            clients: BrokerClients::new(&dependencies),
            copy: watch::Sender::new(None),
            catch_up_rounds: Rounds::default(),
            reservations: parking_lot::Mutex::default(),
            writer: Mutex::new(()),
            parsers: Semaphore::new(THREADS).into(),
            readers: Semaphore::new(THREADS).into(),
            request_bodies: BodyPool::new(eighth),
            response_bodies: BodyPool::new(eighth),
            counts: RegistryCounts::default(),
            validator_state: ValidatorState::default(),
            warnings: WarningLimit::default(),
            dependencies,
        });
        let RegistryDependencies { replicas, tls, max_connections, .. } = &service.dependencies;
        replicas.metrics().memory.add(MemoryPool::Schemas.name(), &service, Service::used_bytes);
        let validation_task =
            Task::start("schema-checks", service.clone().run_validation_support(listener.is_some()));
        let Some(listener) = listener else { return Self { service, _tasks: vec![validation_task] } };
        report_start(&service.dependencies, &listener);
        let routes = http::routes(service.clone());
        let tasks = vec![
            validation_task,
            Task::start("schemas-topic", service.clone().keep_topic()),
            Task::start("schemas-parse", service.clone().report_unparsable()),
            Task::start("schemas-catch-up", service.clone().run_rounds()),
            Task::start("schemas-upkeep", service.clone().run_maintenance()),
            ottla_http::start_api("schemas-http", listener, tls.clone(), routes, *max_connections),
        ];
        Self { service, _tasks: tasks }
    }

    /// Returns the validator for produced batches.
    pub fn validator(&self) -> Arc<Validator> {
        Arc::new(Validator(self.service.clone()))
    }

    /// Returns the registry's metrics.
    pub fn metrics(&self) -> Arc<dyn MetricsSource> {
        self.service.clone()
    }
}

/// Logs the registry's address, and warns about authentication settings that may surprise the operator.
fn report_start(dependencies: &RegistryDependencies, listener: &TcpListener) {
    let Ok(local) = listener.local_addr() else { return };
    let RegistryDependencies { authenticator, replicas, tls, .. } = dependencies;
    info!("The schema registry is at {}://{local}", if tls.is_some() { "https" } else { "http" });
    match (authenticator.auth_methods().as_deref(), &replicas.config().schema_registry.login_listener) {
        (Err(why), _) => warn!("No client can authenticate to the schema registry. {why}"),
        (Ok([AuthMethod::Open]), Some(name)) => warn!(
            "The schema registry does not authenticate clients, because the listener in \
             ottla.schema.registry.authentication.listener={name} does not"
        ),
        (Ok([AuthMethod::Password { .. }, ..]), _) if !local.ip().is_loopback() && tls.is_none() => {
            warn!(
                "Passwords reach the schema registry without encryption. Set ottla.schema.registry.ssl.enable=true"
            )
        }
        _ => {}
    }
}
