//! A broker's background task that finds out which other brokers it can reach, and makes it fence itself when
//! it is isolated from the cluster (ADR 0048).
//!
//! An isolated broker would otherwise keep serving stale metadata, so that its clients would never move to
//! the new leaders. To *fence itself* means that it reports itself as not ready and closes client
//! connections. It does so when its session with the controller has expired and there is a further sign, such
//! as another broker's metadata showing it as fenced.
//!
//! The rules are in the state behind [`SharedConnectivity`], and this task does their I/O in a loop:
//!
//! 1. On each tick, it tells the state when each leader last answered a fetch, and gets back the brokers to
//!    probe. There are none while fetches and heartbeats get responses.
//! 2. It sends each of them a *probe*, which is a padded ApiVersions request, and passes the result to the
//!    state. While this broker's heartbeats fail, a probe also checks whether the other broker's metadata is
//!    newer and shows this broker as fenced.
//! 3. It wakes the heartbeat task if the list of unreachable brokers (the *report*) has changed, so that the
//!    controller can move leaders, and it starts or ends self-fencing.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_codec::{
    messages::{ApiVersionsRequest, DescribeClusterRequest},
    text::wire,
};
use ottla_metadata::{Image, ImageCell};
use ottla_net::peer::{Connections, Peer, PeerError, PeerOptions};
use ottla_replica_manager::{
    CONNECTIVITY_TAG, ReachabilityReport, ReplicaManager, SharedConnectivity, is_only_others_unfenced,
};
use ottla_service::Task;
use ottla_types::{NodeId, Offset, millis};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, info, warn};

use crate::{PeerHealth, quorum::Quorum};

/// How long a probe waits without progress. After that, the next probe opens a new connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Padding of a probe, which the response echoes. It makes the probe exceed Ethernet's usual MTU, so that the
/// probe fails on a link that drops large packets, as records would. More padding would delay probes on slow
/// links.
const PADDING: &[u8] = &[0; 1_500];

/// The components of a broker that the connectivity check needs.
pub struct ConnectivityContext {
    /// This broker's replica manager, which holds the shared connectivity state.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata image that this node has applied.
    pub image: Arc<ImageCell>,
    /// Knows which brokers' processes have exited.
    pub health: Arc<PeerHealth>,
    /// Settings of connections to the inter-broker listener.
    pub peers: PeerOptions,
    /// The metadata quorum, if this node is a controller.
    pub quorum: Option<Arc<dyn Quorum>>,
    /// Aborts the pending requests. Called when this broker has fenced itself.
    pub end_requests: Box<dyn Fn() + Send + Sync>,
}

/// Starts tracking this broker's connectivity. The task sleeps until the cluster has a second broker.
pub fn start(context: ConnectivityContext) -> Task {
    Task::start("connectivity", async move {
        context.image.watch().until(|image| image.brokers.len() > 1).await;
        let options = PeerOptions { request_timeout: PROBE_TIMEOUT, ..context.peers.clone() };
        // The responses to probes are small, so no buffers are kept for large ones.
        let connections = Connections::new(options, 0);
        let (in_flight, failures, probes, report) = Default::default();
        Driver { context, connections, in_flight, failures, probes, report }.run().await;
    })
}

/// The result of [`probe`].
type ProbeResult = Result<bool, PeerError>;

struct Driver {
    context: ConnectivityContext,
    connections: Connections<NodeId>,
    /// The brokers with a probe in flight.
    in_flight: BTreeSet<NodeId>,
    /// The brokers whose last probe failed. Their connections are kept, because authentication may still be
    /// in progress.
    failures: BTreeSet<NodeId>,
    probes: FuturesUnordered<BoxFuture<'static, (NodeId, ProbeResult)>>,
    /// The last report for which the heartbeat task was notified.
    report: ReachabilityReport,
}

impl Driver {
    async fn run(mut self) {
        let mut ticks = interval(millis(SharedConnectivity::TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.tick(),
                Some((id, probed)) = self.probes.next() => self.on_probe_result(id, probed),
            }
            self.publish();
        }
    }

    /// Advances the connectivity state, closes connections that are no longer needed, and sends the probes
    /// that are due.
    fn tick(&mut self) {
        let image = self.context.image.get();
        let responses = self.context.replicas.leader_responses();
        let last_fetch_response = |id| responses.get(&id).copied();
        let has_ended = |id, epoch| self.context.health.has_ended((id, epoch));
        let replicas = &self.context.replicas;
        let node = replicas.node();
        let mut state = replicas.connectivity().state.lock();
        let due =
            state.tick_with(replicas.connectivity().now(), node, &image, &has_ended, &last_fetch_response);
        if state.heartbeats_are_failing()
            && let Some(quorum) = &self.context.quorum
        {
            // On a controller node, whether the broker counts as isolated also depends on which voters it
            // reaches.
            let voters: Vec<NodeId> = quorum.view().voters.iter().map(|voter| voter.id).collect();
            state.set_voters(node, &voters);
        }
        // Probes check whether this broker is fenced only while its own heartbeats fail.
        let newer_than = if state.heartbeats_are_failing() { image.position.offset } else { Offset::MAX };
        drop(state);
        self.failures.retain(|id| image.broker(*id).is_some());
        self.connections
            .retain(|id| due.contains(id) || self.in_flight.contains(id) || self.failures.contains(id));
        for id in due {
            self.send_probe(&image, id, newer_than);
        }
    }

    /// Sends a probe, unless one is in flight.
    fn send_probe(&mut self, image: &Image, id: NodeId, newer_than: Offset) {
        let replicas = &self.context.replicas;
        let Some(peer) = self.connections.to_broker(image, id, &replicas.config().listeners.to_brokers)
        else {
            return;
        };
        // A probe that waits for this broker's own OAuth token or Kerberos ticket counts as answered, because
        // a slow identity provider does not make the other broker unreachable. This does not apply while this
        // broker is self-fenced, because it then needs a real response to learn whether the controller has
        // fenced it.
        if peer.waits_for_credential() && !replicas.is_self_fenced() {
            replicas.connectivity().state.lock().on_probe_response(id);
        }
        if self.in_flight.insert(id) {
            self.probes
                .push(probe(peer, replicas.node(), newer_than).map(move |probed| (id, probed)).boxed());
        }
    }

    /// Passes the result of a probe to the connectivity state.
    fn on_probe_result(&mut self, id: NodeId, probed: ProbeResult) {
        self.in_flight.remove(&id);
        self.failures.remove(&id);
        match probed {
            Ok(shows_fenced) => {
                let mut state = self.context.replicas.connectivity().state.lock();
                state.on_probe_response(id);
                if shows_fenced {
                    state.record_fenced_by(id);
                }
            }
            Err(error) => {
                debug!("Broker {id} did not answer a probe: {error}");
                self.failures.insert(id);
            }
        }
    }

    /// Acts on the connectivity state: notifies the heartbeat task of a changed report, and starts or ends
    /// self-fencing.
    fn publish(&mut self) {
        let connectivity = self.context.replicas.connectivity();
        let report = connectivity.state.lock().report();
        if report != self.report {
            self.report = report;
            connectivity.report_changed.notify_one();
        }
        let node = self.context.replicas.node();
        let self_fence_reason = connectivity.state.lock().self_fence_reason();
        // `set_self_fenced` returns the previous state, so only a change is acted on.
        match (self_fence_reason, connectivity.set_self_fenced(self_fence_reason.is_some())) {
            (Some(why), false) => {
                warn!(
                    "Broker {node} has fenced itself: it has no session with the controller, and {why}. It \
                     reports itself as not ready and closes client connections. Check the network between \
                     this node and the others"
                );
                (self.context.end_requests)();
            }
            (None, true) => info!("Broker {node} serves clients again"),
            _ => {}
        }
    }
}

/// Checks that a broker is alive. Returns true if its metadata has an offset above `newer_than` and shows
/// `node` as fenced. Kafka's brokers support both requests too.
async fn probe(peer: Peer, node: NodeId, newer_than: Offset) -> ProbeResult {
    let mut request = ApiVersionsRequest::default()
        .with_client_software_name(wire("ottla"))
        .with_client_software_version(wire(env!("CARGO_PKG_VERSION")));
    request.unknown_tagged_fields.insert(CONNECTIVITY_TAG, Bytes::from_static(PADDING));
    let (_, versions) = peer.request(3..=3, |_| request).await?;
    // The finalized features epoch is the offset of the broker's metadata image.
    if versions.finalized_features_epoch <= newer_than {
        return Ok(false);
    }
    let cluster = peer.request(0..=0, |_| DescribeClusterRequest::default()).await;
    Ok(cluster.is_ok_and(|(_, it)| {
        is_only_others_unfenced(node, it.brokers.iter().map(|one| one.broker_id.0).collect())
    }))
}
