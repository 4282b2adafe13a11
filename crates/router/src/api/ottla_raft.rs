//! OttlaRaft: receives the Raft messages that another controller of the metadata quorum sends to this one.
//! This is a private API, which Kafka does not send.
//!
//! The handler checks the cluster id and the node ids, and passes the messages on to this node's Raft
//! implementation ([`Quorum`]). Each controller sends its messages over its own outgoing connections, so the
//! response normally contains none. The exception is a follower to which the leader cannot connect: it polls
//! with this request, and the leader returns its pending messages in the response (ADR 0056).

use ottla_membership::quorum::transport::{Sender, deliver};
use ottla_raft::RejectedSender;
use ottla_types::{WarnOnce, warn_once};

use crate::{BrokerConnections, prelude::*};

pub(crate) struct OttlaRaft {
    quorum: Arc<dyn Quorum>,
    sender: Sender,
    connections: Arc<dyn BrokerConnections>,
    cluster_id: Arc<str>,
    node_id: NodeId,
    /// Suppresses repeated warnings. A refused controller retries several times a second.
    warnings: WarnOnce,
}

impl OttlaRaft {
    pub(crate) fn new(
        quorum: Arc<dyn Quorum>,
        sender: Sender,
        connections: Arc<dyn BrokerConnections>,
        cluster_id: Arc<str>,
        node_id: NodeId,
    ) -> Self {
        Self { quorum, sender, connections, cluster_id, node_id, warnings: WarnOnce::default() }
    }

    /// Checks that a message comes from another node of this cluster, and is addressed to this node or to any
    /// node (-1).
    fn check(&self, request: &OttlaRaftRequest, ctx: &RequestContext) -> ErrorCode {
        if *request.cluster_id != *self.cluster_id {
            warn_once!(
                self.warnings,
                "Controller {} at {} was refused: its cluster id is {}, that of this node is {}",
                request.from,
                ctx.peer.ip(),
                request.cluster_id.as_str(),
                self.cluster_id
            );
            return ErrorCode::INCONSISTENT_CLUSTER_ID;
        }
        if request.from == self.node_id && request.to == -1 {
            // This node sent the message to itself, because it is one of its own bootstrap servers.
            return ErrorCode::INVALID_REQUEST;
        }
        if request.from == self.node_id || request.from < 0 {
            warn_once!(
                self.warnings,
                "A controller at {} was refused: its node id {} is negative or that of this node",
                ctx.peer.ip(),
                request.from
            );
            return ErrorCode::INVALID_REQUEST;
        }
        if request.to != self.node_id && request.to != -1 {
            warn_once!(
                self.warnings,
                "Controller {} at {} was refused: its message was for node {}",
                request.from,
                ctx.peer.ip(),
                request.to
            );
            return ErrorCode::INVALID_REQUEST;
        }
        ErrorCode::NONE
    }
}

impl Handler for OttlaRaft {
    type Request = OttlaRaftRequest;
    type Response = OttlaRaftResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::ClusterAction, Resource::CLUSTER, |code| OttlaRaftResponse {
            error_code: code.0,
            ..OttlaRaftResponse::default()
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // Once nodes connect through a proxy, the controller can no longer treat a closed connection as the
        // exit of a broker, because the proxy may have restarted instead.
        if ctx.client.is_proxied() {
            self.connections.record_proxy(ctx.peer.ip());
        }
        let mut code = self.check(&request, ctx);
        let mut response = OttlaRaftResponse::default();
        if code == ErrorCode::NONE {
            response.directory_id = self.quorum.directory_id();
            if deliver(&*self.quorum, ctx.connection, &request) == Err(RejectedSender::DuplicateNodeId) {
                let directory = request.from_directory_id;
                warn_once!(
                    self.warnings,
                    "Controller {} at {} was refused: another process with this node.id is a member of the quorum \
                     (its directory id is not {directory})",
                    request.from,
                    ctx.peer.ip()
                );
                code = ErrorCode::INVALID_VOTER_KEY;
            } else {
                // If the request is a follower's poll, this adds the leader's pending messages to the
                // response.
                self.sender.on_request_accepted(&request, &mut response);
            }
        }
        Reply::Now(OttlaRaftResponse { error_code: code.0, ..response })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_membership::quorum::transport::Identity;
    use uuid::Uuid;

    use super::*;
    use crate::testing::{FakeQuorum, ask};

    #[tokio::test]
    async fn refuses_unknown_controllers() {
        let identity = Identity {
            cluster_id: "here".into(),
            node_id: 1,
            directory_id: Uuid::nil(),
            endpoints: Vec::new(),
            timeout: Duration::from_secs(2),
            metrics: Arc::default(),
            security: Arc::default(),
            network: Arc::default(),
        };
        let sender = Sender::new(identity, Vec::new());
        let node = OttlaRaft::new(FakeQuorum::new(true), sender, Arc::new(()), "here".into(), 1);
        let request = |cluster: &'static str, from, to, directory| OttlaRaftRequest {
            cluster_id: cluster.into(),
            from,
            from_directory_id: Uuid::from_u128(directory),
            to,
            ..OttlaRaftRequest::default()
        };
        for (request, code) in [
            (request("here", 2, 1, 5), ErrorCode::NONE),
            (request("here", 2, -1, 5), ErrorCode::NONE),
            (request("elsewhere", 2, 1, 5), ErrorCode::INCONSISTENT_CLUSTER_ID),
            (request("here", 1, 1, 5), ErrorCode::INVALID_REQUEST),
            (request("here", 2, 3, 5), ErrorCode::INVALID_REQUEST),
            (request("here", 2, 1, 9), ErrorCode::INVALID_VOTER_KEY),
        ] {
            assert_eq!(ErrorCode(ask(&node, 0, request).await.error_code), code);
        }
    }
}
