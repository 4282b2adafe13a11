//! A table of what this node knows about whether each other broker's process is still running (ADR 0011).
//!
//! The operating system closes the connections of a killed broker at once, long before its session expires.
//! Ottla uses that to fail over quickly. The table has one entry for each run of a broker's process
//! ([`BrokerIncarnation`]), and two modules fill it, each from its own connection:
//!
//! - On a broker, [`neighbors`] sends small requests (*probes*) to the other brokers. It marks one as
//!   *missing* when the connection is lost, until it responds again or the controller fences it. If the
//!   connection was closed in an orderly way (FIN) and the port then refuses new ones, the process has
//!   provably *ended*.
//! - On a controller, `idle_connections` keeps a connection on which nothing is sent. It cannot use the
//!   probed connection, because killing a process that has an unread probe resets the connection, and a reset
//!   proves nothing, since a firewall can cause it too.
//!
//! Three modules read the table. `responses` delays Metadata responses that would name a missing broker as a
//! leader. [`presence`](crate::presence) makes the controller fence a killed broker.
//! [`connectivity`](crate::connectivity), which decides whether this broker is isolated, does not count the
//! silence of an ended process as a network failure.

pub(crate) mod idle_connections;
pub mod neighbors;
mod probes;
mod responses;

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, ImageCell};
use ottla_net::peer::LivenessConnection;
use ottla_service::Task;
use ottla_types::NodeId;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

pub use self::probes::ProbedConnection;

/// How long Metadata responses keep listing a lost broker.
const LINGER: Duration = Duration::from_secs(5);

/// One run of a broker's process: broker id and broker epoch.
pub type BrokerIncarnation = (NodeId, i64);

/// The health of the other brokers.
pub struct PeerHealth {
    image: Arc<ImageCell>,
    table: Mutex<HashMap<BrokerIncarnation, Health>>,
    /// Notified when a broker is no longer missing, that is, when [`Self::clear_missing`] ends a loss of
    /// contact.
    missing_cleared: Notify,
}

/// What is known about one process.
#[derive(Default)]
struct Health {
    /// The probe state of the connection to the process, while that connection is open.
    probes: Option<Arc<probes::ProbeState>>,
    /// This controller's latest idle connection to the process, which may have been closed.
    idle: Option<Arc<LivenessConnection>>,
    /// When contact was lost. Cleared once the process responds or the controller has handled the loss.
    missing_since: Option<Instant>,
    /// True if the process closed its connection in an orderly way and its port then refused a new one. A
    /// firewall can refuse connections too, but it resets the open ones. Later timeouts do not clear this
    /// flag, because a container's address disappears soon after its process exits.
    has_ended: bool,
    /// When this node learned that the lost broker was fenced.
    fenced_at: Option<Instant>,
}

impl Health {
    fn was_recently_fenced(&self) -> bool {
        self.fenced_at.is_some_and(|at| at.elapsed() < LINGER)
    }

    fn is_needed(&self) -> bool {
        self.probes.is_some()
            || self.idle.is_some()
            || self.missing_since.is_some()
            || self.was_recently_fenced()
    }
}

impl PeerHealth {
    /// Creates an empty table. `image` shows the controller's decisions.
    pub fn new(image: Arc<ImageCell>) -> Self {
        Self { image, table: Mutex::default(), missing_cleared: Notify::new() }
    }

    /// Records that the connection to a broker was lost, or that its port refuses connections.
    pub fn mark_missing(&self, process: BrokerIncarnation) {
        self.update(process, |health| _ = health.missing_since.get_or_insert_with(Instant::now));
    }

    /// Records that a broker has responded, or that the controller has handled its loss.
    pub fn clear_missing(&self, process: BrokerIncarnation) {
        self.update(process, |health| {
            health.has_ended = false;
            if health.missing_since.take().is_some() {
                self.missing_cleared.notify_waiters();
            }
        });
    }

    /// Records that a broker was fenced because it was lost.
    pub fn mark_fenced(&self, process: BrokerIncarnation) {
        self.update(process, |health| health.fenced_at = Some(Instant::now()));
    }

    /// True if the process has exited, but the controller has not fenced it yet.
    pub(crate) fn has_ended(&self, process: BrokerIncarnation) -> bool {
        self.holds(process, |health| health.has_ended)
    }

    fn holds(&self, process: BrokerIncarnation, predicate: impl FnOnce(&Health) -> bool) -> bool {
        self.table.lock().get(&process).is_some_and(predicate)
    }

    fn update(&self, process: BrokerIncarnation, change: impl FnOnce(&mut Health)) {
        let mut table = self.table.lock();
        change(table.entry(process).or_default());
        table.retain(|_, health| health.is_needed());
    }

    /// Runs the task that `start` returns for each unfenced broker except `own`, until that broker is fenced,
    /// restarts or changes its listeners.
    async fn watch_brokers(&self, own: NodeId, start: impl Fn(&Arc<BrokerRegistration>) -> Option<Task>) {
        let mut images = self.image.watch();
        let mut tasks: HashMap<NodeId, (Arc<BrokerRegistration>, Option<Task>)> = HashMap::new();
        loop {
            let brokers = images.get().brokers.clone();
            tasks.retain(|id, (watched, _)| {
                let now = brokers.get(id);
                now.is_some_and(|now| {
                    !now.fenced && now.epoch == watched.epoch && now.listeners == watched.listeners
                })
            });
            for broker in brokers.values().filter(|broker| !broker.fenced && broker.id != own) {
                tasks.entry(broker.id).or_insert_with(|| (broker.clone(), start(broker)));
            }
            images.until(|image| !Arc::ptr_eq(&image.brokers, &brokers)).await;
        }
    }
}
