//! Quantiles of recent values.

use std::sync::atomic::{AtomicUsize, Ordering};

use histogram::{AtomicHistogram32, Histogram32};

/// The quantiles that Kafka reports, with their names in Prometheus.
pub const QUANTILES: [(&str, f64); 6] =
    [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];

/// Bucket precision. The relative error of a quantile is 2^-4, about 6%.
const GROUPING_POWER: u8 = 4;
/// The maximum value is 2^32 - 1. Larger values are recorded as the maximum.
const MAX_VALUE_POWER: u8 = 32;

/// Quantiles of the values since the second-to-last call of [`rotate`](Self::rotate). Uses 4 KB.
///
/// Kafka weights its values by age, so that those of the last five minutes count most.
pub struct Histogram {
    halves: [AtomicHistogram32; 2],
    /// Index of the half that receives new values.
    current: AtomicUsize,
}

impl Default for Histogram {
    fn default() -> Self {
        let half = || AtomicHistogram32::new(GROUPING_POWER, MAX_VALUE_POWER).expect("the powers are valid");
        Self { halves: [half(), half()], current: AtomicUsize::new(0) }
    }
}

impl Histogram {
    /// Adds a value.
    pub fn record(&self, value: u64) {
        let value = value.min(u32::MAX.into());
        let added = self.halves[self.current.load(Ordering::Relaxed)].increment(value);
        debug_assert!(added.is_ok(), "{value} is in the range");
    }

    /// Deletes the values from before the previous call. If there are no newer values, the old ones stay, as
    /// in Kafka.
    pub fn rotate(&self) {
        let current = self.current.load(Ordering::Relaxed);
        if self.halves[current].load().as_slice().iter().any(|count| *count > 0) {
            self.halves[1 - current].drain();
            self.current.store(1 - current, Ordering::Relaxed);
        }
    }

    /// Returns the values of [`QUANTILES`]. `None` if there are no values yet.
    #[must_use]
    pub fn quantiles(&self) -> Option<[u64; QUANTILES.len()]> {
        let [first, second] = self.halves.each_ref().map(AtomicHistogram32::load);
        let all: Histogram32 = first.wrapping_add(&second).ok()?;
        let mut buckets = QUANTILES.map(|_| None);
        all.quantile_buckets_into(&QUANTILES.map(|(_, quantile)| quantile), &mut buckets).ok()?;
        let mut values = [0; QUANTILES.len()];
        for (value, bucket) in values.iter_mut().zip(buckets) {
            *value = bucket?.end();
        }
        Some(values)
    }
}

impl std::fmt::Debug for Histogram {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Histogram").field(&self.quantiles()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_quantiles_within_the_error() {
        let histogram = Histogram::default();
        assert_eq!(histogram.quantiles(), None);
        (1..=10_000).for_each(|value| histogram.record(value));
        let found = histogram.quantiles().expect("values");
        for ((name, quantile), value) in QUANTILES.into_iter().zip(found) {
            let exact = quantile * 10_000.0;
            assert!((exact..=exact * 1.07).contains(&(value as f64)), "{name}: {value} instead of {exact}");
        }
        histogram.record(u64::MAX);
    }

    #[test]
    fn forgets_old_values_when_there_are_newer_ones() {
        let histogram = Histogram::default();
        histogram.record(1000);
        (0..5).for_each(|_| histogram.rotate());
        assert!(histogram.quantiles().expect("the old value")[0] >= 1000);
        histogram.record(3);
        histogram.rotate();
        histogram.record(3);
        histogram.rotate();
        assert_eq!(histogram.quantiles(), Some([3; QUANTILES.len()]));
    }
}
