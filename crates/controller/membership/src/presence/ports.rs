//! The addresses at which this controller has reached the brokers' current processes.
//!
//! A refusal from any other address says nothing: a firewall may reject controllers, or a broker's name may
//! mean another host on this machine. Standby controllers connect, too, because a broker can die together
//! with the active controller.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, ImageCell};
use ottla_net::peer::{Contact, PeerOptions, contact};
use ottla_service::Task;
use ottla_types::{Backoff, NodeId};
use parking_lot::Mutex;
use tokio::time::sleep;

/// Timeout for connecting to a broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a reached address is tried again, because firewalls change.
const REFRESH: Duration = Duration::from_secs(60);
/// Wait after a failed attempt.
const BACKOFF: Backoff = Backoff::from_millis(500, 60_000);

/// Connects to each unfenced broker, and remembers the address.
pub(super) struct ReachedPorts {
    /// `inter.broker.listener.name`. If a broker has no such listener, all its listeners are tried.
    listener: Option<String>,
    options: PeerOptions,
    /// Addresses by broker id and broker epoch.
    reached: Mutex<HashMap<(NodeId, i64), SocketAddr>>,
}

impl ReachedPorts {
    pub(super) fn new(listener: Option<String>, options: PeerOptions) -> Self {
        // Nothing is sent over these connections, so they need neither TLS nor a login.
        let options = PeerOptions { security: Arc::default(), ..options };
        Self { listener, options, reached: Mutex::default() }
    }

    /// Returns the address at which the broker's process with this epoch was reached.
    pub(super) fn get(&self, broker: NodeId, epoch: i64) -> Option<SocketAddr> {
        self.reached.lock().get(&(broker, epoch)).copied()
    }

    /// Forgets an address until the broker is reached again.
    pub(super) fn forget(&self, broker: NodeId, epoch: i64) {
        self.reached.lock().remove(&(broker, epoch));
    }

    /// Connects to an address, without a lookup.
    pub(super) async fn connect(&self, address: SocketAddr) -> io::Result<Contact> {
        contact(None, &address.ip().to_string(), address.port(), CONNECT_TIMEOUT, &self.options).await
    }

    /// Keeps one task for each unfenced broker except `own`.
    pub(super) async fn follow(self: Arc<Self>, image: Arc<ImageCell>, own: NodeId) {
        let mut images = image.watch();
        let mut tasks: HashMap<NodeId, (BrokerRegistration, Task)> = HashMap::new();
        loop {
            let brokers = images.get().brokers.clone();
            tasks.retain(|id, (known, _)| brokers.get(id).is_some_and(|now| **now == *known));
            self.reached.lock().retain(|(id, _), _| tasks.contains_key(id));
            for broker in brokers.values().filter(|broker| broker.is_active() && broker.id != own) {
                tasks.entry(broker.id).or_insert_with(|| {
                    let task = Task::start("broker-port", self.clone().keep_current(broker.clone()));
                    (BrokerRegistration::clone(broker), task)
                });
            }
            images.until(|image| !Arc::ptr_eq(&image.brokers, &brokers)).await;
        }
    }

    async fn keep_current(self: Arc<Self>, broker: Arc<BrokerRegistration>) {
        let mut backoff = BACKOFF;
        loop {
            if let Some(address) = self.reach(&broker).await {
                self.reached.lock().insert((broker.id, broker.epoch), address);
                backoff.reset();
                sleep(REFRESH).await;
            } else {
                // The broker may have been killed just now. Its check still needs the address.
                sleep(backoff.next_wait()).await;
                self.forget(broker.id, broker.epoch);
            }
        }
    }

    /// Returns the address of the first listener that accepts a connection.
    async fn reach(&self, broker: &BrokerRegistration) -> Option<SocketAddr> {
        let named = self.listener.as_deref().and_then(|name| broker.listener(name));
        for at in named.map_or(&broker.listeners[..], std::slice::from_ref) {
            if let Ok(contact) = contact(None, &at.host, at.port, CONNECT_TIMEOUT, &self.options).await {
                return Some(contact.socket());
            }
        }
        None
    }
}
