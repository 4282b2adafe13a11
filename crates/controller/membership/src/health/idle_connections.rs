//! Keeps an idle TCP connection from this controller to each broker, as evidence of whether the broker's
//! process has exited.
//!
//! The controller fences a killed broker without waiting for its session timeout (see `presence`), but a
//! refused connection can mean either a killed process or a firewall. The way in which an idle connection
//! ends tells them apart, because only the broker's own machine closes it in an orderly way (FIN). Standby
//! controllers keep these connections too, because a broker can die together with the active controller.
//!
//! One task for each broker connects, stores the connection in [`PeerHealth`], and waits until it is lost or
//! is [`REFRESH`] old. It then connects again. If that fails, a connection that the broker has closed stays
//! stored for [`KEEP_CLOSED`], so that `presence` can inspect it, and any other connection is dropped.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use ottla_metadata::BrokerRegistration;
use ottla_net::peer::{LivenessConnection, PeerOptions, contact};
use ottla_service::Task;
use ottla_types::{Backoff, NodeId};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{BrokerIncarnation, PeerHealth};

/// Timeout for connecting to a broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Age at which a connection is replaced, because a TLS listener closes a silent connection after 30 s.
const REFRESH: Duration = Duration::from_secs(20);
/// Time that an exiting process needs to close all its sockets.
const EXIT_DELAY: Duration = Duration::from_millis(500);
/// Minimum time for which a closed connection is kept as evidence, unless a new one succeeds. A controller
/// election may have to finish before the evidence is used.
const KEEP_CLOSED: Duration = Duration::from_secs(10);
/// Backoff after a failed attempt to connect.
const BACKOFF: Backoff = Backoff::from_millis(500, 60_000);

/// Keeps a connection to each unfenced broker.
pub(crate) struct IdleConnections {
    /// `inter.broker.listener.name`. If a broker has no such listener, all its listeners are tried.
    listener: Option<String>,
    options: PeerOptions,
    health: Arc<PeerHealth>,
}

/// Forgets the connection to a process when its task ends.
struct ForgetOnDrop<'a>(&'a IdleConnections, BrokerIncarnation);

impl Drop for ForgetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.forget(self.1);
    }
}

impl IdleConnections {
    pub(crate) fn new(listener: Option<String>, options: PeerOptions, health: Arc<PeerHealth>) -> Self {
        // Nothing is sent over these connections, so they need neither TLS nor authentication.
        Self { listener, options: PeerOptions { security: Arc::default(), ..options }, health }
    }

    /// Returns the latest connection to a process, which may have been closed.
    pub(crate) fn get(&self, process: BrokerIncarnation) -> Option<Arc<LivenessConnection>> {
        self.health.table.lock().get(&process)?.idle.clone()
    }

    /// Forgets a connection until the broker is reached again.
    pub(crate) fn forget(&self, process: BrokerIncarnation) {
        self.health.update(process, |it| it.idle = None);
    }

    /// Connects to an address without a DNS lookup.
    pub(crate) async fn connect(&self, address: SocketAddr) -> io::Result<LivenessConnection> {
        contact(None, &address.ip().to_string(), address.port(), CONNECT_TIMEOUT, &self.options).await
    }

    /// Runs one task for each unfenced Ottla broker except `own`.
    pub(crate) async fn run(self: Arc<Self>, own: NodeId) {
        // Only Ottla's brokers support mirrors, so that feature identifies them.
        let start = |broker: &Arc<BrokerRegistration>| {
            broker
                .supports_mirrors()
                .then(|| Task::start("broker-port", self.clone().keep_current(broker.clone())))
        };
        self.health.watch_brokers(own, start).await;
    }

    /// Keeps an idle connection to one broker's process, and replaces it when it is lost or gets too old.
    async fn keep_current(self: Arc<Self>, broker: Arc<BrokerRegistration>) {
        let process = (broker.id, broker.epoch);
        let _forget = ForgetOnDrop(&self, process);
        let mut backoff = BACKOFF;
        let mut held_until = Instant::now();
        loop {
            if let Some(contact) = self.connect_to_broker(&broker).await {
                self.hold_connection(process, Arc::new(contact)).await;
                held_until = Instant::now();
                backoff.reset();
            } else {
                // Drop an open connection that cannot be replaced. The broker would close it for being idle,
                // which would look as if the process had exited.
                let is_closed = self.get(process).is_some_and(|old| old.was_closed_by_peer());
                if !is_closed || held_until.elapsed() > KEEP_CLOSED {
                    self.forget(process);
                }
                sleep(backoff.next_wait()).await;
            }
        }
    }

    /// Stores the broker's new connection, and returns when it is time to replace it.
    async fn hold_connection(&self, process: BrokerIncarnation, contact: Arc<LivenessConnection>) {
        self.health.update(process, |it| it.idle = Some(contact.clone()));
        let began = Instant::now();
        let _ = timeout(REFRESH, contact.lost()).await;
        // After an orderly close, wait until the process has closed its listener too. Otherwise the next
        // connection could succeed, replace this evidence, and then be reset, which proves nothing. In the
        // other cases, the delay only limits the connection rate.
        let since = if contact.was_closed_by_peer() { Instant::now() } else { began };
        sleep_until(since + EXIT_DELAY).await;
    }

    /// Returns a connection to the first listener that accepts one.
    async fn connect_to_broker(&self, broker: &BrokerRegistration) -> Option<LivenessConnection> {
        let named = self.listener.as_deref().and_then(|name| broker.listener(name));
        for at in named.map_or(&broker.listeners[..], std::slice::from_ref) {
            if let Ok(contact) = contact(None, &at.host, at.port, CONNECT_TIMEOUT, &self.options).await {
                return Some(contact);
            }
        }
        None
    }
}
