//! Requests that this node sends to the active controller on its own behalf, not for a client.

use std::{ops::RangeInclusive, time::Duration};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use ottla_client::Error;
use ottla_codec::{
    ErrorCodes, Request,
    messages::{
        AllocateProducerIdsRequest, AlterPartitionRequest, AlterPartitionResponse,
        AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest,
        BrokerRegistrationRequest, ControllerRegistrationRequest, CreateTopicsRequest,
        IncrementalAlterConfigsRequest, OttlaAlterMirrorRequest, create_topics_request::CreatableTopic,
    },
};
use ottla_config::state::StateWrite;
use ottla_controller_core::{Controller, state_request};
use ottla_net::peer::{Peer, PeerError};
use ottla_replica_manager::ControllerClient;
use ottla_state_machine::CoreRequest;
use ottla_types::ErrorCode;
use tokio::time::timeout;

use super::{ActiveController, ActiveControllerCall, Channel};
use crate::quorum::{Quorum, submit};

/// Timeout in milliseconds for the controller to create a topic.
const CREATION_MS: i32 = 15_000;

/// A request that this node sends on its own behalf.
pub trait NodeRequest:
    Request<Response: ErrorCodes + Send + 'static>
    + CoreRequest<Controller, Output = <Self as Request>::Response>
    + Clone
    + Send
    + Sync
{
    /// The versions that this node can send. Its handler serves the same versions.
    const SENT_VERSIONS: RangeInclusive<i16>;
    /// The connection that the request uses.
    const CHANNEL: Channel;
}

/// Implements [`NodeRequest`]. Each line is `Request: versions, channel;`.
macro_rules! own_requests {
    ($($request:ident: $versions:expr, $channel:ident;)*) => {$(
        impl NodeRequest for $request {
            const SENT_VERSIONS: RangeInclusive<i16> = $versions;
            const CHANNEL: Channel = Channel::$channel;
        }
    )*};
}

own_requests! {
    BrokerRegistrationRequest: 0..=4, Membership;
    BrokerHeartbeatRequest: 0..=2, Membership;
    ControllerRegistrationRequest: 0..=0, Membership;
    AlterPartitionRequest: 2..=3, Partitions;
    AssignReplicasToDirsRequest: 0..=0, Partitions;
    AllocateProducerIdsRequest: 0..=0, Partitions;
    CreateTopicsRequest: 2..=7, Topics;
    IncrementalAlterConfigsRequest: 0..=1, Topics;
    OttlaAlterMirrorRequest: 0..=0, Topics;
}

impl ActiveController {
    /// Creates a topic that this node needs, with the node's permissions. Returns false if the topic exists.
    ///
    /// # Errors
    /// The controller's refusal, or an error of [`send`](Self::send).
    pub fn create_topic(&self, topic: CreatableTopic) -> BoxFuture<'static, Result<bool, Error>> {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(CREATION_MS);
        Box::pin(self.send(request).map(|response| {
            let result = response.and_then(|mut it| it.topics.pop().ok_or(ErrorCode::UNKNOWN_SERVER_ERROR));
            let result = result.map_err(|code| Error::from_code(code, None))?;
            match ErrorCode(result.error_code) {
                ErrorCode::TOPIC_ALREADY_EXISTS => Ok(false),
                code => Error::check(code.0, result.error_message.as_deref()).map(|()| true),
            }
        }))
    }

    /// Applies these writes to Ottla's own state atomically, and waits until this node's metadata has them.
    ///
    /// # Errors
    /// INVALID_UPDATE_VERSION if a key has changed since it was read, and REQUEST_TIMED_OUT after `limit`.
    /// The writes may take effect despite an error.
    pub fn write_state(
        &self,
        writes: &[StateWrite],
        limit: Duration,
    ) -> BoxFuture<'static, Result<(), ErrorCode>> {
        Box::pin(timeout(limit, self.send(state_request(writes))).map(|result| {
            let response = result.unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT))?;
            match response.responses.first().map(|it| ErrorCode(it.error_code)) {
                Some(ErrorCode::NONE) => Ok(()),
                code => Err(code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)),
            }
        }))
    }

    /// Sends a request on this node's own behalf.
    ///
    /// # Errors
    /// Those of [`send_with_retries`](Self::send_with_retries).
    pub fn send<R: NodeRequest>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, ErrorCode>> + Send + use<R> {
        self.send_with_retries(NodeRequestAdapter(request))
    }
}

impl ControllerClient for ActiveController {
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, ErrorCode>> {
        Box::pin(self.send(request))
    }

    fn assign_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> BoxFuture<'_, Result<AssignReplicasToDirsResponse, ErrorCode>> {
        Box::pin(self.send(request))
    }
}

/// Adapts a [`NodeRequest`] to [`ActiveControllerCall`].
struct NodeRequestAdapter<R>(R);

impl<R: NodeRequest> ActiveControllerCall for NodeRequestAdapter<R> {
    type Response = R::Response;

    fn channel(&self) -> Channel {
        R::CHANNEL
    }

    fn changes_metadata(&self) -> bool {
        R::CHANNEL == Channel::Topics
    }

    fn submit_local(&self, quorum: &dyn Quorum) -> BoxFuture<'static, Result<R::Response, ErrorCode>> {
        submit(quorum, self.0.clone()).map_err(|error| error.code).boxed()
    }

    async fn send_remote(&self, peer: &Peer) -> Result<Result<R::Response, ErrorCode>, PeerError> {
        let limit = R::CHANNEL.attempt_timeout();
        let (_, response) = peer.request_within::<R>(limit, R::SENT_VERSIONS, |_| self.0.clone()).await?;
        Ok(if has_not_controller(&response) { Err(ErrorCode::NOT_CONTROLLER) } else { Ok(response) })
    }
}

/// True if any part of a response says that its sender is not the active controller.
pub fn has_not_controller(response: &(impl ErrorCodes + ?Sized)) -> bool {
    let mut elsewhere = false;
    response.error_codes(i16::MAX, &mut |code| elsewhere |= is_not_controller(code));
    elsewhere
}

/// True if the code means that another node is the active controller. The quorum's APIs use
/// `NOT_LEADER_OR_FOLLOWER` for that.
pub fn is_not_controller(code: i16) -> bool {
    [ErrorCode::NOT_CONTROLLER, ErrorCode::NOT_LEADER_OR_FOLLOWER].contains(&ErrorCode(code))
}
