//! Chooses the nodes that this node compares its clock with (its witnesses), and requests their time.

use std::collections::BTreeMap;

use ottla_clock::ClockReading;
use ottla_codec::messages::OttlaNetworkRequest;
use ottla_metadata::Image;
use ottla_net::peer::{Peer, PeerError, PeerId};
use ottla_report::network::NodeView;
use ottla_types::{Clock as _, Millis, NodeId};

use super::NetworkWatch;
use crate::controller::{ActiveController, describe_quorum, registered_endpoint};

/// Maximum number of brokers that one node compares its clock with.
const MAX_BROKERS: usize = 4;

/// Another node that this node compares its clock with.
pub(super) struct Witness {
    pub(super) id: PeerId,
    peer: Peer,
}

/// The result of a request for a node's time.
pub(super) enum TimeResponse {
    Time(ClockReading),
    /// The node runs Kafka and is not the active controller, so it cannot report its time.
    NoTime,
    /// There was no usable response.
    NoResponse,
}

impl NetworkWatch {
    /// True if the cluster has another node that this one could ask, running or not.
    pub(super) fn knows_others(&self, image: &Image) -> bool {
        let config = &self.context.config;
        let voters = config.quorum.voters.iter().map(|voter| &voter.id);
        let is_other = |id: &NodeId| *id != config.node_id;
        voters.chain(image.controllers.keys()).any(is_other)
            || (config.is_broker && image.brokers.keys().any(is_other))
    }

    /// Returns the other controllers.
    pub(super) fn other_controllers(&self) -> Vec<Witness> {
        let config = &self.context.config;
        let image = self.context.image.get();
        let voters = config.quorum.voters.iter();
        let mut nodes: BTreeMap<_, _> = voters.map(|voter| (voter.id, (&*voter.host, voter.port))).collect();
        if nodes.is_empty() {
            let address = |id| registered_endpoint(config, &image, id).map(|at| (id, (&*at.host, at.port)));
            nodes.extend(image.controllers.keys().copied().filter_map(address));
        }
        nodes.remove(&config.node_id);
        self.controllers.retain(|id| nodes.contains_key(id));
        let witnesses = nodes.into_iter().map(|(node, (host, port))| {
            let id = PeerId::Controller(node);
            Witness { id, peer: self.controllers.to(node, id, host, port) }
        });
        witnesses.collect()
    }

    /// Returns the other controllers and, if this node is a broker, the brokers that follow it in id order. A
    /// node without the broker role cannot authenticate to brokers.
    pub(super) fn witnesses(&self, controller: &ActiveController) -> Vec<Witness> {
        let config = &self.context.config;
        let mut nodes = self.other_controllers();
        // If no other controller is known, use the active one. This happens before metadata version 3.7, in
        // which controllers do not register.
        let leader = controller.access().leader.borrow().clone();
        if let Some(address) = leader
            && nodes.is_empty()
        {
            let id = PeerId::Controller(address.id);
            nodes
                .push(Witness { id, peer: self.controllers.separate(Some(id), &address.host, address.port) });
        }
        if !config.is_broker {
            return nodes;
        }
        let image = self.context.image.get();
        let ids = || image.alive_brokers().filter(|it| !it.in_controlled_shutdown).map(|it| it.id);
        // Start with the next higher broker id and wrap around. Skip nodes that are already witnesses as
        // controllers.
        let ring = ids().filter(|id| *id > config.node_id).chain(ids().filter(|id| *id < config.node_id));
        let candidates = ring.filter(|id| nodes.iter().all(|known| known.id.node() != *id));
        let chosen: Vec<_> = candidates.take(MAX_BROKERS).collect();
        self.brokers.retain(|id| chosen.contains(id));
        for id in chosen {
            let peer = self.brokers.to_broker(&image, id, &config.listeners.to_brokers);
            nodes.extend(peer.map(|peer| Witness { id: PeerId::Broker(id), peer }));
        }
        nodes
    }

    /// Returns a node's view (the state of its clock and its unreachable peers) and the monotonic time at
    /// which the request was sent, or `None` if the node refused the request.
    pub(super) async fn ask_view(&self, witness: &Witness) -> Result<Option<(NodeView, Millis)>, PeerError> {
        let mut sent = Millis(0);
        let request = |_| {
            // The connection is open at this point, so its setup does not count toward the round trip.
            sent = self.context.clock.ticks();
            OttlaNetworkRequest::default().with_node_id(self.context.config.node_id)
        };
        let (_, response) = witness.peer.request(0..=0, request).await?;
        let view = serde_json::from_slice::<[NodeView; 1]>(&response.views).ok();
        Ok(view.filter(|[view]| view.id == witness.id.node()).map(|[view]| (view, sent)))
    }

    /// Asks a node for its time.
    pub(super) async fn ask_time(&self, witness: &Witness) -> TimeResponse {
        let clock = &self.context.clock;
        let (view, sent) = match self.ask_view(witness).await {
            Ok(Some(response)) => response,
            Err(PeerError::Unsupported { .. }) => {
                return self.ask_kafka(witness).await.map_or(TimeResponse::NoTime, TimeResponse::Time);
            }
            Ok(None) | Err(_) => return TimeResponse::NoResponse,
        };
        let now = clock.ticks();
        let reading = ClockReading::new(sent, now, Millis(view.machine_ms), view.confirmed_ms.map(Millis));
        reading.map_or(TimeResponse::NoResponse, TimeResponse::Time)
    }

    /// Reads the clock of an active Kafka controller. In DescribeQuorum, the leader reports its current time
    /// as its own last caught-up timestamp.
    async fn ask_kafka(&self, witness: &Witness) -> Option<ClockReading> {
        let PeerId::Controller(id) = witness.id else { return None };
        let sent = self.context.clock.ticks();
        let (_, response) = witness.peer.request(1..=2, |_| describe_quorum()).await.ok()?;
        let state = response.topics.first()?.partitions.first().filter(|state| state.leader_id.0 == id)?;
        let own = state.current_voters.iter().filter(|voter| voter.replica_id.0 == id);
        let wall_ms = own.map(|voter| voter.last_caught_up_timestamp).max().filter(|ms| *ms > 0)?;
        ClockReading::new(sent, self.context.clock.ticks(), Millis(wall_ms), None)
    }
}
