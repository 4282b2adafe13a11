//! Limits the rate of uploads or of remote reads, for the whole broker (KIP-956).

use ottla_config::RemoteQuota;
use ottla_metrics::SlidingWindow;
use ottla_types::Millis;
use parking_lot::Mutex;

/// The bytes transferred in the most recent quota windows. Nothing is measured while there is no limit.
#[derive(Debug, Default)]
pub(crate) struct Quota(Mutex<Option<SlidingWindow>>);

impl Quota {
    /// Returns the time in ms until the rate is within the quota again, or 0. `now` is monotonic.
    pub(crate) fn delay_ms(&self, quota: &RemoteQuota, now: Millis) -> i64 {
        let delay = |samples: &mut SlidingWindow| {
            let needed_ms = samples.sum(now.0) * 1000.0 / quota.bytes_per_second.max(1) as f64;
            (needed_ms.ceil() as i64 - samples.window_ms(now.0)).max(0)
        };
        self.with_samples(quota, delay).unwrap_or(0)
    }

    /// Adds bytes that were transferred. `now` is monotonic.
    pub(crate) fn record(&self, quota: &RemoteQuota, now: Millis, bytes: usize) {
        self.with_samples(quota, |samples| samples.add(now.0, bytes as f64));
    }

    fn with_samples<T>(&self, quota: &RemoteQuota, f: impl FnOnce(&mut SlidingWindow) -> T) -> Option<T> {
        // As in Kafka, only the rate can change while the broker runs.
        let count = usize::try_from(quota.windows).unwrap_or(1);
        let empty = || SlidingWindow::new(count, i64::from(quota.window_seconds) * 1000);
        (quota.bytes_per_second < i64::MAX).then(|| f(self.0.lock().get_or_insert_with(empty)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_when_window_has_too_many_bytes() {
        let used = Quota::default();
        let quota = RemoteQuota { bytes_per_second: 100, windows: 11, window_seconds: 1 };
        used.record(&quota, Millis(0), 1000);
        assert_eq!(used.delay_ms(&quota, Millis(0)), 0);
        used.record(&quota, Millis(0), 50);
        assert_eq!(used.delay_ms(&quota, Millis(0)), 500);
        assert_eq!(used.delay_ms(&quota, Millis(20_000)), 0);
    }
}
