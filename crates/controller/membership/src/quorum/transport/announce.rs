//! Searches for the quorum's leader, and logs what prevents an election.
//!
//! Raft's leader pushes its messages to the followers, so it cannot reach a controller whose address it does
//! not know. While this controller knows no leader, it therefore *announces* itself: it sends a request
//! without raft messages, but with its own endpoints, to the bootstrap servers and to all known members.

use std::{sync::Weak, time::Duration};

use futures::future::join_all;
use ottla_codec::messages::OttlaRaftRequest;
use ottla_controller_core::Controller;
use ottla_net::peer::PeerError;
use ottla_raft::Handle;
use ottla_types::{ErrorCode, WarnOnce, warn_once};
use tokio::time::Instant;
use tracing::warn;

use super::{SenderState, explain_refusal};

/// Time between two announcements of a node that knows no leader.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(300);
/// Time without a leader before the first warning.
const FIRST_WARNING: Duration = Duration::from_secs(5);
/// Time between two warnings about a missing leader.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// True if a controller refused this node. Other codes need no warning: a node may reach itself, for example.
fn is_refusal(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::INCONSISTENT_CLUSTER_ID | ErrorCode::INVALID_VOTER_KEY)
}

/// Warns if there has been no leader for a long time, and names the controllers that do not respond.
struct LeaderlessWarning {
    since: Instant,
    next: Instant,
}

impl LeaderlessWarning {
    fn new() -> Self {
        let now = Instant::now();
        Self { since: now, next: now + FIRST_WARNING }
    }

    /// `kafka` are the addresses at which a controller without Ottla's API has answered.
    fn log_if_due(&mut self, unreachable: &[String], kafka: &[String]) {
        let now = Instant::now();
        if now < self.next {
            return;
        }
        self.next = now + WARNING_INTERVAL;
        if !kafka.is_empty() {
            return warn!(
                "These controllers run Kafka, which cannot share a quorum with Ottla: {}. Nothing is harmed \
                 while this one waits. To finish the switch, stop them and start Ottla on their directories. \
                 To go back, start Kafka here again",
                kafka.join(", ")
            );
        }
        let unreachable = if unreachable.is_empty() { "none".to_owned() } else { unreachable.join(", ") };
        warn!(
            "No controller has been active for {} s, as far as this node knows. A majority of the voters must run \
             and reach each other. This node cannot reach these controllers: {unreachable}",
            (now - self.since).as_secs()
        );
    }
}

/// Announces this node, with its address, to all controllers that may know a leader. Pauses while there is a
/// leader.
pub(super) async fn announce(sender: Weak<SenderState>, quorum: Handle<Controller>) {
    let mut status = quorum.status();
    let connections = match sender.upgrade() {
        Some(sender) => sender.identity.connections(),
        None => return,
    };
    let refusal_warning = WarnOnce::default();
    let mut leaderless_warning = LeaderlessWarning::new();
    loop {
        if status.borrow().leader.is_some() {
            if status.wait_for(|status| status.leader.is_none()).await.is_err() {
                return;
            }
            leaderless_warning = LeaderlessWarning::new();
        }
        let Some(sender) = sender.upgrade() else { return };
        let mut addresses = sender.bootstrap.clone();
        for endpoints in sender.endpoints.lock().values() {
            addresses
                .extend(sender.identity.choose_endpoint(endpoints).map(|at| (at.host.to_string(), at.port)));
        }
        addresses.sort_unstable();
        addresses.dedup();
        connections.retain(|address| addresses.contains(address));
        let mut requests = Vec::new();
        for address in addresses {
            let peer = connections.at(address.clone(), &address.0, address.1);
            // The recipient is -1, because only its address is known.
            let request = sender.identity.request(quorum.raft_id(), -1, Vec::new());
            // A leader reacts by sending raft messages. The response itself only shows whether this node is
            // refused.
            requests.push(async move {
                let response = peer.request::<OttlaRaftRequest>(0..=0, |_| request).await;
                // This node still has no leader, possibly because another node has taken over this address.
                // If the suspicion persists, the connection is replaced.
                peer.suspect_wrong_node();
                let code = match response {
                    Ok((_, response)) => Some(ErrorCode(response.error_code)),
                    Err(PeerError::Unsupported { theirs: None, .. }) => Some(ErrorCode::UNSUPPORTED_VERSION),
                    Err(_) => None,
                };
                (address, code)
            });
        }
        drop(sender);
        let mut responses = join_all(requests).await;
        responses.sort();
        let name = |(host, port): &(String, u16)| format!("{host}:{port}");
        let with = |wanted| -> Vec<_> {
            responses.iter().filter(|(_, code)| *code == wanted).map(|(address, _)| name(address)).collect()
        };
        leaderless_warning.log_if_due(&with(None), &with(Some(ErrorCode::UNSUPPORTED_VERSION)));
        let refusals = responses
            .iter()
            .filter_map(|(address, code)| Some((address, code.filter(|code| is_refusal(*code))?)))
            .map(|(address, code)| format!("{}: {}", name(address), explain_refusal(code)));
        let refusals = refusals.collect::<Vec<_>>().join("; ");
        if refusals.is_empty() {
            refusal_warning.resolve();
        } else {
            warn_once!(refusal_warning, "Other controllers refused this one: {refusals}");
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}
