//! AddRaftVoter (80), versions 0–1 (KIP-853).
//!
//! Turns an observer of the metadata quorum into a voter. Version 1 can ask for a response before the change
//! is committed.

use ottla_raft::VoterChange;

use crate::{
    prelude::*,
    quorum::voters::{Voters, endpoint, error_for_client},
};

/// Serves the API on a controller.
pub(crate) struct AddRaftVoter(pub(crate) Voters);

impl AddRaftVoter {
    fn change(&self, request: &AddRaftVoterRequest) -> Result<VoterChange, ApiError> {
        self.0.check_cluster(request.cluster_id.as_ref())?;
        let endpoints = request.listeners.iter().map(|it| endpoint(&it.name, &it.host, it.port));
        let voter = self.0.voter("Add", request.voter_id, request.voter_directory_id, endpoints)?;
        let wait = request.ack_when_committed;
        Ok(VoterChange::Add { voter, wait, timeout_ms: request.timeout_ms.into() })
    }
}

impl Handler for AddRaftVoter {
    type Request = AddRaftVoterRequest;
    type Response = AddRaftVoterResponse;
    const VERSIONS: RangeInclusive<i16> = Self::Request::SUPPORTED;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        self.0.change(self.change(&request)).reply(|changed| {
            let (code, message) = error_for_client(changed);
            AddRaftVoterResponse::default().with_error_code(code).with_error_message(message)
        })
    }
}

impl ControllerRequest for AddRaftVoterRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=1;
    /// The voters are part of the Raft state, not of the metadata image.
    const CHANGES_METADATA: bool = false;

    fn refuse(&self, _: i16, error: &ApiError) -> AddRaftVoterResponse {
        AddRaftVoterResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(message(error).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_codec::{api, messages::add_raft_voter_request::Listener};
    use ottla_types::ErrorCode;
    use uuid::Uuid;

    use super::*;
    use crate::testing::{FakeQuorum, ask, body};

    fn node() -> (AddRaftVoter, Arc<FakeQuorum>) {
        let quorum = FakeQuorum::new(true);
        let cluster_id = "FDKordlvRwas5H1N1sN4Kw".into();
        (AddRaftVoter(Voters { quorum: quorum.clone(), cluster_id, listener: "CONTROLLER".into() }), quorum)
    }

    fn request() -> AddRaftVoterRequest {
        let listener = Listener::default().with_name("CONTROLLER".into()).with_host("h".into()).with_port(1);
        AddRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(9)
            .with_voter_directory_id(Uuid::from_u128(7))
            .with_timeout_ms(1000)
            .with_listeners(vec![listener])
    }

    async fn answer(node: &AddRaftVoter, request: AddRaftVoterRequest) -> String {
        body(api::ADD_RAFT_VOTER, 1, ask(node, 1, request).await)
    }

    #[tokio::test]
    async fn refuses_invalid_requests_as_kafka_does() {
        let (node, quorum) = node();
        assert_eq!(
            answer(&node, request().with_cluster_id(Some("xx".into()))).await,
            "0000000000684854686520676976656e206964202278782220646f65736e2774206d617463682074686520636c7573746572\
             206964202246444b6f72646c76527761733548314e31734e344b772200"
        );
        assert_eq!(
            answer(&node, request().with_voter_directory_id(Uuid::nil())).await,
            "00000000002a2f41646420766f7465722072657175657374206469646e277420696e636c75646520612076616c696420766f\
             74657200"
        );
        let unreachable = ask(&node, 1, request().with_listeners(vec![])).await;
        assert_eq!(unreachable.error_code, ErrorCode::INVALID_REQUEST.0);
        assert!(quorum.changes.lock().is_empty());
    }

    #[tokio::test]
    async fn returns_the_quorums_answer() {
        let (node, quorum) = node();
        assert_eq!(ask(&node, 1, request()).await.error_code, 0);
        let changes = quorum.changes.lock().clone();
        assert!(
            matches!(&changes[..], [VoterChange::Add { voter, wait: true, timeout_ms: 1000 }] if voter.id == 9)
        );
        let message = "Cluster doesn't support adding voter because the kraft.version feature is 0";
        *quorum.refusal.lock() = Some(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        assert_eq!(
            answer(&node, request()).await,
            "0000000000234c436c757374657220646f65736e277420737570706f727420616464696e6720766f74657220626563617573\
             6520746865206b726166742e76657273696f6e2066656174757265206973203000"
        );
    }
}
