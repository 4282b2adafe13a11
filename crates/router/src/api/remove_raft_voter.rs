//! RemoveRaftVoter (81), version 0 (KIP-853).
//!
//! Turns a voter of the metadata quorum into an observer.

use ottla_raft::VoterChange;

use crate::{
    prelude::*,
    quorum::voters::{Voters, error_for_client},
};

/// Serves the API on a controller.
pub(crate) struct RemoveRaftVoter(pub(crate) Voters);

impl RemoveRaftVoter {
    fn parse_change(&self, request: &RemoveRaftVoterRequest) -> Result<VoterChange, ApiError> {
        self.0.check_cluster(request.cluster_id.as_ref())?;
        Voters::check_voter_id("Remove", request.voter_id, request.voter_directory_id)?;
        Ok(VoterChange::Remove { id: request.voter_id, directory_id: request.voter_directory_id })
    }
}

impl Handler for RemoveRaftVoter {
    type Request = RemoveRaftVoterRequest;
    type Response = RemoveRaftVoterResponse;
    const VERSIONS: RangeInclusive<i16> = Self::Request::SUPPORTED;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        self.0.change(self.parse_change(&request)).reply(|changed| {
            let (code, message) = error_for_client(changed);
            RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message)
        })
    }
}

impl ControllerRequest for RemoveRaftVoterRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
    /// The voters are part of raft's state, not of the metadata image.
    const CHANGES_METADATA: bool = false;

    fn refuse(&self, _: i16, error: &ApiError) -> RemoveRaftVoterResponse {
        RemoveRaftVoterResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(message(error).unwrap_or_default()))
    }
}
