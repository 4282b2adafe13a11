//! Detects killed brokers, so that the controller need not wait for the end of their sessions.
//!
//! The active controller knows over which connection a broker's last heartbeat came. When that connection
//! closes, the controller connects to the address at which it has reached the broker before. If the port
//! refuses the connection, the broker is lost. If the broker accepts the connection, the broker is fenced
//! only if its session expires. The controller keeps this second connection open until the next heartbeat. If
//! that connection closes, the controller checks the broker again.
//!
//! A new active controller connects to all brokers, because some may have died together with its predecessor.
//! A refusal without a closed connection may come from a new firewall rule, so a heartbeat gets time to come.

mod ports;

use std::{io, sync::Arc, time::Duration};

use ottla_config::BrokerConfig;
use ottla_controller_core::{Command, Controller, Evidence};
use ottla_metadata::ImageCell;
use ottla_net::peer::PeerOptions;
use ottla_raft::{Handle, PeerConnections, SubmitError};
use ottla_service::{Task, spawn_job};
use ottla_types::{Clock, LeaderEpoch, Millis, NodeId, millis};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use self::ports::ReachedPorts;

/// Time between two checks for a new heartbeat while the connection to a broker lasts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Wait before the next attempt after a connection has ended. A process that ends does not close all its
/// sockets at once.
const RETRY: Duration = Duration::from_millis(5);
/// Number of steps in the wait for a heartbeat. A pause of this process uses up only one step.
const GRACE_STEPS: u32 = 10;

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
    ports: Arc<ReachedPorts>,
    /// Time in which each running broker sends a heartbeat: half of `broker.session.timeout.ms`.
    grace: Duration,
    /// Connections of the last heartbeats, with the broker epochs.
    connections: Mutex<PeerConnections<i64>>,
}

/// A broker's process that may have ended.
#[derive(Clone, Copy)]
struct Suspect {
    id: NodeId,
    epoch: i64,
    /// Begin of the check.
    since: Millis,
    /// The quorum's epoch at that time.
    term: LeaderEpoch,
}

impl Presence {
    /// Starts to watch the brokers. `peers` has the settings for connections to them.
    pub fn new(
        config: &BrokerConfig,
        quorum: Handle<Controller>,
        image: Arc<ImageCell>,
        clock: Arc<dyn Clock>,
        peers: PeerOptions,
    ) -> Arc<Self> {
        let node_id = config.node_id;
        let ports = Arc::new(ReachedPorts::new(config.listeners.inter_broker.clone(), peers));
        Task::start("broker-ports", ports.clone().follow(image.clone(), node_id)).detach();
        let grace = millis(config.broker_session_timeout_ms / 2);
        let presence =
            Arc::new(Self { node_id, quorum, image, clock, ports, grace, connections: Mutex::default() });
        Task::start("broker-presence", presence.clone().check_all_in_new_terms()).detach();
        presence
    }

    /// Reports that a connection of the controller listener has ended.
    pub fn closed(self: &Arc<Self>, connection: u64) {
        // If the quorum's leader used this connection, the voters start an election.
        self.quorum.connection_closed(connection);
        let Some((id, epoch)) = self.connections.lock().closed(connection) else { return };
        debug!("The connection of the last heartbeat of broker {id} was closed");
        let term = self.quorum.status().borrow().epoch;
        spawn_job(self.clone().check(Suspect { id, epoch, since: self.clock.ticks(), term }, true));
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
                let suspect = Suspect { id: known.id, epoch: known.epoch, since, term };
                spawn_job(self.clone().check(suspect, false));
            }
        }
    }

    /// Reports the broker to the controller if its port refuses connections. Returns early after a new
    /// heartbeat. `has_hung_up` is true if the broker has closed a connection.
    async fn check(self: Arc<Self>, suspect: Suspect, mut has_hung_up: bool) {
        let mut steps = 0;
        let mut address = None;
        while self.is_in_doubt(suspect) {
            address = address.or_else(|| self.ports.get(suspect.id, suspect.epoch));
            let Some(address) = address else {
                // A controller that has just started may still reach the broker.
                sleep(self.grace / GRACE_STEPS).await;
                continue;
            };
            match self.ports.connect(address).await {
                Ok(contact) => has_hung_up = timeout(CHECK_INTERVAL, contact.lost()).await.is_ok(),
                // A process that is ending may accept a connection and reset it.
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => has_hung_up = true,
                Err(e) if e.kind() != io::ErrorKind::ConnectionRefused => {
                    return debug!("Broker {} sends no heartbeats and cannot be reached: {e}", suspect.id);
                }
                Err(_) if has_hung_up || self.quorum.has_hung_up(suspect.id) || steps == GRACE_STEPS => {
                    return self.report(suspect).await;
                }
                Err(_) => {
                    steps += 1;
                    self.ports.forget(suspect.id, suspect.epoch);
                    sleep(self.grace / GRACE_STEPS).await;
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Lets the controller decide about the broker. The metadata shows the decision.
    async fn report(&self, suspect: Suspect) {
        let Suspect { id, epoch, since, .. } = suspect;
        // If the guess is wrong, it must not be made again.
        self.ports.forget(id, epoch);
        if !self.is_in_doubt(suspect) {
            return;
        }
        info!("Broker {id} is gone: its heartbeats have ended, and its port refuses connections");
        let lost = Command::BrokerLost { id, epoch, since, evidence: Evidence::RefusedConnection };
        while let Err(SubmitError::Busy) = self.quorum.submit(lost.clone()).await {
            sleep(RETRY).await;
        }
    }

    /// False if the broker is connected again, fenced or replaced, or if this controller's term is over.
    fn is_in_doubt(&self, suspect: Suspect) -> bool {
        let status = self.quorum.status().borrow().clone();
        let image = self.image.load();
        status.is_active
            && status.epoch == suspect.term
            && !self.is_connected(suspect.id)
            && image.broker(suspect.id).is_some_and(|known| known.epoch == suspect.epoch && known.is_active())
    }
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
