//! The table of what this node knows about the process of each other broker (ADR 0011).
//!
//! Two connections to a broker fill the table. [`neighbours`] keeps the one over which a broker sends probes,
//! and [`ports`] keeps the one on which a controller sends nothing. They cannot be the same connection: a
//! process that is killed with an unread probe resets it, and only an orderly close proves the end.
//!
//! Three rules read the table. `responses` delays Metadata, [`presence`](crate::presence) fences a killed
//! broker, and [`standing`](crate::standing) does not count such a broker as silent.

pub mod neighbours;
pub(crate) mod ports;
mod probes;
mod responses;

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, ImageCell};
use ottla_net::peer::Contact;
use ottla_service::Task;
use ottla_types::NodeId;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

pub use self::probes::ProbedConnection;

/// Time for which Metadata responses still list a lost broker.
const LINGER: Duration = Duration::from_secs(5);

/// One run of a broker's process: broker id and broker epoch.
pub type Process = (NodeId, i64);

/// The health of the other brokers.
pub struct PeerHealth {
    image: Arc<ImageCell>,
    table: Mutex<HashMap<Process, Health>>,
    /// Notified when a broker is no longer missing.
    found: Notify,
}

/// The facts about one process.
#[derive(Default)]
struct Health {
    /// The probes of the connection to it, while that is open.
    probes: Option<Arc<probes::Line>>,
    /// A controller's latest idle connection to it, which may have ended.
    idle: Option<Arc<Contact>>,
    /// Time at which it was lost, until it answers or the controller decides about it.
    missing: Option<Instant>,
    /// True if it has closed its connection in order, and its port has then refused. A firewall can refuse
    /// connections, too, but it resets the open ones. Later silence changes nothing, because the address of a
    /// container vanishes soon after its process.
    has_ended: bool,
    /// Time at which this node learned that it was fenced after its loss.
    gone: Option<Instant>,
}

impl Health {
    fn has_just_gone(&self) -> bool {
        self.gone.is_some_and(|at| at.elapsed() < LINGER)
    }

    fn is_needed(&self) -> bool {
        self.probes.is_some() || self.idle.is_some() || self.missing.is_some() || self.has_just_gone()
    }
}

impl PeerHealth {
    /// Creates an empty table. `image` shows the controller's decisions.
    pub fn new(image: Arc<ImageCell>) -> Self {
        Self { image, table: Mutex::default(), found: Notify::new() }
    }

    /// Notes that the connection to a broker was lost, or that its port refuses connections.
    pub fn missing(&self, process: Process) {
        self.update(process, |health| _ = health.missing.get_or_insert_with(Instant::now));
    }

    /// Notes that a broker has answered, or that the controller has decided about it.
    pub fn found(&self, process: Process) {
        self.update(process, |health| {
            health.has_ended = false;
            if health.missing.take().is_some() {
                self.found.notify_waiters();
            }
        });
    }

    /// Notes that a broker was fenced because it was lost.
    pub fn gone(&self, process: Process) {
        self.update(process, |health| health.gone = Some(Instant::now()));
    }

    /// True if the process has ended, and the controller has not fenced it.
    pub(crate) fn has_ended(&self, process: Process) -> bool {
        self.holds(process, |health| health.has_ended)
    }

    fn holds(&self, process: Process, fact: impl FnOnce(&Health) -> bool) -> bool {
        self.table.lock().get(&process).is_some_and(fact)
    }

    fn update(&self, process: Process, change: impl FnOnce(&mut Health)) {
        let mut table = self.table.lock();
        change(table.entry(process).or_default());
        table.retain(|_, health| health.is_needed());
    }

    /// Runs the task from `start` for each unfenced broker but `own`, until that broker is fenced, restarts
    /// or moves.
    async fn watch_brokers(&self, own: NodeId, start: impl Fn(&Arc<BrokerRegistration>) -> Option<Task>) {
        let mut images = self.image.watch();
        let mut tasks: HashMap<NodeId, (Arc<BrokerRegistration>, Option<Task>)> = HashMap::new();
        loop {
            let brokers = images.get().brokers.clone();
            tasks.retain(|id, (known, _)| {
                let now = brokers.get(id);
                now.is_some_and(|now| {
                    !now.fenced && now.epoch == known.epoch && now.listeners == known.listeners
                })
            });
            for broker in brokers.values().filter(|broker| !broker.fenced && broker.id != own) {
                tasks.entry(broker.id).or_insert_with(|| (broker.clone(), start(broker)));
            }
            images.until(|image| !Arc::ptr_eq(&image.brokers, &brokers)).await;
        }
    }
}
