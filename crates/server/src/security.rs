//! The TLS settings of this node's listeners, and the TLS and SASL settings of its connections to other
//! nodes. Changed settings and certificate files are reloaded while the node runs.

use std::{sync::Arc, time::Duration};

use ottla_config::{
    BrokerConfig, ConsoleConfig, Layers, SaslCredentials, SchemaRegistryConfig, SecurityProtocol, TlsConfig,
};
use ottla_metrics::Metrics;
use ottla_net::{
    Tls, TlsError,
    peer::{PeerSecurity, SaslAuthenticator},
};
use ottla_router::SigningKeys;
use ottla_sasl_providers::SystemCredentials;
use ottla_service::Task;
use ottla_types::Clock;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use tracing::{error, info, warn};

use crate::random::random;

/// Interval at which files with keys, certificates or revocation lists are checked for changes.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The security settings of all connections. A connection to another node uses the security protocol of the
/// listener that it connects to.
#[derive(Clone)]
pub(crate) struct Security {
    /// For connections to the inter-broker listener.
    pub(crate) brokers: Arc<PeerSecurity>,
    /// For connections to the first listener in `controller.listener.names`.
    pub(crate) controllers: Arc<PeerSecurity>,
    /// Keys that sign the OAuth tokens of clients.
    pub(crate) keys: Arc<SigningKeys>,
    listeners: Arc<TlsListeners>,
}

/// The listeners with TLS.
#[derive(Default)]
struct TlsListeners {
    current: Mutex<Vec<Arc<TlsListener>>>,
    /// Held during an update, which reads files.
    updating: Mutex<()>,
}

/// A listener with TLS.
struct TlsListener {
    name: String,
    protocol: SecurityProtocol,
    tls: Arc<Tls>,
    /// Why the newest settings were rejected. Kept so that the same problem is logged only once.
    last_error: Mutex<Option<String>>,
}

/// A listener that needs TLS settings.
struct TlsListenerSpec<'a> {
    name: &'a str,
    protocol: SecurityProtocol,
    /// True if this process has the listener. Otherwise it only connects to the listener on other nodes.
    accepts: bool,
    /// True if only a controller's console connects to it, in which case unusable settings disable only that
    /// connection.
    is_optional: bool,
}

/// Returns the listeners that use TLS: those of this process, and those of other nodes that it connects to.
fn tls_listener_specs(config: &BrokerConfig) -> Vec<TlsListenerSpec<'_>> {
    let configured = &config.listeners;
    let own = configured.listeners.iter().map(|listener| &listener.endpoint.name);
    let others = configured.inter_broker.iter().chain(configured.controllers.first());
    // The tuples are `(name, accepts, is_optional)`.
    let for_console =
        (!config.is_broker && config.console.is_on).then_some((&configured.to_brokers, false, true));
    let needed = own.map(|name| (name, true, false)).chain(others.map(|name| (name, false, false)));
    let mut specs: Vec<TlsListenerSpec<'_>> = Vec::new();
    for (name, accepts, is_optional) in needed.chain(for_console) {
        // As in Kafka, a listener without a mapping can have the name of its protocol.
        let protocol = configured.protocol(name).or_else(|| SecurityProtocol::parse(name));
        if let Some(protocol @ (SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)) = protocol
            && specs.iter().all(|existing| existing.name != name)
        {
            specs.push(TlsListenerSpec { name, protocol, accepts, is_optional });
        }
    }
    let sites = [
        (ConsoleConfig::LISTENER, config.console.is_on, ottla_console::site(config)),
        (SchemaRegistryConfig::LISTENER, config.schema_registry.is_on(), ottla_schemas_manager::site(config)),
    ];
    for (name, is_on, site) in sites {
        if is_on && site.has_tls && specs.iter().all(|existing| existing.name != name) {
            specs.push(TlsListenerSpec {
                name,
                protocol: site.tls_protocol(config),
                accepts: true,
                is_optional: false,
            });
        }
    }
    specs
}

impl Security {
    /// Reads the keys and certificates of all TLS listeners. `static_config` is the static configuration,
    /// without dynamic configs.
    ///
    /// If a dynamically configured key store is unusable, this logs the reason and falls back to the static
    /// one. A listener that only dynamic configs define is skipped in that case.
    ///
    /// # Errors
    /// The static key store is unusable too, or other TLS settings are.
    pub(crate) fn new(
        config: &BrokerConfig,
        static_config: &BrokerConfig,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, TlsError> {
        let is_static = |name: &str| {
            name == ConsoleConfig::LISTENER
                || (name == SchemaRegistryConfig::LISTENER && config.schema_registry.has_tls)
                || static_config.listeners.listeners.iter().any(|existing| existing.endpoint.name == *name)
        };
        let mut listeners: Vec<Arc<TlsListener>> = Vec::new();
        let mut auth = config.sasl.to_brokers.clone();
        for spec in tls_listener_specs(config) {
            let name = spec.name;
            match TlsListener::start(&spec, &config.layers, &static_config.layers) {
                Ok(tls_listener) => listeners.push(Arc::new(tls_listener)),
                Err(problem) if spec.is_optional => {
                    warn!("The console of this controller cannot reach brokers: {problem}");
                    // Drop the credentials, because the password must not be sent without TLS.
                    auth = None;
                }
                Err(problem) if spec.accepts && !is_static(name) => {
                    error!(
                        "Listener {name} is not opened, because its dynamic settings are unusable: {problem}"
                    );
                }
                Err(problem) => return Err(problem),
            }
        }
        let peers = |name: Option<&String>, auth: &Option<Arc<SaslCredentials>>| {
            let credentials = SystemCredentials::new(clock.clone());
            let auth = auth.as_ref().map(|auth| SaslAuthenticator::new(auth.clone(), credentials, random()));
            let tls_listener = listeners.iter().find(|existing| Some(&existing.name) == name);
            Arc::new(PeerSecurity::new(tls_listener.map(|tls_listener| tls_listener.tls.clone()), auth))
        };
        Ok(Self {
            brokers: peers(Some(&config.listeners.to_brokers), &auth),
            controllers: peers(config.listeners.controllers.first(), &config.sasl.to_controllers),
            keys: Arc::default(),
            listeners: Arc::new(TlsListeners { current: Mutex::new(listeners), updating: Mutex::default() }),
        })
    }

    /// Returns the TLS settings of a listener. `None` if it does not use TLS, or has no usable settings.
    pub(crate) fn tls(&self, listener: &str) -> Option<Arc<Tls>> {
        let listeners = self.listeners.current.lock();
        listeners.iter().find(|existing| existing.name == listener).map(|existing| existing.tls.clone())
    }

    /// Checks whether every listener can use its key stores. Reads files.
    ///
    /// # Errors
    /// The reason why a listener cannot use them.
    pub(crate) fn check(&self, config: &BrokerConfig) -> Result<(), TlsError> {
        let existing = self.listeners.current.lock().clone();
        for spec in tls_listener_specs(config).into_iter().filter(|spec| !spec.is_optional) {
            let is_between_brokers = config.listeners.inter_broker.as_deref() == Some(spec.name);
            match existing.iter().find(|existing| existing.name == *spec.name) {
                Some(existing) => {
                    existing.tls.validate(existing.settings(&config.layers), is_between_brokers)?
                }
                None => drop(TlsListener::new(&spec, &config.layers)?),
            }
        }
        Ok(())
    }

    /// Starts a task that reloads changed settings and files for new connections, until the node shuts down.
    pub(crate) fn follow(&self, mut configs: watch::Receiver<Arc<BrokerConfig>>, metrics: Arc<Metrics>) {
        let security = self.clone();
        security.listeners.update_metrics(&metrics);
        Task::start("certificate-reload", async move {
            // An error means that the sender is gone, because the node has shut down.
            while !matches!(timeout(FILE_CHECK_INTERVAL, configs.changed()).await, Ok(Err(_))) {
                let config = configs.borrow_and_update().clone();
                security.update(config).await;
                security.listeners.update_metrics(&metrics);
            }
        })
        .detach();
    }

    /// Reloads changed settings and files. Returns once new connections use them.
    pub(crate) async fn update(&self, config: Arc<BrokerConfig>) {
        let peer_credentials =
            [(&self.brokers, &config.sasl.to_brokers), (&self.controllers, &config.sasl.to_controllers)];
        for (peers, auth) in peer_credentials {
            auth.iter().for_each(|auth| peers.authenticate_with(auth));
        }
        let listeners = self.listeners.clone();
        if tls_listener_specs(&config).is_empty() && listeners.current.lock().is_empty() {
            return;
        }
        // This fails only if the node is stopping.
        let _ = tokio::task::spawn_blocking(move || listeners.update(&config)).await;
    }
}

impl TlsListeners {
    /// Puts the state of the revocation lists into the metrics.
    fn update_metrics(&self, metrics: &Metrics) {
        let all = self.current.lock();
        let expiry = all.iter().filter_map(|tls_listener| tls_listener.tls.revocation_lists_expiry()).min();
        let unusable = all.iter().filter(|tls_listener| tls_listener.tls.has_unusable_lists()).count();
        metrics.revocation_lists.expiry.set(expiry.map_or(0, u64::cast_signed));
        metrics.revocation_lists.unusable.set(unusable as i64);
    }

    /// Updates the settings of all listeners. Adds new listeners, and removes those that are gone.
    fn update(&self, config: &BrokerConfig) {
        let _updating = self.updating.lock();
        let existing = self.current.lock().clone();
        let mut next = Vec::new();
        for spec in tls_listener_specs(config) {
            if let Some(existing) = existing.iter().find(|existing| existing.name == *spec.name) {
                existing.update(&config.layers);
                next.push(existing.clone());
                continue;
            }
            if spec.is_optional {
                continue;
            }
            match TlsListener::new(&spec, &config.layers) {
                Ok(tls_listener) => next.push(Arc::new(tls_listener)),
                Err(problem) => error!("Listener {} cannot be opened: {problem}", spec.name),
            }
        }
        *self.current.lock() = next;
    }
}

impl TlsListener {
    fn new(spec: &TlsListenerSpec<'_>, layers: &Layers) -> Result<Self, TlsError> {
        Self::with(spec, layers.tls_config(spec.name, spec.protocol))
    }

    fn with(spec: &TlsListenerSpec<'_>, settings: TlsConfig) -> Result<Self, TlsError> {
        let tls = Tls::new(spec.name, settings, spec.accepts)?;
        Ok(Self { name: spec.name.to_owned(), protocol: spec.protocol, tls, last_error: Mutex::default() })
    }

    /// Reads the settings at startup. If a dynamically configured key store is unusable, falls back to the
    /// static one.
    fn start(spec: &TlsListenerSpec<'_>, layers: &Layers, static_layers: &Layers) -> Result<Self, TlsError> {
        let refused = match Self::new(spec, layers) {
            Ok(tls_listener) => return Ok(tls_listener),
            Err(refused) => refused,
        };
        let settings = |layers: &Layers| layers.tls_config(spec.name, spec.protocol);
        // Fall back only for the key store, because other static settings could admit more clients.
        let TlsConfig { key_store, key, key_password, .. } = settings(static_layers);
        let fallback = TlsConfig { key_store, key, key_password, ..settings(layers) };
        if fallback == settings(layers) {
            return Err(refused);
        }
        let Ok(tls_listener) = Self::with(spec, fallback) else { return Err(refused) };
        error!(
            "The dynamic TLS settings are unusable, so the key store of the configuration file is in use: {refused}"
        );
        *tls_listener.last_error.lock() = Some(refused.to_string());
        Ok(tls_listener)
    }

    fn settings(&self, layers: &Layers) -> TlsConfig {
        layers.tls_config(&self.name, self.protocol)
    }

    /// Reads changed settings and files. If they are unusable, logs the reason once.
    fn update(&self, layers: &Layers) {
        let mut refused = self.last_error.lock();
        let problem = match self.tls.update(self.settings(layers)) {
            Ok(true) => {
                info!("Listener {} uses its new TLS settings for new connections", self.name);
                None
            }
            Ok(false) => None,
            Err(problem) => Some(problem.to_string()),
        };
        if let Some(problem) = problem.as_ref().filter(|problem| refused.as_ref() != Some(*problem)) {
            let part = if self.tls.has_unusable_lists() { "revocation lists" } else { "TLS settings" };
            error!("The old {part} stay in use, because the new ones are unusable: {problem}");
        }
        *refused = problem;
    }
}
