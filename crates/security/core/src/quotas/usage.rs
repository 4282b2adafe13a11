//! Measures the usage of a quota, and computes the throttle time of clients that exceed it.

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicI64, AtomicU64, Ordering},
};

use ottla_metrics::SlidingWindow;
use ottla_types::Millis;

use super::{Window, groups::LastUsed};

/// The usage of one quota by the clients that share it.
#[derive(Debug)]
pub struct Usage {
    window: Window,
    /// The limit per second, as the bits of an `f64`. Infinity if there is no limit.
    limit: AtomicU64,
    /// Time of the last use, or the end of a client's throttle time, in milliseconds.
    last_used: AtomicI64,
    measured: Mutex<UsageSamples>,
}

#[derive(Debug)]
struct UsageSamples {
    amounts: SlidingWindow,
    /// The sum and the count of the throttle times.
    throttled: [SlidingWindow; 2],
}

impl Usage {
    /// Creates a tracker with no recorded usage.
    #[must_use]
    pub fn new(window: Window, limit: Option<f64>, now: Millis) -> Self {
        let usage = Self {
            window,
            limit: AtomicU64::default(),
            last_used: AtomicI64::new(now.0),
            measured: Mutex::new(UsageSamples {
                amounts: SlidingWindow::new(window.samples, window.sample_ms),
                throttled: [(); 2].map(|()| SlidingWindow::new(window.samples, window.sample_ms)),
            }),
        };
        usage.set_limit(limit);
        usage
    }

    /// Averages the throttle times over a different window than the usage.
    pub(super) fn with_throttle_window(self, window: Window) -> Self {
        self.lock().throttled = [(); 2].map(|()| SlidingWindow::new(window.samples, window.sample_ms));
        self
    }

    /// Replaces the limit per second. The new limit also applies to usage that is already recorded.
    pub fn set_limit(&self, limit: Option<f64>) {
        self.limit.store(limit.unwrap_or(f64::INFINITY).to_bits(), Ordering::Relaxed);
    }

    /// True if there is a limit.
    pub(super) fn is_limited(&self) -> bool {
        self.limit().is_finite()
    }

    fn limit(&self) -> f64 {
        f64::from_bits(self.limit.load(Ordering::Relaxed))
    }

    /// Adds an amount, and returns the time in milliseconds that the client must wait. 0 if it is within its
    /// quota.
    pub fn charge(&self, now: Millis, amount: f64) -> i32 {
        let mut measured = self.lock();
        measured.amounts.add(now.0, amount);
        self.last_used.fetch_max(now.0, Ordering::Relaxed);
        self.excess_ms(&mut measured, now)
    }

    /// Adds an amount without checking the quota. A negative amount refunds an earlier charge.
    pub fn add(&self, now: Millis, amount: f64) {
        self.lock().amounts.add(now.0, amount);
        self.last_used.fetch_max(now.0, Ordering::Relaxed);
    }

    /// Returns the time in milliseconds that the client must wait. 0 if it is within its quota.
    pub fn throttle_ms(&self, now: Millis) -> i32 {
        self.excess_ms(&mut self.lock(), now)
    }

    /// Returns the time until the average rate is back within the limit, assuming no further usage.
    ///
    /// For an observed rate O over the window W and the limit T, this is the X for which O * W / (W + X) = T.
    fn excess_ms(&self, measured: &mut UsageSamples, now: Millis) -> i32 {
        let limit = self.limit();
        let window_ms = measured.amounts.window_ms(now.0) as f64;
        let rate = measured.amounts.sum(now.0) * 1000.0 / window_ms;
        if rate > limit {
            // The conversion saturates.
            ((rate - limit) / limit * window_ms).round() as i32
        } else {
            0
        }
    }

    /// Returns the largest amount that does not exceed the quota by itself. Infinity if there is no limit.
    #[must_use]
    pub fn window_capacity(&self) -> f64 {
        let limit = self.limit();
        if limit.is_finite() { limit * self.window.seconds_of_complete_samples() } else { f64::INFINITY }
    }

    /// Returns the amount that is left of the quota now. Infinity if there is no limit.
    #[must_use]
    pub fn left(&self, now: Millis) -> f64 {
        (self.window_capacity() - self.lock().amounts.sum(now.0)).max(0.0)
    }

    /// Records that a client was told to wait.
    pub fn record_throttle(&self, now: Millis, ms: i32) {
        // A throttled client is not idle, so its state must not expire while it waits.
        self.last_used.fetch_max(now.plus(ms.into()).0, Ordering::Relaxed);
        let [sum, count] = &mut self.lock().throttled;
        sum.add(now.0, f64::from(ms));
        count.add(now.0, 1.0);
    }

    /// Returns the average usage per second.
    #[must_use]
    pub fn rate(&self, now: Millis) -> f64 {
        let amounts = &mut self.lock().amounts;
        amounts.sum(now.0) * 1000.0 / amounts.window_ms(now.0) as f64
    }

    /// Returns the average of the recent throttle times in milliseconds. As in Kafka, NaN if there are none.
    #[must_use]
    pub fn average_throttle_ms(&self, now: Millis) -> f64 {
        let [sum, count] = &mut self.lock().throttled;
        sum.sum(now.0) / count.sum(now.0)
    }

    fn lock(&self) -> MutexGuard<'_, UsageSamples> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LastUsed for Arc<Usage> {
    fn last_used(&self) -> Millis {
        Millis(self.last_used.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(limit: f64) -> Usage {
        Usage::new(Window::default(), Some(limit), Millis(0))
    }

    #[test]
    fn throttles_as_long_as_kafka_does() {
        // The values of Kafka's own tests: 500 bytes per second in a window of ten complete samples.
        let usage = usage(500.0);
        let mut now = Millis(0);
        for _ in 0..10 {
            assert_eq!(usage.charge(now, 400.0), 0);
            now = now.plus(1000);
        }
        now = now.plus(500);
        // 400 * 10 + 2300 bytes in 10.5 seconds are 600 bytes per second.
        assert_eq!(usage.charge(now, 2300.0), 2100);
        assert_eq!(usage.throttle_ms(now), 2100);
        for _ in 0..10 {
            now = now.plus(1000);
            usage.charge(now, 400.0);
        }
        assert_eq!(usage.throttle_ms(now), 2600, "6300 bytes in 10 seconds");
        assert_eq!(usage.throttle_ms(now.plus(1000)), 0, "the burst has left the window");
    }

    #[test]
    fn takes_amounts_back() {
        let usage = usage(100.0);
        assert_eq!(usage.charge(Millis(0), 2000.0), 10_000);
        usage.add(Millis(0), -2000.0);
        assert_eq!((usage.throttle_ms(Millis(0)), usage.window_capacity()), (0, 1000.0));
        assert_eq!(usage.charge(Millis(0), 1000.0), 0, "the largest amount is within the quota");
    }

    #[test]
    fn survives_senseless_limits() {
        for limit in [f64::NAN, f64::MIN_POSITIVE, f64::INFINITY, f64::MAX] {
            let usage = usage(limit);
            let ms = usage.charge(Millis(0), 1e300);
            assert_eq!(ms, if limit == f64::MIN_POSITIVE { i32::MAX } else { 0 }, "{limit}");
            let _ = usage.window_capacity();
        }
    }

    #[test]
    fn averages_recent_throttle_times() {
        let usage = usage(1.0);
        assert!(usage.average_throttle_ms(Millis(0)).is_nan());
        usage.record_throttle(Millis(0), 100);
        usage.record_throttle(Millis(10), 300);
        assert_eq!(usage.average_throttle_ms(Millis(20)), 200.0);
        assert!(usage.average_throttle_ms(Millis(100_000)).is_nan());
    }
}
