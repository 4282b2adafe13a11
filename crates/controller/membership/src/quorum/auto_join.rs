//! `controller.quorum.auto.join.enable` (KIP-1186): a controller that is no voter asks the quorum's leader to
//! add it to the voters.
//!
//! If the disk was replaced, the voter with this node id has the directory id of the old disk. The controller
//! first asks the leader to remove that voter.

use std::time::Duration;

use ottla_codec::{
    messages::{AddRaftVoterRequest, RemoveRaftVoterRequest, add_raft_voter_request::Listener},
    text::wire,
};
use ottla_controller_core::Controller;
use ottla_net::peer::{Peer, PeerError};
use ottla_raft::{Handle, QuorumView};
use ottla_service::Task;
use ottla_types::{ErrorCode, NodeId};
use tracing::{debug, info};
use uuid::Uuid;

use super::transport::Identity;

/// Minimum time between two requests, in milliseconds: the minimum election timeout.
const MIN_INTERVAL_MS: i32 = 80;

/// Times for the requests to the leader.
pub struct Pace {
    /// Time between two requests.
    interval: Duration,
    /// Time that the leader has for a request.
    timeout_ms: i32,
}

impl Pace {
    /// `fetch_timeout_ms` is `controller.quorum.fetch.timeout.ms`, which may be 0. This node follows the
    /// leader for that time before it asks. `timeout_ms` is `controller.quorum.request.timeout.ms`.
    pub fn new(fetch_timeout_ms: i32, timeout_ms: i32) -> Self {
        let interval = u64::from(fetch_timeout_ms.max(MIN_INTERVAL_MS).unsigned_abs());
        Self { interval: Duration::from_millis(interval), timeout_ms }
    }
}

/// The next request to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Remove the voter with this node's id and the directory id of the old disk.
    Remove(Uuid),
    /// Add this node to the voters.
    Add,
}

/// Returns the next step. `None` if this node is a voter already or leads, if the voters are static, or if
/// there is no leader.
fn step(quorum: &QuorumView, node_id: NodeId, directory_id: Uuid) -> Option<Step> {
    let elsewhere = quorum.leader.is_some_and(|leader| leader != node_id);
    if quorum.kraft_version == 0 || !elsewhere {
        return None;
    }
    match quorum.voters.iter().find(|voter| voter.id == node_id) {
        Some(voter) if voter.directory_id == directory_id => None,
        Some(old) => Some(Step::Remove(old.directory_id)),
        None => Some(Step::Add),
    }
}

/// Starts to ask the leader to make this node a voter whenever it is not one. Ends with the quorum's driver.
pub fn start(identity: Identity, quorum: Handle<Controller>, pace: Pace) -> Task {
    Task::start("raft-auto-join", join(identity, quorum, pace))
}

async fn join(identity: Identity, quorum: Handle<Controller>, pace: Pace) {
    let connections = identity.connections();
    let status = quorum.status();
    loop {
        tokio::time::sleep(pace.interval).await;
        if status.has_changed().is_err() {
            return;
        }
        let view = quorum.quorum();
        let Some(step) = step(&view, identity.node_id, identity.directory_id) else {
            // Close the connection, because this node will probably send no request for a long time.
            connections.retain(|()| false);
            continue;
        };
        let leader = view.voters.iter().find(|voter| Some(voter.id) == view.leader);
        let Some(at) = leader.and_then(|voter| identity.choose(&voter.endpoints)) else { continue };
        match ask(&connections.at((), &at.host, at.port), &identity, step, pace.timeout_ms).await {
            Ok((ErrorCode::NONE, _)) => info!("{}", success(step)),
            Ok((code, why)) => debug!("The quorum's leader refused to change the voters: {code} {why}"),
            Err(error) => debug!("The quorum's leader did not answer the request to join: {error}"),
        }
    }
}

fn success(step: Step) -> &'static str {
    match step {
        Step::Remove(_) => "The quorum's leader removed this controller's old disk from the voters",
        Step::Add => "The quorum's leader accepted this controller as a voter",
    }
}

async fn ask(
    peer: &Peer,
    identity: &Identity,
    step: Step,
    timeout_ms: i32,
) -> Result<(ErrorCode, String), PeerError> {
    let cluster_id = Some(wire(&identity.cluster_id));
    let (code, why) = match step {
        Step::Remove(directory) => {
            let request = RemoveRaftVoterRequest::default()
                .with_cluster_id(cluster_id)
                .with_voter_id(identity.node_id)
                .with_voter_directory_id(directory);
            let (_, answer) = peer.ask::<RemoveRaftVoterRequest>(0..=0, |_| request).await?;
            (answer.error_code, answer.error_message)
        }
        Step::Add => {
            let listener = |at: &ottla_raft::VoterEndpoint| {
                Listener::default().with_name(wire(&at.name)).with_host(wire(&at.host)).with_port(at.port)
            };
            let request = AddRaftVoterRequest::default()
                .with_cluster_id(cluster_id)
                .with_timeout_ms(timeout_ms)
                .with_voter_id(identity.node_id)
                .with_voter_directory_id(identity.directory_id)
                .with_listeners(identity.endpoints.iter().map(listener).collect())
                .with_ack_when_committed(false);
            // Since version 1, the leader may answer before the change is committed.
            let (_, answer) = peer.ask::<AddRaftVoterRequest>(1..=1, |_| request).await?;
            (answer.error_code, answer.error_message)
        }
    };
    Ok((ErrorCode(code), why.map(|why| why.to_string()).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use ottla_raft::ReplicaView;
    use ottla_types::Millis;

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
    fn removes_the_voter_of_the_old_disk_before_it_joins() {
        let next = |quorum: &QuorumView| step(quorum, 3, Uuid::from_u128(30));
        assert_eq!(next(&quorum(1, &[(1, 10), (3, 29)])), Some(Step::Remove(Uuid::from_u128(29))));
        assert_eq!(next(&quorum(1, &[(1, 10), (2, 20)])), Some(Step::Add));
        assert_eq!(next(&quorum(1, &[(1, 10), (3, 30)])), None, "this node is a voter");
    }

    #[test]
    fn pauses_between_two_requests() {
        let interval = |fetch_timeout_ms| Pace::new(fetch_timeout_ms, 1000).interval.as_millis();
        assert_eq!([0, 79, 81, 2000].map(interval), [80, 80, 81, 2000]);
    }

    #[test]
    fn asks_nothing_without_a_leader_or_with_static_voters() {
        let next = |quorum: &QuorumView| step(quorum, 3, Uuid::from_u128(30));
        assert_eq!(next(&quorum(0, &[(1, 0)])), None);
        assert_eq!(next(&QuorumView { leader: None, ..quorum(1, &[(1, 10)]) }), None);
        assert_eq!(next(&QuorumView { leader: Some(3), ..quorum(1, &[(1, 10)]) }), None);
        assert_eq!(next(&QuorumView::default()), None, "no quorum is known yet");
    }
}
