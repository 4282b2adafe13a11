//! The client properties that a client metrics subscription can match on.

use std::sync::Arc;

use ottla_client_metrics::{Client, Telemetry};
use ottla_codec::StrBytes;
use uuid::Uuid;

use super::CloseCallbackKind;
use crate::RequestContext;

/// Kafka's placeholder for a client that does not report its software.
const UNKNOWN: &str = "unknown";

/// Calls `run` with the client of a request.
pub(crate) fn with_client<T>(ctx: &RequestContext, run: impl FnOnce(&Client<'_>) -> T) -> T {
    let host = ctx.client_host();
    let software = ctx.client.software();
    run(&Client {
        id: ctx.client_id.as_ref().map(StrBytes::as_str),
        software: software.map_or((UNKNOWN, UNKNOWN), |known| (&*known.name, &*known.version)),
        address: host.trim_start_matches('/'),
        port: ctx.peer.port(),
    })
}

/// Forgets the client instance when its connection closes, so that it starts afresh when it reconnects.
pub(crate) fn forget_at_close(ctx: &RequestContext, telemetry: &Arc<Telemetry>, instance: Uuid) {
    let telemetry = Arc::downgrade(telemetry);
    ctx.client.at_close(CloseCallbackKind::Telemetry, move || {
        if let Some(telemetry) = telemetry.upgrade() {
            telemetry.disconnected(instance);
        }
    });
}
