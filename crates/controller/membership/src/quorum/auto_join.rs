//! Implements `controller.quorum.auto.join.enable` (KIP-1186): a controller that is not a voter asks the
//! quorum's leader to add it.
//!
//! After a disk replacement, there is still a voter with this node id and the old disk's directory id. This
//! node does not request its removal, because such a request could also remove this node's own successor. The
//! leader replaces that voter by itself once it has gone silent.

use std::time::Duration;

use ottla_codec::{
    messages::{AddRaftVoterRequest, add_raft_voter_request::Listener},
    text::wire,
};
use ottla_controller_core::Controller;
use ottla_net::peer::{Peer, PeerError, PeerId};
use ottla_raft::{Handle, QuorumView};
use ottla_service::Task;
use ottla_types::{ErrorCode, NodeId};
use tracing::{debug, info};

use super::transport::Identity;

/// Minimum time between two requests, in milliseconds: the minimum election timeout.
const MIN_INTERVAL_MS: i32 = 80;

/// Timing of the requests to the leader.
pub struct JoinTiming {
    /// Time between two requests.
    interval: Duration,
    /// Timeout that the leader applies to a request.
    timeout_ms: i32,
}

impl JoinTiming {
    /// `fetch_timeout_ms` is `controller.quorum.fetch.timeout.ms`, which may be 0. This node follows the
    /// leader for that time before it asks. `timeout_ms` is `controller.quorum.request.timeout.ms`.
    pub fn new(fetch_timeout_ms: i32, timeout_ms: i32) -> Self {
        let interval = u64::from(fetch_timeout_ms.max(MIN_INTERVAL_MS).unsigned_abs());
        Self { interval: Duration::from_millis(interval), timeout_ms }
    }
}

/// True if another node leads, the voters can change, and none of them has this node id.
fn may_join(quorum: &QuorumView, node_id: NodeId) -> bool {
    quorum.kraft_version > 0
        && quorum.leader.is_some_and(|leader| leader != node_id)
        && quorum.voters.iter().all(|voter| voter.id != node_id)
}

/// Starts to ask the leader to make this node a voter whenever it is not one. Ends with the quorum's driver.
pub fn start(identity: Identity, quorum: Handle<Controller>, timing: JoinTiming) -> Task {
    Task::start("raft-auto-join", join(identity, quorum, timing))
}

async fn join(identity: Identity, quorum: Handle<Controller>, timing: JoinTiming) {
    let connections = identity.connections();
    let status = quorum.status();
    loop {
        tokio::time::sleep(timing.interval).await;
        if status.has_changed().is_err() {
            return;
        }
        let view = quorum.quorum();
        if !may_join(&view, identity.node_id) {
            // Close the connection, because this node will probably send no request for a long time.
            connections.retain(|()| false);
            continue;
        }
        let Some(leader) = view.voters.iter().find(|voter| Some(voter.id) == view.leader) else { continue };
        let Some(endpoint) = identity.choose_endpoint(&leader.endpoints) else { continue };
        let peer = connections.to((), PeerId::Controller(leader.id), &endpoint.host, endpoint.port);
        match request_to_join(&peer, &identity, timing.timeout_ms).await {
            Ok((ErrorCode::NONE, _)) => info!("The quorum's leader accepted this controller as a voter"),
            Ok((code, why)) => debug!("The quorum's leader refused to change the voters: {code} {why}"),
            Err(error) => debug!("The quorum's leader did not answer the request to join: {error}"),
        }
    }
}

/// Sends AddRaftVoter for this node, and returns the response's error code and message.
async fn request_to_join(
    peer: &Peer,
    identity: &Identity,
    timeout_ms: i32,
) -> Result<(ErrorCode, String), PeerError> {
    let listener = |endpoint: &ottla_raft::VoterEndpoint| {
        Listener::default()
            .with_name(wire(&endpoint.name))
            .with_host(wire(&endpoint.host))
            .with_port(endpoint.port)
    };
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(Some(wire(&identity.cluster_id)))
        .with_timeout_ms(timeout_ms)
        .with_voter_id(identity.node_id)
        .with_voter_directory_id(identity.directory_id)
        .with_listeners(identity.endpoints.iter().map(listener).collect())
        .with_ack_when_committed(false);
    // Since version 1, the leader may answer before the change is committed.
    let (_, response) = peer.request::<AddRaftVoterRequest>(1..=1, |_| request).await?;
    Ok((
        ErrorCode(response.error_code),
        response.error_message.map(|why| why.to_string()).unwrap_or_default(),
    ))
}

#[cfg(test)]
mod tests {
    use ottla_raft::ReplicaView;
    use ottla_types::Millis;
    use uuid::Uuid;

    use super::*;

    fn quorum(kraft_version: i16, voters: &[(NodeId, u128)]) -> QuorumView {
        let voter = |(id, directory): &(NodeId, u128)| ReplicaView {
            id: *id,
            directory_id: Uuid::from_u128(*directory),
            log_end: -1,
            last_fetch: Millis(-1),
            last_caught_up: Millis(-1),
            endpoints: Vec::new(),
        };
        let voters = voters.iter().map(voter).collect();
        QuorumView { leader: Some(1), kraft_version, voters, ..QuorumView::default() }
    }

    #[test]
    fn joins_only_when_no_voter_has_its_node_id() {
        assert!(may_join(&quorum(1, &[(1, 10), (2, 20)]), 3));
        assert!(!may_join(&quorum(1, &[(1, 10), (3, 29)]), 3));
    }

    #[test]
    fn pauses_between_two_requests() {
        let interval = |fetch_timeout_ms| JoinTiming::new(fetch_timeout_ms, 1000).interval.as_millis();
        assert_eq!([0, 79, 81, 2000].map(interval), [80, 80, 81, 2000]);
    }

    #[test]
    fn asks_nothing_without_a_leader_or_with_static_voters() {
        assert!(!may_join(&quorum(0, &[(1, 0)]), 3));
        assert!(!may_join(&QuorumView { leader: None, ..quorum(1, &[(1, 10)]) }, 3));
        assert!(!may_join(&QuorumView { leader: Some(3), ..quorum(1, &[(1, 10)]) }, 3));
        assert!(!may_join(&QuorumView::default(), 3), "no quorum is known yet");
    }
}
