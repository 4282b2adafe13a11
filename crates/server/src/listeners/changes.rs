//! Opens and closes listeners of a running broker when `listeners` changes (KIP-226).
//!
//! [`check`] validates a new dynamic config before it is accepted. Once the change has arrived in the
//! metadata, a background task closes the removed listeners and binds the new ones. If the advertised
//! endpoints have changed, it then sends the broker's registration to the controller again, which updates
//! them without changing the broker epoch.
//!
//! The same task also repeats the registration in one unrelated case: when an upgrade of `metadata.version`
//! makes the cluster track log directories (KIP-858), which the existing registration does not list.

use std::{
    io,
    net::{IpAddr, Ipv6Addr, TcpListener},
    sync::Arc,
};

use ottla_config::BrokerConfig;
use ottla_membership::{
    endpoints::{self, Ports},
    registration::Registration,
};
use ottla_metadata::Endpoint;
use ottla_net::{BoundListener, Server};
use ottla_router::CheckFiles;
use ottla_service::Task;
use tokio::sync::watch;
use tracing::{error, info};

use super::{bind_one, limits};
use crate::security::Security;

/// The broker's listeners, which follow the configuration.
pub(crate) struct OpenListeners {
    server: Arc<Server>,
    update_task: Task,
}

/// The dependencies for changing the listeners.
pub(crate) struct ListenerContext {
    pub(crate) configs: watch::Receiver<Arc<BrokerConfig>>,
    pub(crate) security: Security,
    /// Tells the controller the new addresses.
    pub(crate) registration: Registration,
    /// The endpoints that are registered with the controller.
    pub(crate) advertised: Vec<Endpoint>,
}

/// The task that keeps the open listeners and the broker's registration in line with the configuration.
struct ListenerUpdater {
    server: Arc<Server>,
    context: ListenerContext,
    /// Ports of the open listeners.
    open: Ports,
}

impl OpenListeners {
    /// Serves clients on the bound listeners, and from then on keeps the listeners in line with the
    /// configuration.
    pub(crate) fn serve(server: Server, bound: Vec<BoundListener>, context: ListenerContext) -> Self {
        let server = Arc::new(server);
        let open = endpoints::ports(&bound);
        bound.into_iter().for_each(|bound| accept(&server, bound));
        let updater = ListenerUpdater { server: server.clone(), context, open };
        Self { server, update_task: Task::start("listener-changes", updater.run()) }
    }

    /// Returns a function that closes the connections whose requests wait for a response. It is given to the
    /// task that fences this broker when it is isolated from the cluster.
    pub(crate) fn waiting_connection_closer(&self) -> Box<dyn Fn() + Send + Sync> {
        let server = self.server.clone();
        Box::new(move || server.end_waiting_requests())
    }

    /// Closes all listeners, after the requests in flight are answered.
    pub(crate) async fn stop(self) {
        self.update_task.stop();
        self.server.stop().await;
    }
}

fn accept(server: &Server, bound: BoundListener) {
    if let Ok(address) = bound.local_addr() {
        info!("Awaiting socket connections on {address} (listener {})", bound.name());
    }
    server.open(bound);
}

impl ListenerUpdater {
    /// Applies each change of the listeners, and registers the endpoints with the controller whenever they
    /// differ from the advertised ones. Returns when the configuration's sender is gone.
    async fn run(mut self) {
        let mut applied = None;
        // Cleared after the first attempt, so that missing log directories cause only one extra registration.
        let mut may_lack_dirs = true;
        loop {
            let config = self.context.configs.borrow_and_update().clone();
            if applied.as_ref() != Some(&config.listeners) {
                self.apply(&config).await;
                applied = Some(config.listeners.clone());
            }
            let next = endpoints::of_broker(&config, &self.open);
            let changed = self.context.configs.changed();
            let is_alive = if next == self.context.advertised {
                tokio::select! {
                    () = self.context.registration.until_dirs_are_missing(), if may_lack_dirs => {
                        // Clearing the list makes the next iteration register again, now with the log
                        // directories.
                        self.context.advertised.clear();
                        may_lack_dirs = false;
                        true
                    }
                    changed = changed => changed.is_ok(),
                }
            } else {
                tokio::select! {
                    () = self.context.registration.advertise(next.clone()) => {
                        self.context.advertised = next;
                        true
                    }
                    // The configuration has changed before the controller answered, so abandon this
                    // registration. The next iteration sends the newer endpoints.
                    changed = changed => changed.is_ok(),
                }
            };
            if !is_alive {
                return;
            }
        }
    }

    /// Closes the listeners that `config` lacks, and opens those that are missing.
    async fn apply(&mut self, config: &Arc<BrokerConfig>) {
        let configured = || config.listeners.listeners.iter().filter(|listener| !listener.is_controller);
        for name in self.server.names() {
            if configured().all(|listener| listener.endpoint.name != *name) {
                info!("Closing listener {name} and its connections, because listeners has changed");
                self.server.close(&name).await;
                self.open.remove(&name);
            }
        }
        let missing: Vec<_> = configured()
            .filter(|listener| !self.open.contains_key(listener.endpoint.name.as_str()))
            .collect();
        if missing.is_empty() {
            return;
        }
        // Load the certificates of the new listeners first, because binding a TLS listener needs them.
        self.context.security.update(config.clone()).await;
        for listener in missing {
            match bind_one(listener, &self.context.security, &limits(config)).await {
                Ok(bound) => {
                    self.open.append(&mut endpoints::ports(std::slice::from_ref(&bound)));
                    accept(&self.server, bound);
                }
                Err(problem) => error!("Listener {} cannot be opened: {problem:#}", listener.endpoint),
            }
        }
    }
}

/// Returns the validation for new dynamic configs: all placeholders must resolve, every listener must be able
/// to use its key stores, and the addresses of new listeners must be free.
pub(crate) fn check(security: &Security, configs: &watch::Receiver<Arc<BrokerConfig>>) -> CheckFiles {
    let security = security.clone();
    let configs = configs.clone();
    Arc::new(move |layers| {
        let current = configs.borrow().clone();
        let next = current.with_dynamic_configs(&layers.cluster, &layers.broker);
        if let Some(problem) = next
            .layers
            .placeholder_errors()
            .iter()
            .find(|new| !current.layers.placeholder_errors().contains(new))
        {
            return Err(problem.clone());
        }
        let refused = match security.check(&next) {
            Err(problem) => {
                Some(format!("Validation of dynamic config update of SSLFactory failed: {problem}"))
            }
            Ok(()) => used_address(&current, &next),
        };
        refused.map_or(Ok(()), |problem| {
            Err(format!(
                "Invalid value org.apache.kafka.common.config.ConfigException: {problem} for configuration Invalid \
                 dynamic configuration"
            ))
        })
    })
}

/// Returns an error message if the address of a new listener is already in use. Host names are not checked,
/// because resolving them may be slow.
fn used_address(current: &BrokerConfig, next: &BrokerConfig) -> Option<String> {
    let is_open = |name: &str| current.listeners.listeners.iter().any(|known| known.endpoint.name == name);
    let new = next.listeners.listeners.iter().map(|listener| &listener.endpoint);
    new.filter(|at| !is_open(&at.name)).find_map(|at| {
        let ip =
            if at.host.is_empty() { Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) } else { at.host.parse().ok() };
        let error = TcpListener::bind((ip?, at.port)).err()?;
        (error.kind() == io::ErrorKind::AddrInUse)
            .then(|| format!("Listener {at} cannot be opened, because another process listens there"))
    })
}

#[cfg(test)]
mod tests {
    use ottla_config::{ConfigSources, load};

    use super::*;

    fn config(listeners: &str) -> BrokerConfig {
        let map = "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,CONTROLLER:PLAINTEXT";
        let overrides = [format!("listeners={listeners},CONTROLLER://127.0.0.1:0"), map.into()];
        let more = ["inter.broker.listener.name=A".to_owned()];
        let overrides = [overrides.as_slice(), &more].concat();
        load(&ConfigSources { overrides: &overrides, ..ConfigSources::default() }).expect("valid").broker
    }

    #[test]
    fn names_an_address_that_is_in_use() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
        let port = taken.local_addr().expect("bound").port();
        let now = config("A://127.0.0.1:1");
        let next = config(&format!("A://127.0.0.1:1,B://127.0.0.1:{port}"));
        let problem = used_address(&now, &next).expect("the port is in use");
        assert!(problem.contains(&format!("B://127.0.0.1:{port}")), "{problem}");
        assert_eq!(used_address(&next, &next), None, "an open listener uses its own port");
        drop(taken);
        assert_eq!(used_address(&now, &next), None);
    }
}
