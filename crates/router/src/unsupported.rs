//! Reports clients that use a version of an API that this node does not serve. Such a client sees only a
//! closed connection, so the operator needs the log.
//!
//! The rate limit of the log exempts this module by its name. [`MAX_CLIENTS`] limits the warnings instead.

use std::{collections::HashSet, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_codec::header;
use ottla_metrics::Counter;
use parking_lot::Mutex;
use tracing::warn;

use crate::{table::Served, text::cut};

/// Most clients that are remembered. Further ones are only counted, until [`QUIET`] is over.
const MAX_CLIENTS: usize = 1000;
/// Time without warnings after [`MAX_CLIENTS`]. Then all clients are forgotten.
const QUIET: Duration = Duration::from_secs(3600);
/// Most bytes of a client id in a warning. The rest is cut off.
const MAX_CLIENT_ID: usize = 100;

/// Counts requests with unsupported versions, and warns once about each client.
pub(crate) struct UnsupportedVersions {
    requests: Arc<Counter>,
    warned: Mutex<Warned>,
}

/// The clients that the log names, by address and client id.
#[derive(Default)]
struct Warned {
    clients: HashSet<(IpAddr, String)>,
    /// Monotonic time of the last warning.
    last: Duration,
}

impl UnsupportedVersions {
    pub(crate) fn new(requests: Arc<Counter>) -> Self {
        Self { requests, warned: Mutex::default() }
    }

    /// Reports a request. `frame` begins with its header, and `now` is the monotonic time.
    pub(crate) fn report(&self, api: &Served, version: i16, frame: &Bytes, host: IpAddr, now: Duration) {
        self.requests.add(1);
        let client_id = header::peek_client_id(frame).unwrap_or_default();
        let client_id = cut(&client_id, MAX_CLIENT_ID);
        if !self.warned.lock().is_new(host, client_id, now) {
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

impl Warned {
    /// True if the client needs a warning. Remembers the client then.
    fn is_new(&mut self, host: IpAddr, client_id: &str, now: Duration) -> bool {
        if self.clients.len() >= MAX_CLIENTS {
            if now.saturating_sub(self.last) < QUIET {
                return false;
            }
            self.clients.clear();
        }
        let is_new = self.clients.insert((host, client_id.to_owned()));
        if is_new {
            self.last = now;
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_quiet_when_clients_are_too_many() {
        let mut warned = Warned::default();
        let mut is_new = |n: usize, now| warned.is_new(IpAddr::from([10, 0, 0, 1]), &n.to_string(), now);
        assert!(is_new(0, Duration::ZERO) && !is_new(0, QUIET));
        assert!((1..MAX_CLIENTS).all(|n| is_new(n, QUIET)));
        assert!(!is_new(MAX_CLIENTS, QUIET) && !is_new(0, QUIET));
        assert!(is_new(MAX_CLIENTS, 2 * QUIET));
        assert_eq!(warned.clients.len(), 1);
    }
}
