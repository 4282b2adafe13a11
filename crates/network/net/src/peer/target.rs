//! The state that all connections to one peer share.
//!
//! A failed request does not prove that the peer is unreachable. After a failure, a background task therefore
//! probes the peer until it responds, and logs the beginning and the end of an outage.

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
    outage::{PeerHistory, ProbeStopReason},
    setup::Setup,
    socket::NETWORK_TIMEOUT,
};
use crate::BufferPool;

/// Time between two probes of a peer that does not answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A peer, identified by its address and, if known, its id.
pub(super) struct Target {
    pub(super) id: Option<PeerId>,
    pub(super) address: Address,
    pub(super) history: Mutex<PeerHistory>,
    /// The resolved address that most recently seemed to belong to a different node. New connections try the
    /// next address first.
    pub(super) suspect: Mutex<Option<SocketAddr>>,
    /// Counts the authentications to this peer that are waiting for this node's OAuth token or Kerberos
    /// ticket. Each of them holds a clone.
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

    /// True if the host is a host name, rather than an IP address.
    pub(super) fn has_host_name(&self) -> bool {
        self.address.0.parse::<IpAddr>().is_err()
    }

    /// Records a response.
    pub(super) fn record_response(&self) {
        self.history.lock().record_response(Instant::now());
    }

    /// Records a request that got no response, and starts probing if necessary. Only the probes decide
    /// whether the peer is unreachable, because the request itself may have caused the failure.
    pub(super) fn record_failure(self: &Arc<Self>, options: &PeerOptions) {
        let is_reported = options.network.cluster_id.is_some() && !options.is_optional;
        if is_reported && self.history.lock().record_failure(Instant::now()) {
            let options = PeerOptions { user: None, metrics: Arc::default(), ..options.clone() };
            Task::start("peer-probes", self.clone().watch(options)).detach();
        }
    }

    /// Probes the peer until it responds or is no longer needed. Logs the beginning and the end of an outage.
    async fn watch(self: Arc<Self>, options: PeerOptions) {
        let began = Instant::now();
        let mut has_warned = false;
        let end = loop {
            sleep(PROBE_INTERVAL).await;
            let status = options.network.metadata_status(&self);
            if let Some(end) = self.history.lock().try_stop_probing(status, Instant::now()) {
                break end;
            }
            if let Some(Outage { duration, cause }) = self.probe(&options).await
                && !std::mem::replace(&mut has_warned, true)
            {
                warn!(
                    "Cannot reach {self} for {} s: {cause}. Check that the node is running, that its host \
                     name resolves to the right address, and that firewalls allow the connection",
                    duration.as_secs()
                );
            }
        };
        match end {
            _ if !has_warned => {}
            ProbeStopReason::Reached => info!("Reached {self} again after {} s", began.elapsed().as_secs()),
            ProbeStopReason::Unneeded => {
                info!("Stopped probing {self}: this node no longer needs that connection")
            }
        }
    }

    /// Makes one connection attempt. Returns the outage if a warning should be logged for it.
    async fn probe(&self, options: &PeerOptions) -> Option<Outage> {
        let setup = Setup::new(self, options, BufferPool::new(0), NETWORK_TIMEOUT);
        let Err(error) = setup.for_requests().await else {
            self.record_response();
            return None;
        };
        let status = options.network.metadata_status(self);
        self.history.lock().record_failed_probe(&error, status, Instant::now())
    }
}
