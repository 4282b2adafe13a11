//! Logs why a request caused its connection to be closed. The client only sees a disconnect, so the log is
//! the one place where an operator can find the reason.
//!
//! This module is exempted by name from the general rate limit on log messages, and applies [`MAX_WARNINGS`]
//! instead.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use ottla_codec::{StrBytes, api, header};
use ottla_types::{Clock, WarningLimit};
use tracing::{debug, warn};

use crate::{RequestContext, table::SupportedApi, text::truncate};

/// Number of warnings after which further ones are suppressed for [`QUIET_MS`].
const MAX_WARNINGS: usize = 1000;
/// How long warnings are suppressed after [`MAX_WARNINGS`]. Afterwards, every client can cause a warning
/// again.
const QUIET_MS: i64 = 3_600_000;
/// Length in bytes to which a client id is truncated in a warning.
const MAX_CLIENT_ID: usize = 100;
/// Length in bytes to which a reason is truncated in a warning.
const MAX_REASON: usize = 300;

/// The sender and header of a request that causes its connection to be closed.
pub(crate) struct ClosingRequest {
    peer: SocketAddr,
    client_id: Option<StrBytes>,
    key: i16,
    version: i16,
}

impl ClosingRequest {
    /// Describes a request that has reached its handler.
    pub(crate) fn of(ctx: &RequestContext) -> Self {
        Self { peer: ctx.peer, client_id: ctx.client_id.clone(), key: ctx.api_key, version: ctx.api_version }
    }

    /// Returns `None` if the frame does not begin with a request header. The API key may be unknown, because
    /// the client may be newer than this node.
    fn read(frame: &Bytes, peer: SocketAddr) -> Option<Self> {
        let (key, version, _) = header::peek(frame).ok()?;
        Some(Self { peer, client_id: header::peek_client_id(frame).ok()?, key, version })
    }
}

/// Warns once for each combination of host, client id, API, version and reason. Repeats are logged at DEBUG.
pub(crate) struct ClosingLog {
    clock: Arc<dyn Clock>,
    warned: WarningLimit<MAX_WARNINGS, QUIET_MS>,
}

impl ClosingLog {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, warned: WarningLimit::default() }
    }

    /// Reports a frame that did not reach a handler. Bytes without a request header, such as those of a
    /// port scan, cause no warning.
    #[cold]
    pub(crate) fn report_frame(&self, frame: &Bytes, peer: SocketAddr, reason: &str) {
        match ClosingRequest::read(frame, peer) {
            Some(request) => self.report(&request, reason),
            None => debug!("Closing the connection of {peer}: {reason}"),
        }
    }

    /// Reports a request.
    #[cold]
    pub(crate) fn report(&self, request: &ClosingRequest, reason: &str) {
        let ClosingRequest { peer, key, version, .. } = *request;
        let client_id = truncate(request.client_id.as_deref().unwrap_or_default(), MAX_CLIENT_ID);
        let reason = truncate(reason, MAX_REASON);
        // The reason is part of the deduplication key, because otherwise a harmless warning would hide a
        // later, serious one about the same client. Digits are removed from it, because sizes and positions
        // differ between repeats of the same mistake.
        let kind = reason.replace(|c: char| c.is_ascii_digit(), "");
        let line = || {
            let name = api::by_key(key).map_or("an unknown API", |api| api.name);
            format!(
                "Closing the connection of client {client_id:?} at {peer} after version {version} of {name}: \
                 {reason}"
            )
        };
        if self.warned.admits((peer.ip(), client_id, key, version, kind), self.clock.ticks()) {
            warn!("{}", line());
        } else {
            debug!("{}", line());
        }
    }
}

/// Returns the reason and the remedy for a request with a version that this node does not serve.
pub(crate) fn unsupported_version(api: &SupportedApi, version: i16) -> String {
    let oldest = *api.versions.start();
    let newest = *api.versions.end();
    let remedy = if version < oldest { "Upgrade the client" } else { "Let the client use an older version" };
    format!("this node serves only versions {oldest} to {newest}. {remedy}")
}
