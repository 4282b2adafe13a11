//! Throttled replication (KIP-73, KIP-455): limits the rate at which the named replicas catch up.
//!
//! The topic's `leader.replication.throttled.replicas` and `follower.replication.throttled.replicas` name the
//! replicas. The broker's `leader.replication.throttled.rate` and `follower.replication.throttled.rate` limit
//! the bytes per second that the broker sends to these replicas, or fetches for them. The rate is measured as
//! in Kafka, over a window of samples. Above the rate, replication pauses until the average is below the rate
//! again. In-sync replicas are measured but never paused.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_config::ReplicationThrottle;
use ottla_metrics::SlidingWindow;
use ottla_types::Millis;
use parking_lot::Mutex;

/// Bytes of the latest samples.
#[derive(Debug)]
pub(crate) struct QuotaWindow(SlidingWindow);

impl QuotaWindow {
    /// Creates a window of `samples` (`replication.quota.window.num`), each `sample_ms` milliseconds long.
    pub(crate) fn new(samples: usize, sample_ms: i64) -> Self {
        Self(SlidingWindow::new(samples, sample_ms))
    }

    /// Adds bytes that were transferred.
    pub(crate) fn record(&mut self, now: Millis, bytes: u64) {
        self.0.add(now.0, bytes as f64);
    }

    /// True if more than `rate` bytes per second were transferred, on average since the oldest sample began.
    pub(crate) fn is_above(&mut self, now: Millis, rate: i64) -> bool {
        self.0.sum(now.0) * 1000.0 > rate.max(0) as f64 * self.0.span_ms(now.0) as f64
    }
}

/// The rate of one direction.
#[derive(Debug)]
pub(crate) struct Throttle {
    rate: AtomicI64,
    window: Mutex<QuotaWindow>,
}

impl Throttle {
    fn new(rate: i64, config: &ReplicationThrottle) -> Self {
        let window = QuotaWindow::new(config.window_samples, i64::from(config.window_sample_seconds) * 1000);
        Self { rate: AtomicI64::new(rate), window: Mutex::new(window) }
    }

    fn set_rate(&self, rate: i64) {
        self.rate.store(rate, Ordering::Relaxed);
    }

    pub(crate) fn is_exceeded(&self, now: Millis) -> bool {
        let rate = self.rate.load(Ordering::Relaxed);
        rate < i64::MAX && self.window.lock().is_above(now, rate)
    }

    pub(crate) fn record(&self, now: Millis, bytes: usize) {
        self.window.lock().record(now, bytes as u64);
    }
}

/// The throttles of both directions.
#[derive(Debug)]
pub(crate) struct Throttles {
    /// Limits bytes sent to followers.
    pub(crate) leader: Throttle,
    /// Limits bytes fetched from leaders.
    pub(crate) follower: Throttle,
}

impl Throttles {
    pub(crate) fn new(config: &ReplicationThrottle) -> Self {
        Self {
            leader: Throttle::new(config.leader_rate, config),
            follower: Throttle::new(config.follower_rate, config),
        }
    }

    pub(crate) fn set_rates(&self, config: &ReplicationThrottle) {
        self.leader.set_rate(config.leader_rate);
        self.follower.set_rate(config.follower_rate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_rate_over_present_samples() {
        let mut window = QuotaWindow::new(11, 1000);
        assert!(!window.is_above(Millis(0), 0), "nothing was sent");
        window.record(Millis(0), 1000);
        // A window is never shorter than a sample.
        assert!(!window.is_above(Millis(0), 1000) && window.is_above(Millis(0), 999));
        window.record(Millis(500), 1000);
        assert!(window.is_above(Millis(999), 1999) && !window.is_above(Millis(999), 2000));
        // The average falls with time.
        assert!(window.is_above(Millis(1999), 1000) && !window.is_above(Millis(2000), 1000));
        window.record(Millis(2000), 1);
        assert!(window.is_above(Millis(2000), 1000) && !window.is_above(Millis(2001), 1000));
        assert!(window.is_above(Millis(10_000), 0));
    }

    #[test]
    fn forgets_bytes_when_samples_leave_window() {
        let mut window = QuotaWindow::new(3, 1000);
        window.record(Millis(0), 90_000);
        for second in 1..3 {
            window.record(Millis(second * 1000), 1000);
        }
        assert!(window.is_above(Millis(2999), 30_000));
        // The last byte of the first sample is three seconds old.
        assert!(!window.is_above(Millis(3000), 1000));
        // After a pause the window is empty.
        assert!(!window.is_above(Millis(60_000), 0));
        window.record(Millis(60_000), 500);
        assert!(!window.is_above(Millis(60_000), 500));
        (0..1000).for_each(|at| window.record(Millis(70_000 + at * 1000), u64::MAX));
        assert!(window.is_above(Millis(1_069_000), i64::MAX), "the sum does not overflow");
    }

    #[test]
    fn limits_steady_stream_to_rate() {
        let mut window = QuotaWindow::new(11, 1000);
        let mut sent = 0u64;
        let rate = 10_000;
        for now in 0..60_000 {
            if !window.is_above(Millis(now), rate) {
                window.record(Millis(now), 700);
                sent += 700;
            }
        }
        assert!((595_000..=650_000).contains(&sent), "{sent} bytes in a minute at {rate} a second");
    }
}
