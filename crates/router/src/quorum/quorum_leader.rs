//! The leader of the metadata quorum, for responses on a controller's listener.

use ottla_raft::Status;
use ottla_types::{LeaderEpoch, NO_LEADER};

use crate::{prelude::*, topics::leader_hint::LeaderEndpoint};

/// The quorum's leader as this node knows it.
#[derive(Clone)]
pub(crate) struct QuorumLeader {
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) image: Arc<ImageCell>,
}

impl QuorumLeader {
    /// Returns leader and epoch. The leader is -1 if there is none.
    pub(crate) fn current(&self) -> (NodeId, LeaderEpoch) {
        let status = self.quorum.status();
        let status = status.borrow();
        (status.leader.unwrap_or(NO_LEADER), status.epoch)
    }

    /// Returns a controller's address on a listener. Falls back to the voter set if the controller has not
    /// registered yet.
    pub(crate) fn endpoint(&self, leader: NodeId, listener: &str) -> Option<LeaderEndpoint> {
        let image = self.image.load();
        let registered = image.controllers.get(&leader).and_then(|controller| {
            let at = controller.listeners.iter().find(|endpoint| &*endpoint.name == listener)?;
            Some((Arc::clone(&at.host), at.port))
        });
        let (host, port) = registered.or_else(|| self.voter_endpoint(leader, listener))?;
        Some(LeaderEndpoint { node: leader, host, port: port.into(), rack: None })
    }

    fn voter_endpoint(&self, leader: NodeId, listener: &str) -> Option<(Arc<str>, u16)> {
        let view = self.quorum.view();
        let voter = view.voters.iter().find(|voter| voter.id == leader)?;
        let at = voter.endpoints.iter().find(|endpoint| &*endpoint.name == listener)?;
        Some((Arc::clone(&at.host), at.port))
    }
}

/// Checks that this node leads, and that the request has the current leader epoch.
///
/// # Errors
/// `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH` or `NOT_LEADER_OR_FOLLOWER`.
pub(crate) fn check_leader(status: &Status, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    match epoch.cmp(&status.epoch) {
        std::cmp::Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        std::cmp::Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        std::cmp::Ordering::Equal if !status.is_active => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        std::cmp::Ordering::Equal => Ok(()),
    }
}
