//! The state that all connections to one peer share. After a failure, probes watch the peer until it answers.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ottla_service::Task;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{
    Address, Outage, PeerId, PeerOptions,
    outage::{End, History},
    setup::Setup,
    socket::NETWORK_TIMEOUT,
};
use crate::BufferPool;

/// Time between two probes of a peer that does not answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A node at an address.
pub(super) struct Target {
    pub(super) id: Option<PeerId>,
    pub(super) address: Address,
    pub(super) history: Mutex<History>,
    /// The IP address that last seemed to belong to another node. New connections begin with the next one.
    pub(super) suspect: Mutex<Option<SocketAddr>>,
    /// Each login at this peer holds a clone while it waits for this node's token or ticket.
    pub(super) credential_waits: Arc<()>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "{id} at {}", host_and_port(&self.address)),
            None => write!(f, "the node at {}", host_and_port(&self.address)),
        }
    }
}

pub(super) fn host_and_port((host, port): &Address) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl Target {
    pub(super) fn new(id: Option<PeerId>, address: Address) -> Arc<Self> {
        Arc::new(Self {
            id,
            address,
            history: Mutex::default(),
            suspect: Mutex::default(),
            credential_waits: Arc::default(),
        })
    }

    /// True if the host is not an IP address.
    pub(super) fn has_name(&self) -> bool {
        self.address.0.parse::<IpAddr>().is_err()
    }

    /// Records a response.
    pub(super) fn succeeded(&self) {
        self.history.lock().succeeded(Instant::now());
    }

    /// Records a request without a response. Only the probes decide, because the request itself may be the
    /// cause.
    pub(super) fn failed(self: &Arc<Self>, options: &PeerOptions) {
        let is_reported = options.network.cluster_id.is_some() && !options.is_optional;
        if is_reported && self.history.lock().failed(Instant::now()) {
            let options = PeerOptions { user: None, metrics: Arc::default(), ..options.clone() };
            Task::start("peer-probes", self.clone().watch(options)).detach();
        }
    }

    /// Sends probes until the peer answers or is not needed. Logs the start and the end of an outage.
    async fn watch(self: Arc<Self>, options: PeerOptions) {
        let began = Instant::now();
        let mut has_warned = false;
        let end = loop {
            sleep(PROBE_INTERVAL).await;
            let listing = options.network.listing(&self);
            if let Some(end) = self.history.lock().end(listing, Instant::now()) {
                break end;
            }
            if let Some(Outage { duration, cause }) = self.probe(&options).await
                && !std::mem::replace(&mut has_warned, true)
            {
                warn!(
                    "Cannot reach {self} for {} s: {cause}. Check that the node runs, that its name has the \
                     right address, and that firewalls allow the connection",
                    duration.as_secs()
                );
            }
        };
        match end {
            _ if !has_warned => {}
            End::Reached => info!("Reached {self} again after {} s", began.elapsed().as_secs()),
            End::Unneeded => info!("Stopped probing {self}: this node no longer needs that connection"),
        }
    }

    /// Connects once. Returns the outage if it deserves a warning.
    async fn probe(&self, options: &PeerOptions) -> Option<Outage> {
        let setup = Setup::new(self, options, BufferPool::new(0), NETWORK_TIMEOUT);
        let Err(error) = setup.for_requests().await else {
            self.succeeded();
            return None;
        };
        let listing = options.network.listing(self);
        self.history.lock().probed(&error, listing, Instant::now())
    }
}
