//! BrokerHeartbeat (63), versions 0–2 (KIP-631, KIP-858).
//!
//! Keeps a broker's session alive. The request can also ask to unfence the broker, or start its controlled
//! shutdown. Versions: 1 adds failed log directories; 2 adds cordoned log directories, which get no new
//! replicas.

use ottla_membership::controller::NodeRequest;
use ottla_types::{WarnOnce, warn_once};

use crate::{BrokerConnections, controller_request::submit, prelude::*};

pub(crate) struct BrokerHeartbeat {
    quorum: Arc<dyn Quorum>,
    connections: Arc<dyn BrokerConnections>,
    warnings: Arc<WarnOnce>,
}

impl BrokerHeartbeat {
    pub(crate) fn new(quorum: Arc<dyn Quorum>, connections: Arc<dyn BrokerConnections>) -> Self {
        Self { quorum, connections, warnings: Arc::default() }
    }
}

impl Handler for BrokerHeartbeat {
    type Request = BrokerHeartbeatRequest;
    type Response = BrokerHeartbeatResponse;
    const VERSIONS: RangeInclusive<i16> = BrokerHeartbeatRequest::SUPPORTED;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let id = request.broker_id.0;
        let epoch = request.broker_epoch;
        let from = ctx.peer.ip();
        // The controller remembers this connection, so that it can detect a killed broker when the connection
        // closes. Behind a proxy, a closed connection proves nothing.
        self.connections.heartbeat(ctx.connection, id, epoch);
        if ctx.client.is_proxied() {
            self.connections.record_proxy(ctx.peer.ip());
        }
        let warnings = self.warnings.clone();
        let result = submit(&*self.quorum, ctx, request.clone()).inspect(move |result| {
            if let Ok(response) = result
                && is_unknown_broker(ErrorCode(response.error_code))
            {
                let code = ErrorCode(response.error_code);
                warn_once!(
                    warnings,
                    "A heartbeat of broker {id} with epoch {epoch} from {from} was refused: {code}"
                );
            }
        });
        result.reply_to(request, ctx.api_version)
    }
}

impl ControllerRequest for BrokerHeartbeatRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> BrokerHeartbeatResponse {
        BrokerHeartbeatResponse::default().with_error_code(error.code.0)
    }
}

/// True if the id is not registered, or if another process has registered with it.
fn is_unknown_broker(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED)
}
