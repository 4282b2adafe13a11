//! Reports clients that use a version of an API that this node does not serve. Such a client sees only a
//! closed connection, so the operator needs the log.
//!
//! The rate limit of the log exempts this module by its name. [`MAX_CLIENTS`] limits the warnings instead.

use std::{net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::header;
use ottla_metrics::Counter;
use ottla_types::WarningLimit;
use tracing::warn;

use crate::{table::Served, text::cut};

/// Most clients that are remembered. Further ones are only counted, until [`QUIET_MS`] is over.
const MAX_CLIENTS: usize = 1000;
/// Time without warnings after [`MAX_CLIENTS`]. Then all clients are forgotten.
const QUIET_MS: i64 = 3_600_000;
/// Most bytes of a client id in a warning. The rest is cut off.
const MAX_CLIENT_ID: usize = 100;

/// Counts requests with unsupported versions, and warns once about each client.
pub(crate) struct UnsupportedVersions {
    requests: Arc<Counter>,
    warned: WarningLimit<MAX_CLIENTS, QUIET_MS>,
}

impl UnsupportedVersions {
    pub(crate) fn new(requests: Arc<Counter>) -> Self {
        Self { requests, warned: WarningLimit::default() }
    }

    /// Reports a request. `frame` begins with its header, and `now` is the monotonic time.
    pub(crate) fn report(&self, api: &Served, version: i16, frame: &Bytes, host: IpAddr, now: Duration) {
        self.requests.add(1);
        let client_id = header::peek_client_id(frame).unwrap_or_default();
        let client_id = cut(&client_id, MAX_CLIENT_ID);
        if !self.warned.admits((host, client_id), now.into()) {
            return;
        }
        let oldest = *api.versions.start();
        let newest = *api.versions.end();
        let remedy =
            if version < oldest { "Upgrade the client" } else { "Let the client use an older version" };
        warn!(
            "Closing the connections of client {client_id:?} at {host}: it sends {} with unsupported version \
             {version}. This node serves versions {oldest} to {newest}. {remedy}",
            api.name
        );
    }
}
