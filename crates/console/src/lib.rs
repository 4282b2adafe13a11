//! The web console (ADR 0034, docs/console.md).
//!
//! Each page is a Kafka client that acts as the logged-in user. The brokers therefore apply ACLs and quotas,
//! and this crate makes no authorization decisions, except for an external schema registry. Pages are
//! rendered on the server, and a small browser script keeps them up to date.
//!
//! | Module | Task |
//! |---|---|
//! | `server` | the table of pages; runs each request on a thread of its own |
//! | `guard`, `sessions` | reject cross-site requests; keep login sessions |
//! | `request` | one request: its parameters, its user and its client |
//! | `cluster` | queries all brokers, and tolerates those that do not respond |
//! | `change` | the form, the equivalent command and the audit log entry of each change |
//! | `records` | reads and searches partitions, on one thread |
//! | `registry` | queries a schema registry, with the user's permissions |
//! | `memory` | limits the memory of responses, of pages being rendered and of unsent pages |
//! | `pages`, `html` | the views, and their shared components |

mod change;
mod cluster;
mod counts;
mod guard;
mod history;
mod html;
mod memory;
mod pages;
mod records;
mod registry;
mod request;
mod server;
mod sessions;

use std::{hash::RandomState, net::SocketAddr, sync::Arc};

use arc_swap::ArcSwap;
pub use counts::ConsoleCounts;
use ottla_config::{BrokerConfig, ConsoleConfig, MemoryPool};
use ottla_http::{AuthMethod, Site, SiteAuthenticator};
use ottla_metadata::ImageCell;
use ottla_metrics::Metrics;
use ottla_net::{Tls, peer::PeerOptions};
use ottla_registry_client::SchemaCache;
use ottla_report::Build;
use ottla_schemas_manager::LocalRegistry;
use ottla_security_core::acl::Authorizer;
use ottla_service::{Task, TaskThread};
use ottla_types::Clock;
use parking_lot::Mutex;
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{Semaphore, watch},
};
use tracing::{info, warn};

/// Returns the settings of the console's listener.
pub fn site(config: &BrokerConfig) -> Site {
    let ConsoleConfig { host_names, has_tls, authentication_listener, .. } = config.console.clone();
    Site { name: "console", host_names, has_tls, login_listener: authentication_listener }
}

/// The components of a node that the console depends on.
pub struct ConsoleDependencies {
    /// Version and commit of this node.
    pub build: Build,
    /// Id of the cluster.
    pub cluster_id: Arc<str>,
    /// The configuration, with its dynamic values.
    pub configs: watch::Receiver<Arc<BrokerConfig>>,
    /// The metadata of this node. The console only reads the brokers' listeners and the cluster's size.
    pub image: Arc<ImageCell>,
    /// The authorizer, for checking whether a user has a permission. `None` if the node has no authorizer.
    pub authorizer: Option<Arc<ArcSwap<Authorizer>>>,
    /// The schema registry of this node, if it has one.
    pub registry: Option<LocalRegistry>,
    /// Name of the inter-broker listener.
    pub listener: String,
    /// The socket of this listener. `None` on a node without the broker role.
    pub own_socket: Option<SocketAddr>,
    /// Settings of connections to this listener.
    pub peers: PeerOptions,
    /// TLS settings of the console. `None` for plain HTTP.
    pub tls: Option<Arc<Tls>>,
    /// Checks host names and logins.
    pub authenticator: Arc<SiteAuthenticator>,
    /// The console's counters, which the metrics page exports.
    pub counts: Arc<ConsoleCounts>,
    /// The node's metrics, to which the console reports its memory usage.
    pub metrics: Arc<Metrics>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Returns unpredictable random numbers.
    pub random: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// A running console. Dropping it cancels its requests and its balancing job, but reassignments that have
/// already started continue.
#[derive(Debug)]
pub struct Console {
    /// The address of the first page.
    pub url: String,
    _server: Task,
    /// Dropping this sender signals the shutdown to [`ConsoleState::run`].
    _shutdown: watch::Sender<()>,
}

/// The state that all requests share.
struct ConsoleState {
    dependencies: ConsoleDependencies,
    /// Name of the session's cookie. The name includes the port, because browsers share cookies among ports.
    cookie: String,
    /// The prefix of all paths. Page handlers see paths without it.
    prefix: String,
    /// The secret key for the CSRF tokens of forms.
    hash_key: RandomState,
    sessions: Mutex<sessions::Sessions>,
    notices: Mutex<change::Notices>,
    history: Mutex<history::History>,
    job: Mutex<Option<pages::balance::BalanceJob>>,
    /// Limits the number of pages that are rendered at a time.
    page_slots: Arc<Semaphore>,
    /// Allows one search of records at a time.
    search_slot: Semaphore,
    /// Serializes the runs that resend or discard dead letters.
    resend_lock: tokio::sync::Mutex<()>,
    memory: memory::Memory,
    schemas: Mutex<SchemaCache>,
    large_pages: server::LargePages,
    record_thread: TaskThread,
    shutdown: watch::Receiver<()>,
}

impl Console {
    /// Starts serving. If the address cannot be bound, it only logs a warning and returns `None`.
    pub async fn start(dependencies: ConsoleDependencies) -> Option<Self> {
        let config = dependencies.configs.borrow().console.clone();
        let address = config.address.unwrap_or_default();
        let bound = TcpListener::bind(&address).await.and_then(|it| Ok((it.local_addr()?, it)));
        let (local, listener) = bound
            .inspect_err(|why| {
                warn!("The console is off: cannot listen on ottla.console.address={address}: {why}")
            })
            .ok()?;
        let tls = dependencies.tls.clone();
        let (sender, shutdown) = watch::channel(());
        let display_address = if local.ip().is_unspecified() {
            format!("localhost:{}", local.port())
        } else {
            local.to_string()
        };
        let prefix = config.path_prefix;
        let url = format!("{}://{display_address}{prefix}", if tls.is_some() { "https" } else { "http" });
        info!("The console is at {url}");
        let bytes = dependencies.configs.borrow().memory.of(MemoryPool::Console);
        let for_schemas = if registry::exists(&dependencies) { bytes / 16 } else { 0 };
        let shared = Arc::new(ConsoleState {
            dependencies,
            cookie: format!("ottla-{}", local.port()),
            prefix,
            hash_key: RandomState::new(),
            sessions: Mutex::default(),
            notices: Mutex::default(),
            history: Mutex::default(),
            job: Mutex::default(),
            page_slots: Semaphore::new(server::MAX_PAGES).into(),
            search_slot: Semaphore::new(1),
            resend_lock: Default::default(),
            memory: memory::Memory::new(bytes, for_schemas),
            schemas: Mutex::new(SchemaCache::new(for_schemas)),
            large_pages: Default::default(),
            record_thread: TaskThread::new("console-records"),
            shutdown,
        });
        shared.dependencies.metrics.memory.add(MemoryPool::Console.name(), &shared, ConsoleState::used_bytes);
        report_authentication(&shared.dependencies, local);
        let authenticator = shared.dependencies.authenticator.clone();
        let counts = shared.dependencies.counts.clone();
        let on_refusal = Arc::new(move || counts.refused.add(1));
        let server = ottla_http::start_site(authenticator, listener, tls, server::routes(shared), on_refusal);
        Some(Self { url, _server: server, _shutdown: sender })
    }
}

/// Logs login settings that may surprise the operator.
fn report_authentication(dependencies: &ConsoleDependencies, local: SocketAddr) {
    let named = dependencies.configs.borrow().console.authentication_listener.clone();
    match (dependencies.authenticator.auth_methods().as_deref(), named) {
        (Err(why), Some(_)) => warn!("No user can log in to the console. {why}"),
        // Not a warning, because the console is on by default and the operator may not intend to use it.
        (Err(why), None) => info!("No user can log in to the console. {why}"),
        (Ok([AuthMethod::Open]), Some(name)) => {
            warn!(
                "The console needs no login, because ottla.console.authentication.listener={name} \
                 requires none"
            );
        }
        (Ok([AuthMethod::Password { .. }, ..]), _)
            if !local.ip().is_loopback() && dependencies.tls.is_none() =>
        {
            warn!("Passwords reach the console without encryption. Set ottla.console.ssl.enable=true");
        }
        _ => {}
    }
}

impl ConsoleState {
    fn config(&self) -> Arc<BrokerConfig> {
        self.dependencies.configs.borrow().clone()
    }

    fn used_bytes(&self) -> usize {
        self.memory.used() + self.schemas.lock().bytes()
    }

    /// Blocks on `work`, so it must not be called on a runtime worker. Returns `None` if the console shuts
    /// down first.
    fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut shutdown = self.shutdown.clone();
        Handle::current().block_on(async {
            tokio::select! { biased; _ = shutdown.changed() => None, done = work => Some(done) }
        })
    }
}
