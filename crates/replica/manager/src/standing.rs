//! This broker's standing in the cluster, for all parts that depend on it. `ottla-membership` updates it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use ottla_codec::messages::BrokerHeartbeatResponse;
use ottla_replica_core::standing::{ReachReport, Standing, StandingSettings};
use ottla_types::Millis;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::registry::Registry;

/// The shared [`Standing`] of this broker.
pub struct SharedStanding {
    /// The rules.
    pub rules: Mutex<Standing>,
    /// Notified when the report for heartbeats has changed.
    pub report_changed: Notify,
    /// A copy of the rules' decision, so that requests take no lock.
    is_aside: AtomicBool,
    /// A copy of [`Standing::hand_over_offset`].
    hand_over_offset: AtomicI64,
    registry: Arc<Registry>,
}

impl SharedStanding {
    /// Time between two ticks of the rules, in ms.
    pub const TICK_MS: i64 = 500;

    pub(crate) fn new(registry: Arc<Registry>) -> Self {
        let config = Arc::clone(&registry.config());
        let is_lag_set = config.layers.set_text("replica.lag.time.max.ms").is_some();
        // Kafka's controllers do not tell their timeout, and only their files may have a longer one.
        let heartbeats_ms = 3 * i64::from(config.broker_heartbeat_interval_ms);
        let settings = StandingSettings {
            session_ms: heartbeats_ms.max(config.broker_session_timeout_ms.into()),
            explicit_lag_ms: is_lag_set.then_some(config.replica_lag_time_max_ms),
            tick_ms: Self::TICK_MS,
        };
        let rules = Mutex::new(Standing::new(settings, registry.clock.ticks()));
        let is_aside = AtomicBool::new(false);
        let hand_over_offset = AtomicI64::new(-1);
        Self { rules, report_changed: Notify::new(), is_aside, hand_over_offset, registry }
    }

    /// Returns the monotonic time for the rules.
    pub fn now(&self) -> Millis {
        self.registry.clock.ticks()
    }

    /// Returns the report for the next heartbeat.
    pub fn report(&self) -> ReachReport {
        let mut report = self.rules.lock().report();
        if let Some(topics) = &mut report.unreplicated {
            self.registry.each(|replica| {
                let view = replica.view();
                if view.is_leader && replica.unconfirmed_end.load(Ordering::Relaxed) > view.high_watermark {
                    topics.insert(replica.topic_id);
                }
            });
        }
        report
    }

    /// Takes the response to a heartbeat that was sent at `sent`.
    pub fn heartbeat_answered(&self, sent: Millis, answer: &BrokerHeartbeatResponse) {
        let mut rules = self.rules.lock();
        rules.heartbeat_answered(sent, self.now(), answer);
        self.hand_over_offset.store(rules.hand_over_offset(), Ordering::Release);
    }

    /// True if other brokers have taken partitions over, and the image does not show which ones yet.
    pub(crate) fn awaits_hand_over(&self) -> bool {
        let offset = self.hand_over_offset.load(Ordering::Acquire);
        offset >= 0 && self.registry.image().position.offset < offset
    }

    /// Publishes whether this broker steps aside. Returns the previous value.
    pub fn set_aside(&self, is_aside: bool) -> bool {
        self.is_aside.swap(is_aside, Ordering::AcqRel)
    }

    pub(crate) fn is_aside(&self) -> bool {
        self.is_aside.load(Ordering::Acquire)
    }

    pub(crate) fn has_session(&self) -> bool {
        let image = self.registry.image();
        let is_alone = image.brokers.keys().all(|id| *id == self.registry.node);
        is_alone || self.rules.lock().has_session(self.now(), image.position.offset)
    }
}
