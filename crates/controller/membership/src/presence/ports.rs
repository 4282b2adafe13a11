//! This controller's idle connections to the brokers' current processes.
//!
//! The end of such a connection tells a process that has ended from a firewall: only the broker's machine
//! closes it in order. Standby controllers connect, too, because a broker can die together with the active
//! controller.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, ImageCell};
use ottla_net::peer::{Contact, PeerOptions, contact};
use ottla_service::Task;
use ottla_types::{Backoff, NodeId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Timeout for connecting to a broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a connection is replaced. A listener with TLS closes a silent connection after 30 s.
const REFRESH: Duration = Duration::from_secs(20);
/// Time in which a process that is ending closes all its sockets.
const ENDING: Duration = Duration::from_millis(500);
/// Minimum time for which a closed connection is kept, unless a new one succeeds. An election may come first.
const KEEP_CLOSED: Duration = Duration::from_secs(10);
/// Wait after a failed attempt.
const BACKOFF: Backoff = Backoff::from_millis(500, 60_000);

/// Keeps a connection to each unfenced broker.
pub(super) struct ReachedPorts {
    /// `inter.broker.listener.name`. If a broker has no such listener, all its listeners are tried.
    listener: Option<String>,
    options: PeerOptions,
    /// The latest connections by broker id and broker epoch.
    reached: Mutex<HashMap<(NodeId, i64), Arc<Contact>>>,
}

impl ReachedPorts {
    pub(super) fn new(listener: Option<String>, options: PeerOptions) -> Self {
        // Nothing is sent over these connections, so they need neither TLS nor a login.
        let options = PeerOptions { security: Arc::default(), ..options };
        Self { listener, options, reached: Mutex::default() }
    }

    /// Returns the latest connection to the broker's process with this epoch. It may have ended.
    pub(super) fn get(&self, broker: NodeId, epoch: i64) -> Option<Arc<Contact>> {
        self.reached.lock().get(&(broker, epoch)).cloned()
    }

    /// Forgets a connection until the broker is reached again.
    pub(super) fn forget(&self, broker: NodeId, epoch: i64) {
        self.reached.lock().remove(&(broker, epoch));
    }

    /// Connects to an address, without a lookup.
    pub(super) async fn connect(&self, address: SocketAddr) -> io::Result<Contact> {
        contact(None, &address.ip().to_string(), address.port(), CONNECT_TIMEOUT, &self.options).await
    }

    /// Keeps one task for each unfenced broker of Ottla except `own`.
    pub(super) async fn follow(self: Arc<Self>, image: Arc<ImageCell>, own: NodeId) {
        let mut images = image.watch();
        let mut tasks: HashMap<NodeId, (BrokerRegistration, Task)> = HashMap::new();
        loop {
            let brokers = images.get().brokers.clone();
            tasks.retain(|id, (known, _)| brokers.get(id).is_some_and(|now| **now == *known));
            self.reached.lock().retain(|(id, _), _| tasks.contains_key(id));
            let others = brokers.values().filter(|broker| broker.is_active() && broker.id != own);
            // Only Ottla's brokers have this feature.
            for broker in others.filter(|broker| broker.knows_mirrors()) {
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
        let mut held_until = Instant::now();
        loop {
            if let Some(contact) = self.reach(&broker).await {
                self.hold(&broker, Arc::new(contact)).await;
                held_until = Instant::now();
                backoff.reset();
            } else {
                // An open connection that cannot be replaced would be closed for its silence.
                let is_closed = self.get(broker.id, broker.epoch).is_some_and(|old| old.was_closed_by_peer());
                if !is_closed || held_until.elapsed() > KEEP_CLOSED {
                    self.forget(broker.id, broker.epoch);
                }
                sleep(backoff.next_wait()).await;
            }
        }
    }

    /// Replaces the broker's connection, and returns when the next one is due.
    async fn hold(&self, broker: &BrokerRegistration, contact: Arc<Contact>) {
        self.reached.lock().insert((broker.id, broker.epoch), contact.clone());
        let began = Instant::now();
        let _ = timeout(REFRESH, contact.lost()).await;
        // A process that is ending would reset the next connection, and that proves nothing. After a reset,
        // the wait only limits the rate of connections.
        let since = if contact.was_closed_by_peer() { Instant::now() } else { began };
        sleep_until(since + ENDING).await;
    }

    /// Returns a connection to the first listener that accepts one.
    async fn reach(&self, broker: &BrokerRegistration) -> Option<Contact> {
        let named = self.listener.as_deref().and_then(|name| broker.listener(name));
        for at in named.map_or(&broker.listeners[..], std::slice::from_ref) {
            if let Ok(contact) = contact(None, &at.host, at.port, CONNECT_TIMEOUT, &self.options).await {
                return Some(contact);
            }
        }
        None
    }
}
