//! Per-connection state about a client, most of which is learned from its requests.
//!
//! Handlers reach the [`ClientState`] through their `RequestContext`, and use it for anything that must
//! outlive one request: the client's software, a pause that a quota has imposed, or cleanup for when the
//! connection closes.

pub(crate) mod telemetry_client;

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use ottla_metrics::{ClientSoftware, ClientSoftwareGuard, SoftwareCounts};
use ottla_types::Millis;
use parking_lot::Mutex;

use crate::{api::ottla_act_as::ConsoleUser, prelude::*};

type AtClose = Box<dyn FnOnce() + Send>;

/// Identifies the feature that has registered a callback for when the connection closes.
#[derive(Clone, Copy)]
pub(crate) enum CloseCallbackKind {
    Telemetry,
    ShareSessions,
}

/// The client of one connection. All requests of the connection share this value.
#[derive(Default)]
pub struct ClientState {
    counts: Arc<SoftwareCounts>,
    listener: Arc<str>,
    software: OnceLock<ClientSoftwareGuard>,
    /// Set if this is a connection of Ottla's web console, to the user and browser on whose behalf it sends
    /// requests (ADR 0034).
    pub(crate) user: OnceLock<Box<ConsoleUser>>,
    at_close: Mutex<CloseCallbacks>,
    /// Monotonic time in milliseconds until which the client's next request must wait.
    paused_until: AtomicI64,
    /// Monotonic time in milliseconds until which the connection stays open, even if it is idle.
    open_until: AtomicI64,
    has_verified_node: AtomicBool,
    is_proxied: AtomicBool,
    /// If a producer's batch is refused and its next batch is accepted, the client considers both written.
    /// When the broker refuses a batch for lack of memory and cannot remember which one, Produce therefore
    /// requires new producers on this connection to start at sequence 0, until this monotonic time in
    /// milliseconds.
    pub(crate) unknown_refusals_until: AtomicI64,
}

impl ClientState {
    /// Creates the state for a new connection. The connection is added to `counts` as soon as its client
    /// software is known.
    #[must_use]
    pub fn new(counts: Arc<SoftwareCounts>, listener: Arc<str>) -> Arc<Self> {
        Arc::new(Self { counts, listener, ..Self::default() })
    }

    /// Returns the client's software, if its ApiVersions request had one.
    #[must_use]
    pub fn software(&self) -> Option<&ClientSoftware> {
        self.software.get().map(ClientSoftwareGuard::software)
    }

    /// Sets the client's software. Only the first call has an effect.
    pub(crate) fn set_software(&self, name: &str, version: &str) {
        self.software.get_or_init(|| self.counts.count(&self.listener, name, version));
    }

    /// Records that the client has sent the expected cluster id and node id (KIP-1242).
    pub(crate) fn set_verified_node(&self) {
        self.has_verified_node.store(true, Ordering::Relaxed);
    }

    /// True if the client is known to have reached the node that it expects.
    pub(crate) fn has_verified_node(&self) -> bool {
        self.has_verified_node.load(Ordering::Relaxed)
    }

    /// Records that the client is behind a proxy, because the source port that it reported in ApiVersions
    /// differs from the one that this node sees. Only other nodes report their port.
    pub(crate) fn set_proxied(&self) {
        self.is_proxied.store(true, Ordering::Relaxed);
    }

    /// True if the client claims to be a node behind a proxy. Trust this only in an authorized request.
    pub(crate) fn is_proxied(&self) -> bool {
        self.is_proxied.load(Ordering::Relaxed)
    }

    /// Delays the connection's next request until this time.
    pub(crate) fn pause_until(&self, end: Millis) {
        self.paused_until.fetch_max(end.0, Ordering::Relaxed);
    }

    /// Returns the time at which the connection's next request may be read. `None` if it never had to wait.
    pub(crate) fn paused_until(&self) -> Option<Millis> {
        let end = self.paused_until.load(Ordering::Relaxed);
        (end != 0).then_some(Millis(end))
    }

    /// Suspends `connections.max.idle.ms` until this time.
    pub(crate) fn keep_open_until(&self, end: Millis) {
        self.open_until.fetch_max(end.0, Ordering::Relaxed);
    }

    /// True if the connection stays open, even if it is idle.
    pub(crate) fn stays_open(&self, now: Millis) -> bool {
        now.0 < self.open_until.load(Ordering::Relaxed)
    }

    /// True if a close callback is registered for this purpose.
    pub(crate) fn has_at_close(&self, purpose: CloseCallbackKind) -> bool {
        self.at_close.lock().0[purpose as usize].is_some()
    }

    /// Calls `run` when the connection has closed. Replaces an earlier callback with the same purpose.
    pub(crate) fn at_close(&self, purpose: CloseCallbackKind, run: impl FnOnce() + Send + 'static) {
        self.at_close.lock().0[purpose as usize] = Some(Box::new(run));
    }
}

/// One callback for each [`CloseCallbackKind`]. They run when the connection's state is dropped.
#[derive(Default)]
struct CloseCallbacks([Option<AtClose>; 2]);

impl Drop for CloseCallbacks {
    fn drop(&mut self) {
        self.0.iter_mut().filter_map(Option::take).for_each(|run| run());
    }
}

impl std::fmt::Debug for ClientState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ClientState").field(&self.software()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn runs_only_latest_function_when_connection_closes() {
        let ran = Arc::new(AtomicUsize::new(0));
        let client = ClientState::new(Arc::default(), "PLAINTEXT".into());
        for number in [1, 2] {
            let ran = ran.clone();
            client.at_close(CloseCallbackKind::Telemetry, move || {
                ran.fetch_add(number, Ordering::Relaxed);
            });
        }
        assert_eq!(ran.load(Ordering::Relaxed), 0);
        drop(client);
        assert_eq!(ran.load(Ordering::Relaxed), 2);
    }
}
