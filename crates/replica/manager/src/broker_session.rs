//! Tells the rest of the broker whether it is still in contact with its cluster.
//!
//! A broker that is isolated from the controller may have been replaced as a leader without knowing it. The
//! state machine [`Connectivity`] detects this from heartbeat responses and from probes of other brokers,
//! which `ottla-membership` feeds into it. [`SharedConnectivity`] puts it behind a lock, and answers three
//! questions:
//!
//! - `has_session`: has the controller accepted a heartbeat within the session timeout? Jobs that only one
//!   node may run stop otherwise.
//! - `awaits_metadata`: is metadata with other leaders probably on its way? Appends with `acks=1` are then
//!   refused, because they would be lost.
//! - `is_self_fenced`: has the broker concluded that the cluster continues without it? It then closes client
//!   connections, so that the clients go elsewhere.
//!
//! The last two are asked for client requests, so the values that they need are copied into atomics.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use ottla_codec::messages::BrokerHeartbeatResponse;
use ottla_replica_core::connectivity::{Connectivity, ConnectivitySettings, ReachabilityReport};
use ottla_types::Millis;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::registry::ReplicaRegistry;

/// The shared [`Connectivity`] of this broker.
pub struct SharedConnectivity {
    /// The state machine that makes the decisions.
    pub state: Mutex<Connectivity>,
    /// Notified when the report for heartbeats has changed.
    pub report_changed: Notify,
    /// True while the broker has fenced itself. This copies the decision of `state`, so that requests need no
    /// lock.
    is_self_fenced: AtomicBool,
    /// A copy of [`Connectivity::session_bounds`], for the same reason.
    session_bounds: (AtomicI64, AtomicI64),
    registry: Arc<ReplicaRegistry>,
}

impl SharedConnectivity {
    /// Time between two calls of [`Connectivity::tick_with`], in ms.
    pub const TICK_MS: i64 = 500;

    pub(crate) fn new(registry: Arc<ReplicaRegistry>) -> Self {
        let config = Arc::clone(&registry.config());
        let is_lag_set = config.layers.explicit_text("replica.lag.time.max.ms").is_some();
        // Kafka's controllers do not report their session timeout, and a longer one may be configured only on
        // them, so assume at least three heartbeat intervals.
        let heartbeats_ms = 3 * i64::from(config.broker_heartbeat_interval_ms);
        let settings = ConnectivitySettings {
            session_ms: heartbeats_ms.max(config.broker_session_timeout_ms.into()),
            explicit_lag_ms: is_lag_set.then_some(config.replica_lag_time_max_ms),
            tick_ms: Self::TICK_MS,
        };
        let connectivity = Mutex::new(Connectivity::new(settings, registry.clock.ticks()));
        let is_self_fenced = AtomicBool::new(false);
        let session_bounds = (AtomicI64::new(i64::MAX), AtomicI64::new(-1));
        Self { state: connectivity, report_changed: Notify::new(), is_self_fenced, session_bounds, registry }
    }

    /// Returns the monotonic time to pass to [`Connectivity`].
    pub fn now(&self) -> Millis {
        self.registry.clock.ticks()
    }

    /// Returns the report about unreachable brokers for the next heartbeat. If the controller considers
    /// moving leadership away from this broker, the report also lists the topics that could lose records by
    /// that: those with `acks=1` or `acks=0` records above the high watermark.
    pub fn report(&self) -> ReachabilityReport {
        let mut report = self.state.lock().report();
        if let Some(topics) = &mut report.unreplicated {
            self.registry.each(|replica| {
                let view = replica.view();
                if view.is_leader && replica.weakly_acked_end.load(Ordering::Relaxed) > view.high_watermark {
                    topics.insert(replica.topic_id);
                }
            });
        }
        report
    }

    /// Processes the response to a heartbeat that was sent at `sent`.
    pub fn on_heartbeat_response(&self, sent: Millis, response: &BrokerHeartbeatResponse) {
        let mut connectivity = self.state.lock();
        connectivity.on_heartbeat_response(sent, self.now(), response);
        let (end, needed_offset) = connectivity.session_bounds();
        // In this order, so that no request sees the new end with the old offset.
        self.session_bounds.1.store(needed_offset, Ordering::Release);
        self.session_bounds.0.store(end.0, Ordering::Release);
    }

    /// See [`Connectivity::awaits_metadata`]. Takes no lock while the session is valid.
    pub(crate) fn awaits_metadata(&self) -> bool {
        let (end, needed_offset) = &self.session_bounds;
        let now = self.now();
        let image = self.registry.image();
        let offset = image.position.offset;
        let has_session =
            now.0 < end.load(Ordering::Acquire) && offset >= needed_offset.load(Ordering::Acquire);
        !has_session && image.brokers.len() > 1 && self.state.lock().awaits_metadata(now, offset)
    }

    /// Publishes whether this broker has fenced itself. Returns the previous value.
    pub fn set_self_fenced(&self, is_self_fenced: bool) -> bool {
        self.is_self_fenced.swap(is_self_fenced, Ordering::AcqRel)
    }

    pub(crate) fn is_self_fenced(&self) -> bool {
        self.is_self_fenced.load(Ordering::Acquire)
    }

    pub(crate) fn has_session(&self) -> bool {
        let image = self.registry.image();
        let is_alone = image.brokers.keys().all(|id| *id == self.registry.node);
        is_alone || self.state.lock().has_session(self.now(), image.position.offset)
    }
}
