//! Detects killed brokers, so that the controller need not wait for their sessions to expire.
//!
//! A broker counts as lost only if all three of these signs are present:
//!
//! 1. The connection that carried its last heartbeat has ended.
//! 2. Its machine has closed the controller's idle connection in an orderly way (FIN).
//! 3. Its port refuses a new connection.
//!
//! A firewall can cause the first and third signs, but not the second, because it resets connections. If any
//! sign is missing, the broker is not fenced until its session expires.
//!
//! A proxy that restarts causes all three signs for a broker that is still running. The controller therefore
//! relies on session timeouts alone once any node has connected through a proxy, and always for Kafka's
//! brokers, whose requests do not reveal a proxy.
//!
//! A new active controller checks all brokers, because some may have died together with its predecessor.

use std::{
    io,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_config::BrokerConfig;
use ottla_controller_core::{BrokerLossEvidence, Command, Controller};
use ottla_metadata::ImageCell;
use ottla_net::peer::{LivenessConnection, PeerOptions};
use ottla_raft::{Handle, PeerConnections, SubmitError};
use ottla_service::{Task, spawn_job};
use ottla_types::{Clock, LeaderEpoch, Millis, NodeId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::{debug, info};

use crate::health::{PeerHealth, idle_connections::IdleConnections};

/// Interval between checks for a new heartbeat while a broker is suspected of having exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before the next attempt after a connection has ended, because an exiting process does not close all
/// its sockets at once.
const RETRY: Duration = Duration::from_millis(5);

/// Records which connection each broker's heartbeats use. If that connection closes, the broker has probably
/// stopped.
pub trait BrokerConnections: Send + Sync + 'static {
    /// Records that a heartbeat of `broker`, with this broker epoch, came over `connection`.
    fn heartbeat(&self, connection: u64, broker: NodeId, epoch: i64);

    /// True if the connection of the broker's last heartbeat is open.
    fn is_connected(&self, broker: NodeId) -> bool;

    /// Records that a node has connected through a proxy, which has this address.
    fn record_proxy(&self, _proxy: IpAddr) {}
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
pub struct BrokerLossDetector {
    /// Id of this node. A broker on this node exits together with the controller, so it is not checked.
    node_id: NodeId,
    quorum: Handle<Controller>,
    image: Arc<ImageCell>,
    clock: Arc<dyn Clock>,
    /// The controller's idle connections to the brokers' ports, which provide the second and third signs.
    idle_connections: Arc<IdleConnections>,
    /// Connections of the last heartbeats, with the broker epochs.
    connections: Mutex<PeerConnections<i64>>,
    /// True once a node has connected through a proxy.
    has_proxy: AtomicBool,
}

/// A broker process that may have exited.
#[derive(Clone, Copy)]
struct Suspect {
    id: NodeId,
    epoch: i64,
    /// When the check began.
    since: Millis,
    /// The quorum's epoch at that time.
    term: LeaderEpoch,
}

impl BrokerLossDetector {
    /// Starts to watch the brokers. `peers` has the settings for connections to them.
    pub fn new(
        config: &BrokerConfig,
        quorum: Handle<Controller>,
        image: Arc<ImageCell>,
        clock: Arc<dyn Clock>,
        peers: PeerOptions,
        health: Arc<PeerHealth>,
    ) -> Arc<Self> {
        let node_id = config.node_id;
        let idle_connections =
            Arc::new(IdleConnections::new(config.listeners.inter_broker.clone(), peers, health));
        Task::start("broker-ports", idle_connections.clone().run(node_id)).detach();
        let connections = Mutex::default();
        let has_proxy = AtomicBool::new(false);
        let detector =
            Arc::new(Self { node_id, quorum, image, clock, idle_connections, connections, has_proxy });
        Task::start("broker-presence", detector.clone().check_all_in_new_terms()).detach();
        detector
    }

    /// Reports that a connection of the controller listener has ended.
    pub fn on_connection_closed(self: &Arc<Self>, connection: u64) {
        // If the quorum's leader used this connection, the voters start an election.
        self.quorum.connection_closed(connection);
        let Some((id, epoch)) = self.connections.lock().record_close(connection) else { return };
        debug!("The connection of the last heartbeat of broker {id} was closed");
        let term = self.quorum.status().borrow().epoch;
        spawn_job(self.clone().check_suspect(Suspect { id, epoch, since: self.clock.ticks(), term }));
    }

    /// Checks every broker whenever this controller becomes active. Connections from an earlier term prove
    /// nothing: a broker closes its connection when another controller becomes active, and after a network
    /// partition an old connection may still look open.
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
            for registration in image.alive_brokers().filter(|registration| registration.id != self.node_id) {
                let suspect = Suspect { id: registration.id, epoch: registration.epoch, since, term };
                spawn_job(self.clone().check_suspect(suspect));
            }
        }
    }

    /// Reports the broker to the controller if its process has exited. Returns early after a new heartbeat.
    async fn check_suspect(self: Arc<Self>, suspect: Suspect) {
        while self.is_still_suspected(suspect) {
            let Some(closed) = self.closed_by_broker(suspect).await else { continue };
            match self.idle_connections.connect(closed.socket()).await {
                // An exiting process may accept a connection and then reset it.
                Ok(connection) => drop(timeout(CHECK_INTERVAL, connection.lost()).await),
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => {}
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => return self.report(suspect).await,
                Err(e) => {
                    return debug!("Broker {} sends no heartbeats and cannot be reached: {e}", suspect.id);
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Returns the idle connection once the broker has closed it in an orderly way, or `None` after
    /// [`CHECK_INTERVAL`].
    async fn closed_by_broker(&self, suspect: Suspect) -> Option<Arc<LivenessConnection>> {
        let deadline = Instant::now() + CHECK_INTERVAL;
        if let Some(idle) = self.idle_connections.get((suspect.id, suspect.epoch))
            && timeout_at(deadline, idle.lost()).await.is_ok()
            && idle.was_closed_by_peer()
        {
            return Some(idle);
        }
        sleep_until(deadline).await;
        None
    }

    /// Reports the lost broker to the controller, whose decision then appears in the metadata.
    async fn report(&self, suspect: Suspect) {
        let Suspect { id, epoch, since, .. } = suspect;
        // Discard the evidence, so that a wrong conclusion is not drawn from it a second time.
        self.idle_connections.forget((id, epoch));
        if !self.is_still_suspected(suspect) {
            return;
        }
        info!("Broker {id} is gone: its heartbeats have ended, and its port refuses connections");
        let lost = Command::BrokerLost { id, epoch, since, evidence: BrokerLossEvidence::RefusedConnection };
        while let Err(SubmitError::Busy) = self.quorum.submit(lost.clone()).await {
            sleep(RETRY).await;
        }
    }

    /// True while the broker is still suspected. False if it has reconnected, was fenced or was replaced, if
    /// this controller's term is over, or if a proxy makes the signs unreliable.
    fn is_still_suspected(&self, suspect: Suspect) -> bool {
        let status = self.quorum.status().borrow().clone();
        let image = self.image.load();
        status.is_active
            && status.epoch == suspect.term
            && !self.has_proxy.load(Ordering::Acquire)
            && !self.is_connected(suspect.id)
            && image
                .broker(suspect.id)
                .is_some_and(|registration| registration.epoch == suspect.epoch && registration.is_active())
    }
}

impl BrokerConnections for BrokerLossDetector {
    fn heartbeat(&self, connection: u64, broker: NodeId, epoch: i64) {
        // A replaced process may still send heartbeats, with its old epoch.
        if self.image.get().broker(broker).is_some_and(|registration| registration.epoch == epoch) {
            self.connections.lock().record_message(connection, broker, epoch);
        }
    }

    fn is_connected(&self, broker: NodeId) -> bool {
        self.connections.lock().get(broker).is_some()
    }

    fn record_proxy(&self, proxy: IpAddr) {
        if !self.has_proxy.swap(true, Ordering::AcqRel) {
            info!(
                "A node connects through a proxy at {proxy}. This controller cannot tell a restart of the proxy \
                 from a broker that has exited, so it fences a killed broker only after \
                 broker.session.timeout.ms"
            );
        }
    }
}
