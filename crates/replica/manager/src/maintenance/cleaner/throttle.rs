//! Limits the bytes per second that all cleaner threads read and write.

use std::time::Duration;

use parking_lot::Mutex;

/// A rate limiter that schedules reads and writes back to back at the given rate.
#[derive(Debug, Default)]
pub(super) struct CleanerThrottle {
    plan: Mutex<Plan>,
}

#[derive(Debug, Default)]
struct Plan {
    /// Bytes per second.
    rate: f64,
    /// Time at which all transfers so far would have finished at that rate.
    done: Duration,
}

impl CleanerThrottle {
    /// Counts `bytes` that were transferred at `now`, and returns how long to wait before the next transfer.
    /// Earlier transfers are forgotten when `rate` changes.
    pub(super) fn wait_after(&self, bytes: usize, rate: f64, now: Duration) -> Duration {
        let Ok(time) = Duration::try_from_secs_f64(bytes as f64 / rate.max(1.0)) else {
            return Duration::ZERO;
        };
        let mut plan = self.plan.lock();
        if plan.rate != rate {
            *plan = Plan { rate, done: now };
        }
        plan.done = plan.done.max(now).saturating_add(time);
        plan.done.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_as_long_as_the_bytes_take() {
        let pace = CleanerThrottle::default();
        let ms = Duration::from_millis;
        assert_eq!(pace.wait_after(500, 1000.0, ms(10_000)), ms(500));
        assert_eq!(pace.wait_after(500, 1000.0, ms(10_100)), ms(900), "another thread transfers, too");
        assert_eq!(pace.wait_after(100, 1000.0, ms(20_000)), ms(100));
        assert_eq!(pace.wait_after(1 << 30, f64::MAX, ms(30_000)), Duration::ZERO);
    }

    #[test]
    fn forgets_earlier_transfers_when_the_rate_changes() {
        let pace = CleanerThrottle::default();
        let now = Duration::from_secs(10);
        assert_eq!(pace.wait_after(1 << 20, 1.0, now), Duration::from_secs(1 << 20));
        assert_eq!(pace.wait_after(500, 1000.0, now), Duration::from_millis(500));
    }
}
