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

/// The rate of one direction.
#[derive(Debug)]
pub(crate) struct Throttle {
    rate: AtomicI64,
    /// Bytes of the latest samples.
    window: Mutex<SlidingWindow>,
}

impl Throttle {
    fn new(rate: i64, config: &ReplicationThrottle) -> Self {
        let window =
            SlidingWindow::new(config.window_samples, i64::from(config.window_sample_seconds) * 1000);
        Self { rate: AtomicI64::new(rate), window: Mutex::new(window) }
    }

    /// True if the average since the oldest sample began is above the rate.
    pub(crate) fn is_exceeded(&self, now: Millis) -> bool {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate == i64::MAX {
            return false;
        }
        let mut window = self.window.lock();
        window.sum(now.0) * 1000.0 > rate.max(0) as f64 * window.span_ms(now.0) as f64
    }

    pub(crate) fn record(&self, now: Millis, bytes: usize) {
        self.window.lock().add(now.0, bytes as f64);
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
        self.leader.rate.store(config.leader_rate, Ordering::Relaxed);
        self.follower.rate.store(config.follower_rate, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(samples: usize) -> Throttle {
        Throttle { rate: AtomicI64::new(0), window: Mutex::new(SlidingWindow::new(samples, 1000)) }
    }

    impl Throttle {
        fn is_above(&self, now: Millis, rate: i64) -> bool {
            self.rate.store(rate, Ordering::Relaxed);
            self.is_exceeded(now)
        }
    }

    #[test]
    fn averages_rate_over_present_samples() {
        let window = throttle(11);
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
        let window = throttle(3);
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
        (0..1000).for_each(|at| window.record(Millis(70_000 + at * 1000), usize::MAX));
        assert!(window.is_above(Millis(1_069_000), i64::MAX - 1), "the sum does not overflow");
    }

    #[test]
    fn limits_steady_stream_to_rate() {
        let window = throttle(11);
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
