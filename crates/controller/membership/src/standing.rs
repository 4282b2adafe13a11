//! Drives this broker's standing: probes silent brokers, and steps aside when it is cut off (ADR 0048).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_codec::{
    messages::{ApiVersionsRequest, DescribeClusterRequest},
    text::wire,
};
use ottla_metadata::{Image, ImageCell};
use ottla_net::peer::{Connections, Peer, PeerError, PeerOptions, PeerSecurity};
use ottla_replica_manager::{OtherBroker, ReachReport, ReplicaManager, STANDING_TAG, SharedStanding};
use ottla_service::Task;
use ottla_types::{NodeId, Offset, millis};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, info, warn};

use crate::Losses;

/// Longest time that a probe waits without progress. Then the next probe opens a new connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Padding of a probe, which the response repeats. It exceeds Ethernet's usual MTU, so that a probe fails
/// where records do. More padding would delay probes on slow links.
const PADDING: &[u8] = &[0; 1_500];

/// Parts of a broker that its standing depends on.
pub struct StandingParts {
    /// This broker's replicas, which share the standing.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata image that this node has applied.
    pub image: Arc<ImageCell>,
    /// Knows the brokers whose processes have ended.
    pub losses: Arc<Losses>,
    /// Settings of connections to the inter-broker listener.
    pub peers: PeerOptions,
    /// The protection of those connections without the login. `None` if they need no login.
    pub without_login: Option<Arc<PeerSecurity>>,
    /// Ends the requests that wait. Called when this broker has stepped aside.
    pub end_requests: Box<dyn Fn() + Send + Sync>,
}

/// Starts to keep the standing up to date. The task sleeps until the cluster has a second broker.
pub fn start(parts: StandingParts) -> Task {
    Task::start("standing", async move {
        parts.image.watch().until(|image| image.brokers.len() > 1).await;
        let options = PeerOptions { request_timeout: PROBE_TIMEOUT, ..parts.peers.clone() };
        let without_login = parts.without_login.clone().map(|security| {
            Connections::new(PeerOptions { security, is_optional: true, ..options.clone() }, 0)
        });
        let connections = Connections::new(options, 0);
        let (asked, failures, probes, report) = Default::default();
        Driver { parts, connections, without_login, asked, failures, probes, report }.run().await;
    })
}

/// The result of [`probe`].
type Probed = Result<bool, PeerError>;

/// The connection that a probe uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Usual,
    WithoutLogin,
}

struct Driver {
    parts: StandingParts,
    connections: Connections<NodeId>,
    without_login: Option<Connections<NodeId>>,
    /// The probes in flight.
    asked: BTreeSet<(NodeId, Way)>,
    /// The brokers whose last usual probe has failed. Their connections stay, because a login may go on.
    failures: BTreeMap<NodeId, PeerError>,
    probes: FuturesUnordered<BoxFuture<'static, (NodeId, Way, Probed)>>,
    /// The last report that the heartbeats were told of.
    report: ReachReport,
}

impl Driver {
    async fn run(mut self) {
        let mut ticks = interval(millis(SharedStanding::TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.tick(),
                Some((id, way, probed)) = self.probes.next() => self.note(id, way, probed),
            }
            self.publish();
        }
    }

    fn tick(&mut self) {
        let image = self.parts.image.get();
        let others = self.others(&image);
        let replicas = &self.parts.replicas;
        let node = replicas.node();
        let mut rules = replicas.standing().rules.lock();
        let due = rules.tick(replicas.standing().now(), image.position.offset, &others);
        if is_left_out(node, image.alive_brokers().map(|broker| broker.id).collect()) {
            rules.seen_fenced(node);
        }
        let newer_than = if rules.is_in_doubt() { image.position.offset } else { Offset::MAX };
        drop(rules);
        self.failures.retain(|id, _| image.broker(*id).is_some());
        let is_needed = |id: &NodeId| {
            due.contains(id) || self.asked.contains(&(*id, Way::Usual)) || self.failures.contains_key(id)
        };
        self.connections.retain(is_needed);
        if let Some(connections) = &self.without_login {
            connections.retain(is_needed);
        }
        for id in due {
            if self.may_wait_for_login(&image, id) {
                self.send(&image, id, Way::WithoutLogin, Offset::MAX);
            }
            self.send(&image, id, Way::Usual, newer_than);
        }
    }

    /// True if a probe without a login should tell a slow login from silence. Kafka answers no such probe. A
    /// broker that has stepped aside needs the login, to learn whether it is fenced.
    fn may_wait_for_login(&self, image: &Image, id: NodeId) -> bool {
        let is_slow = match self.failures.get(&id) {
            Some(PeerError::Refused(_)) => false,
            Some(_) => true,
            None => self.asked.contains(&(id, Way::Usual)),
        };
        is_slow && !self.parts.replicas.is_aside() && image.broker(id).is_some_and(|it| it.runs_ottla())
    }

    /// Sends a probe, unless one is in flight on that connection.
    fn send(&mut self, image: &Image, id: NodeId, way: Way, newer_than: Offset) {
        let connections = match way {
            Way::Usual => Some(&self.connections),
            Way::WithoutLogin => self.without_login.as_ref(),
        };
        let config = self.parts.replicas.config();
        if let Some(peer) = connections.and_then(|it| it.to_broker(image, id, &config.listeners.to_brokers))
            && self.asked.insert((id, way))
        {
            let sent = probe(peer, self.parts.replicas.node(), newer_than);
            self.probes.push(sent.map(move |probed| (id, way, probed)).boxed());
        }
    }

    fn others(&self, image: &Image) -> Vec<OtherBroker> {
        let StandingParts { replicas, losses, .. } = &self.parts;
        let responses = replicas.leader_responses();
        let others = image.brokers.values().filter(|broker| broker.id != replicas.node());
        others
            .map(|broker| OtherBroker {
                id: broker.id,
                epoch: broker.epoch,
                is_fenced: broker.fenced,
                has_ended: losses.has_ended(broker.id, broker.epoch),
                fetched: responses.get(&broker.id).copied(),
            })
            .collect()
    }

    fn note(&mut self, id: NodeId, way: Way, probed: Probed) {
        self.asked.remove(&(id, way));
        if way == Way::Usual {
            self.failures.remove(&id);
        }
        match probed {
            Ok(shows_fenced) => {
                let mut rules = self.parts.replicas.standing().rules.lock();
                rules.answered(id);
                if shows_fenced {
                    rules.seen_fenced(id);
                }
            }
            Err(error) => {
                debug!("Broker {id} did not answer a probe: {error}");
                if way == Way::Usual {
                    self.failures.insert(id, error);
                }
            }
        }
    }

    /// Puts the decisions of the rules into effect.
    fn publish(&mut self) {
        let standing = self.parts.replicas.standing();
        let report = standing.rules.lock().report();
        if report.unreachable != self.report.unreachable {
            self.report = report;
            standing.report_changed.notify_one();
        }
        let node = self.parts.replicas.node();
        let aside = standing.rules.lock().aside();
        match (aside, standing.set_aside(aside.is_some())) {
            (Some(why), false) => {
                warn!(
                    "Broker {node} steps aside: it has no session with the controller, and {why}. It is not ready, \
                     and closes the connections of clients. Check the network between this node and the others"
                );
                (self.parts.end_requests)();
            }
            (None, true) => info!("Broker {node} serves clients again"),
            _ => {}
        }
    }
}

/// Asks a broker for a sign of life. Returns true if its metadata has an offset above `newer_than`, and shows
/// `node` as fenced. Kafka's brokers answer both requests, too.
async fn probe(peer: Peer, node: NodeId, newer_than: Offset) -> Probed {
    let mut request = ApiVersionsRequest::default()
        .with_client_software_name(wire("ottla"))
        .with_client_software_version(wire(env!("CARGO_PKG_VERSION")));
    request.unknown_tagged_fields.insert(STANDING_TAG, Bytes::from_static(PADDING));
    let (_, versions) = peer.ask(3..=3, |_| request).await?;
    // The epoch of the features is the offset of the broker's image.
    if versions.finalized_features_epoch <= newer_than {
        return Ok(false);
    }
    let cluster = peer.ask(0..=0, |_| DescribeClusterRequest::default()).await;
    Ok(cluster.is_ok_and(|(_, it)| is_left_out(node, it.brokers.iter().map(|one| one.broker_id.0).collect())))
}

/// True if clients can go to unfenced brokers, and `node` is none of them.
fn is_left_out(node: NodeId, unfenced: Vec<NodeId>) -> bool {
    !unfenced.is_empty() && !unfenced.contains(&node)
}
