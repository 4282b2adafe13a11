//! Detects killed brokers, so that the controller need not wait for the end of their sessions.
//!
//! The active controller knows over which connection a broker's last heartbeat came. When that connection
//! closes, the controller connects to the broker's own listener. If the port refuses the connection, the
//! broker is lost and is fenced at once. If the broker accepts the connection, the broker is alive, and is
//! fenced only if its session expires. The controller keeps this second connection open until the next
//! heartbeat. If that connection closes, the controller checks the broker again.
//!
//! A new active controller connects to all brokers, because some may have died together with its predecessor.

use std::{io, sync::Arc, time::Duration};

use ottla_controller_core::{Command, Controller};
use ottla_metadata::{Endpoint, ImageCell};
use ottla_net::peer::{Contact, contact};
use ottla_raft::{Handle, PeerConnections, SubmitError};
use ottla_service::{Task, spawn_job};
use ottla_types::{Clock, Millis, NodeId};
use parking_lot::Mutex;
use tracing::{debug, info};

/// Timeout for connecting to a broker.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between two checks for a new heartbeat while the connection to a broker lasts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Wait before the next attempt after a connection has ended. A process that ends does not close all its
/// sockets at once.
const RETRY: Duration = Duration::from_millis(5);

/// Records which connection each broker's heartbeats use. If that connection closes, the broker has probably
/// stopped.
pub trait BrokerConnections: Send + Sync + 'static {
    /// Records that a heartbeat of `broker`, with this broker epoch, came over `connection`.
    fn heartbeat(&self, connection: u64, broker: NodeId, epoch: i64);

    /// True if the connection of the broker's last heartbeat is open.
    fn is_connected(&self, broker: NodeId) -> bool;
}

/// Ignores heartbeats.
impl BrokerConnections for () {
    fn heartbeat(&self, _: u64, _: NodeId, _: i64) {}

    fn is_connected(&self, _: NodeId) -> bool {
        // The connections are unknown, so every broker counts as connected.
        true
    }
}

/// Detects lost brokers.
pub struct Presence {
    /// Id of this node. A broker on this node ends together with the controller and is not checked.
    node_id: NodeId,
    quorum: Handle<Controller>,
    image: Arc<ImageCell>,
    clock: Arc<dyn Clock>,
    /// `inter.broker.listener.name`. If this node does not know that name, all listeners of a broker are
    /// checked.
    listener: Option<String>,
    /// Connections of the last heartbeats, with the broker epochs.
    connections: Mutex<PeerConnections<i64>>,
}

impl Presence {
    /// Starts to watch the brokers. `listener` is `inter.broker.listener.name`, if this node knows it.
    pub fn new(
        node_id: NodeId,
        quorum: Handle<Controller>,
        image: Arc<ImageCell>,
        clock: Arc<dyn Clock>,
        listener: Option<String>,
    ) -> Arc<Self> {
        let presence =
            Arc::new(Self { node_id, quorum, image, clock, listener, connections: Mutex::default() });
        Task::start("broker-presence", presence.clone().check_all_in_new_terms()).detach();
        presence
    }

    /// Reports that a connection of the controller listener has ended.
    pub fn closed(self: &Arc<Self>, connection: u64) {
        // If the quorum's leader used this connection, the voters start an election.
        self.quorum.connection_closed(connection);
        let Some((broker, epoch)) = self.connections.lock().closed(connection) else { return };
        let since = self.clock.ticks();
        let presence = self.clone();
        debug!("The connection of the last heartbeat of broker {broker} was closed");
        spawn_job(async move { presence.check(broker, epoch, since).await });
    }

    /// Checks every broker whenever this controller becomes the active one. Connections of an earlier term
    /// prove nothing: a broker closes its connection when another controller becomes active. If the network
    /// was cut, an old connection may still look open.
    async fn check_all_in_new_terms(self: Arc<Self>) {
        let mut status = self.quorum.status();
        let mut last = None;
        // An error means that the quorum's driver has stopped.
        while let Ok(term) =
            status.wait_for(|now| now.is_active && Some(now.epoch) != last).await.map(|now| now.epoch)
        {
            last = Some(term);
            *self.connections.lock() = PeerConnections::default();
            let since = self.clock.ticks();
            let image = self.image.get();
            for known in image.alive_brokers().filter(|known| known.id != self.node_id) {
                let presence = self.clone();
                let broker = known.id;
                let epoch = known.epoch;
                spawn_job(async move { presence.check(broker, epoch, since).await });
            }
        }
    }

    /// Reports the broker to the controller if its port refuses connections. Returns early after a new
    /// heartbeat.
    async fn check(&self, broker: NodeId, epoch: i64, since: Millis) {
        loop {
            let endpoints = self.endpoints_to_check(broker, epoch);
            if endpoints.is_empty() {
                return;
            }
            match connect(&endpoints).await {
                Some(Ok(contact)) => {
                    if tokio::time::timeout(CHECK_INTERVAL, contact.lost()).await.is_ok() {
                        tokio::time::sleep(RETRY).await;
                    }
                }
                // A process that is ending may accept a connection and reset it.
                Some(Err(e)) if e.kind() == io::ErrorKind::ConnectionReset => tokio::time::sleep(RETRY).await,
                Some(Err(e)) => {
                    debug!("Broker {broker} sends no heartbeats and cannot be reached: {e}");
                    return;
                }
                None => break,
            }
        }
        if self.endpoints_to_check(broker, epoch).is_empty() {
            return;
        }
        info!("Broker {broker} is gone: its connection was closed and its port refuses connections");
        // The controller decides whether the broker is fenced. The metadata shows its decision.
        while let Err(SubmitError::Busy) =
            self.quorum.submit(Command::BrokerLost { id: broker, epoch, since }).await
        {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns the endpoints to check. Empty if the broker needs no check: it is connected again, fenced or
    /// replaced, or this controller is not active any more.
    fn endpoints_to_check(&self, broker: NodeId, epoch: i64) -> Vec<Endpoint> {
        if self.is_connected(broker) || !self.quorum.status().borrow().is_active {
            return Vec::new();
        }
        match self.image.get().broker(broker) {
            Some(known) if known.epoch == epoch && known.is_active() => {
                let own = self.listener.as_deref().and_then(|name| known.listener(name));
                own.map_or_else(|| known.listeners.clone(), |own| vec![own.clone()])
            }
            _ => Vec::new(),
        }
    }
}

/// Connects to the first endpoint that does not refuse. Returns `None` if all refuse. After another error,
/// such as a timeout, it is unknown whether the broker is alive.
async fn connect(endpoints: &[Endpoint]) -> Option<io::Result<Contact>> {
    // Nothing is sent over these connections, so they need neither TLS nor a login.
    let security = Arc::default();
    for at in endpoints {
        match contact(&at.host, at.port, CONNECT_TIMEOUT, &security).await {
            Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => {}
            outcome => return Some(outcome),
        }
    }
    None
}

impl BrokerConnections for Presence {
    fn heartbeat(&self, connection: u64, broker: NodeId, epoch: i64) {
        // A replaced process may still send heartbeats, with its old epoch.
        if self.image.get().broker(broker).is_some_and(|known| known.epoch == epoch) {
            self.connections.lock().heard(connection, broker, epoch);
        }
    }

    fn is_connected(&self, broker: NodeId) -> bool {
        self.connections.lock().get(broker).is_some()
    }
}
