//! Handles OttlaNetwork requests from other nodes and from operators.
//!
//! The response contains a *view* ([`NodeView`]): the state of this node's clock, and the peers that it
//! cannot reach. An operator, whose request has a negative node id, also gets the views of the other
//! controllers.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use ottla_codec::messages::{OttlaNetworkRequest, OttlaNetworkResponse};
use ottla_net::peer::{PeerId, PeerState};
use ottla_report::network::{NodeView, UnreachablePeer};
use ottla_types::Clock as _;
use tokio::time::timeout;

use super::NetworkWatch;

/// Timeout for fetching a controller's view. After that, the response to the operator omits that view.
const VIEW_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of unreachable peers in a view. Further ones are left out.
const MAX_UNREACHABLE: usize = 1000;

impl NetworkWatch {
    /// Answers a request that the caller has authorized.
    pub fn answer(self: Arc<Self>, request: OttlaNetworkRequest) -> BoxFuture<'static, OttlaNetworkResponse> {
        Box::pin(async move {
            let mut views = vec![self.view()];
            if request.node_id < 0 {
                // Include the controllers' views, because operators can usually reach only the brokers.
                let controllers = self.other_controllers();
                let requests =
                    controllers.iter().map(|controller| timeout(VIEW_TIMEOUT, self.ask_view(controller)));
                let responses = join_all(requests).await;
                // Leave out each controller whose request timed out, failed or was refused.
                views.extend(responses.into_iter().filter_map(|response| Some(response.ok()?.ok()??.0)));
            }
            OttlaNetworkResponse::default().with_views(serde_json::to_vec(&views).unwrap_or_default().into())
        })
    }

    fn view(&self) -> NodeView {
        let clock = &self.context.clock;
        let corrector = clock.corrector();
        let now = clock.ticks();
        let peers = self.context.controllers.network.peers();
        NodeView {
            id: self.context.config.node_id,
            build: Some(self.context.build.clone()),
            machine_ms: clock.machine().at(now).0,
            confirmed_ms: corrector.confirmed().map(|confirmed| confirmed.at(now).0),
            skew_ms: corrector.skew_ms(),
            is_skewed: corrector.is_skewed(),
            unreachable: peers.into_iter().filter_map(unreachable).take(MAX_UNREACHABLE).collect(),
        }
    }
}

fn unreachable(peer: PeerState) -> Option<UnreachablePeer> {
    let outage = peer.outage?;
    let (host, port) = peer.address;
    Some(UnreachablePeer {
        id: peer.id.map(PeerId::node),
        // Only controllers have bootstrap addresses.
        role: peer.id.map_or("controller", PeerId::role).to_owned(),
        address: if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        cause: outage.cause,
        seconds: outage.duration.as_secs(),
    })
}
