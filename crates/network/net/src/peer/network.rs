//! State that all outgoing connections of a node share: the DNS cache, and the reachability of each peer.
//!
//! A peer is another node that this node connects to. Several components connect to the same peer, such as
//! replica fetchers and transaction coordinators, but an outage should be reported only once. [`Network`]
//! therefore keeps one `Target` for each pair of node id and address, in which all those connections record
//! their responses and failures. A bootstrap address has a `Target` without an id.
//!
//! [`Network`] also answers two questions from the cluster metadata:
//!
//! - `has_lost_role`: was the broker fenced or restarted, so that a stalled request to it should fail early?
//! - `metadata_status`: should an unreachable peer be running, so that the operator needs a warning?

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use ottla_metadata::{ControllerRegistration, Endpoint, Image, ImageCell};
use ottla_metrics::{Labels, MetricsSource, MetricsWriter};
use ottla_types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    Address,
    dns::DnsCache,
    outage::{MetadataStatus, Outage},
    target::{Target, host_and_port},
};

/// Maximum number of tracked peers. At the limit, peers without a connection are evicted.
const MAX_PEERS: usize = 4096;

/// The node that a connection must reach, and the kind of its listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerId {
    /// A broker's listener.
    Broker(NodeId),
    /// A controller's listener.
    Controller(NodeId),
}

impl PeerId {
    /// Returns the `node.id`.
    pub fn node(self) -> NodeId {
        match self {
            Self::Broker(id) | Self::Controller(id) => id,
        }
    }

    /// Returns the role, as in `process.roles`.
    pub fn role(self) -> &'static str {
        match self {
            Self::Broker(_) => "broker",
            Self::Controller(_) => "controller",
        }
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role(), self.node())
    }
}

/// The state of a peer, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// `None` for a bootstrap address.
    pub id: Option<PeerId>,
    /// The configured or advertised address.
    pub address: Address,
    /// Time since the last response on any connection. `None` if the peer has never answered.
    pub answered: Option<Duration>,
    /// `None` unless the peer is unreachable.
    pub outage: Option<Outage>,
}

type Targets = BTreeMap<(Option<PeerId>, Address), Arc<Target>>;

/// The peers of one process. The default is for command-line tools, which have no cluster id and therefore
/// neither check the identity of peers nor report outages.
#[derive(Default)]
pub struct Network {
    pub(super) dns: DnsCache,
    /// The names that a `dns_warning` task is currently watching.
    pub(super) watched_names: Mutex<BTreeSet<Arc<str>>>,
    /// `None` if this process is not a node.
    pub(super) cluster_id: Option<Arc<str>>,
    image: Arc<ImageCell>,
    targets: Mutex<Targets>,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

impl Network {
    /// Creates the network of a node. `image` tells which brokers are fenced or have stopped.
    pub fn new(cluster_id: Arc<str>, image: Arc<ImageCell>) -> Self {
        Self { cluster_id: Some(cluster_id), image, ..Self::default() }
    }

    /// Returns the peers that this node has tried to reach, sorted by id and address.
    pub fn peers(&self) -> Vec<PeerState> {
        let now = Instant::now();
        let state = |target: &Arc<Target>| {
            let history = target.history.lock();
            let answered = history.last_response.map(|at| now - at);
            PeerState {
                id: target.id,
                address: target.address.clone(),
                answered,
                outage: history.outage(now),
            }
        };
        self.targets.lock().values().map(state).collect()
    }

    /// Returns the state that all connections to a peer share.
    pub(super) fn target(&self, id: Option<PeerId>, host: &str, port: u16) -> Arc<Target> {
        let mut targets = self.targets.lock();
        if targets.len() >= MAX_PEERS {
            targets.retain(|_, target| Arc::strong_count(target) > 1);
        }
        let entry = targets.entry((id, (host.into(), port)));
        entry.or_insert_with_key(|(id, address)| Target::new(*id, address.clone())).clone()
    }

    /// Returns the broker epoch of a peer. `None` unless the peer is an unfenced broker.
    pub(super) fn epoch_of(&self, id: Option<PeerId>) -> Option<i64> {
        let Some(PeerId::Broker(id)) = id else { return None };
        self.image.load().broker(id).filter(|broker| !broker.fenced).map(|broker| broker.epoch)
    }

    /// True if a broker is fenced, or if another process has replaced the one with `epoch`.
    pub(super) fn has_lost_role(&self, id: Option<PeerId>, epoch: Option<i64>) -> bool {
        let is_broker = self.cluster_id.is_some() && matches!(id, Some(PeerId::Broker(_)));
        is_broker && self.epoch_of(id).is_none_or(|now| epoch.is_some_and(|epoch| epoch != now))
    }

    /// Returns what the metadata says about a peer, which decides whether its failures deserve a warning.
    /// `Gone` suppresses the warning, and `Fenced` suppresses it if the peer's port is closed.
    ///
    /// Kafka's metadata does not show the clean shutdown of a controller, so an Ottla controller announces it
    /// by registering once more, with the nil UUID as its incarnation id (ADR 0046).
    pub(super) fn metadata_status(&self, target: &Target) -> MetadataStatus {
        let image = self.image.get();
        let (host, port) = &target.address;
        let listens =
            |listeners: &[Endpoint]| listeners.iter().any(|at| at.host == *host && at.port == *port);
        if self.is_stopped_controller(&image, &target.address) {
            return MetadataStatus::Gone;
        }
        // This node has never reached the controller, which may therefore have restarted behind a firewall
        // since it announced its shutdown. `Fenced` excuses only a closed port, so timeouts still cause a
        // warning.
        let has_stopped = |node: &ControllerRegistration| {
            let is_meant = target.id == Some(PeerId::Controller(node.id)) || listens(&node.listeners);
            node.incarnation_id.is_nil() && is_meant
        };
        if image.controllers.values().any(|node| has_stopped(node)) {
            return MetadataStatus::Fenced;
        }
        let Some(id) = target.id else {
            // This is a bootstrap address. If it also belongs to a peer with a known id, that peer's `Target`
            // reports the outage, so `Gone` prevents a second warning.
            let is_broker = image.brokers.values().any(|broker| listens(&broker.listeners));
            let is_reported = is_broker || self.fails_with_id(&target.address);
            return if is_reported { MetadataStatus::Gone } else { MetadataStatus::Unlisted };
        };
        // A shutdown from before this node reached the peer proves nothing: the peer may have restarted and
        // be unable to register.
        let has_answered = target.history.lock().last_response.is_some();
        match (id, image.broker(id.node())) {
            (_, Some(broker)) if broker.in_controlled_shutdown && has_answered => MetadataStatus::Gone,
            (PeerId::Controller(_), _) => MetadataStatus::Unlisted,
            (PeerId::Broker(_), Some(broker)) if listens(&broker.listeners) && broker.fenced => {
                MetadataStatus::Fenced
            }
            (PeerId::Broker(_), Some(broker)) if listens(&broker.listeners) => MetadataStatus::Active,
            (PeerId::Broker(_), _) => MetadataStatus::Gone,
        }
    }

    /// True if a controller has responded at this address and has announced its shutdown. If it never
    /// responded, the announcement may be old, because the controller may have restarted and be unable to
    /// register.
    fn is_stopped_controller(&self, image: &Image, address: &Address) -> bool {
        let targets = self.targets.lock();
        let stopped = image.controllers.values().filter(|controller| controller.incarnation_id.is_nil());
        stopped
            .filter_map(|controller| targets.get(&(Some(PeerId::Controller(controller.id)), address.clone())))
            .any(|target| target.history.lock().last_response.is_some())
    }

    /// True if the requests to a known node at this address fail.
    fn fails_with_id(&self, address: &Address) -> bool {
        let targets = self.targets.lock();
        targets.values().any(|it| it.id.is_some() && it.address == *address && it.history.lock().is_failing())
    }
}

impl MetricsSource for Network {
    fn write(&self, text: &mut MetricsWriter) {
        let mut family = text.gauge("ottla_peer_unreachable", "1 while this node cannot reach another node");
        for PeerState { id, address, outage, .. } in self.peers() {
            let role = id.map_or("bootstrap", PeerId::role);
            let peer = id.map_or(-1, PeerId::node);
            let address = host_and_port(&address);
            let labels = Labels::new(&[("role", &role), ("peer", &peer), ("address", &address)]);
            family.sample(&labels, u8::from(outage.is_some()));
        }
    }
}
