//! Common parts of AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter (KIP-853).

use futures::future::ready;
use ottla_config::BrokerConfig;
use ottla_membership::controller::is_not_controller;
use ottla_raft::{Voter, VoterChange, VoterEndpoint};
use uuid::Uuid;

use crate::{controller_request::PendingChange, prelude::*};

/// Changes the voters of this node's quorum.
#[derive(Clone)]
pub(crate) struct Voters {
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) cluster_id: Arc<str>,
    /// The listener that voters use to reach each other: the first of `controller.listener.names`.
    pub(crate) listener: Arc<str>,
}

impl Voters {
    /// `config` names the listener of the voters.
    pub(crate) fn new(quorum: Arc<dyn Quorum>, cluster_id: &Arc<str>, config: &BrokerConfig) -> Self {
        let listener = config.listeners.controllers.first().map_or("", String::as_str).into();
        Self { quorum, cluster_id: cluster_id.clone(), listener }
    }

    /// Refuses requests for another cluster.
    pub(crate) fn check_cluster(&self, requested: Option<&StrBytes>) -> Result<(), ApiError> {
        match requested {
            Some(id) if id.as_str() != &*self.cluster_id => Err(ApiError::new(
                ErrorCode::INCONSISTENT_CLUSTER_ID,
                format!(
                    "The given id \"{}\" doesn't match the cluster id \"{}\"",
                    id.as_str(),
                    self.cluster_id
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Refuses a voter without a valid id or directory id. `what` is Kafka's name for the request.
    pub(crate) fn check_voter_id(what: &str, id: NodeId, directory: Uuid) -> Result<(), ApiError> {
        if id >= 0 && !directory.is_nil() {
            return Ok(());
        }
        let message = format!("{what} voter request didn't include a valid voter");
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
    }

    /// Returns the voter that a request describes. Refuses one without an address on the voters' listener,
    /// because other voters could not reach it.
    pub(crate) fn voter(
        &self,
        what: &str,
        id: NodeId,
        directory_id: Uuid,
        endpoints: impl Iterator<Item = VoterEndpoint>,
    ) -> Result<Voter, ApiError> {
        Self::check_voter_id(what, id, directory_id)?;
        let voter = Voter { id, directory_id, endpoints: endpoints.collect() };
        if voter.endpoints.iter().any(|endpoint| endpoint.name == self.listener) {
            return Ok(voter);
        }
        let names: Vec<&str> = voter.endpoints.iter().map(|endpoint| &*endpoint.name).collect();
        let message = format!(
            "{what} voter request didn't include the endpoint ({}) for the default listener {}",
            names.join(", "),
            self.listener
        );
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
    }

    /// Submits a valid change to the quorum. For an invalid change, returns its error.
    pub(crate) fn change(&self, change: Result<VoterChange, ApiError>) -> PendingChange<()> {
        match change {
            Ok(change) => PendingChange::new(self.quorum.change_voters(change)),
            Err(error) => PendingChange::new(ready(Err(error))),
        }
    }
}

/// Converts a listener of a request.
pub(crate) fn endpoint(name: &StrBytes, host: &StrBytes, port: u16) -> VoterEndpoint {
    VoterEndpoint { name: shared(name), host: shared(host), port }
}

/// Returns the error code and message for the client.
pub(crate) fn error_for_client(changed: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    match changed {
        Ok(()) => (ErrorCode::NONE.0, None),
        // The sender will try another node. Kafka sends an empty message with this code.
        Err(error) if is_not_controller(error.code.0) => (error.code.0, Some(StrBytes::default())),
        Err(error) => (error.code.0, error.message.map(|text| StrBytes::from_string(text.into_owned()))),
    }
}
