//! Sums over a sliding window, as Kafka measures the rates of its quotas.

use std::collections::VecDeque;

/// A sliding window of recent values, summed up in samples of equal duration.
///
/// One extra sample is kept, because the oldest sample is only partly inside the window. Times are in
/// milliseconds, and may come from any clock.
#[derive(Clone, Debug)]
pub struct SlidingWindow {
    count: usize,
    sample_ms: i64,
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    started: i64,
    last: i64,
    sum: f64,
}

impl SlidingWindow {
    /// Creates an empty window of `count` samples, each `sample_ms` milliseconds long.
    #[must_use]
    pub fn new(count: usize, sample_ms: i64) -> Self {
        Self { count: count.max(1), sample_ms: sample_ms.max(1), samples: VecDeque::new() }
    }

    /// Adds a value. A negative value undoes an earlier one.
    pub fn add(&mut self, now: i64, value: f64) {
        self.drop_expired(now);
        match self.samples.back_mut() {
            Some(sample) if now.saturating_sub(sample.started) < self.sample_ms => {
                sample.last = sample.last.max(now);
                sample.sum += value;
            }
            _ => {
                self.samples.push_back(Sample { started: now, last: now, sum: value });
                while self.samples.len() > self.count + 1 {
                    self.samples.pop_front();
                }
            }
        }
    }

    /// Returns the sum of the values in the window.
    pub fn sum(&mut self, now: i64) -> f64 {
        self.drop_expired(now);
        // `sum` would return -0 if there are no samples.
        self.samples.iter().fold(0.0, |total, sample| total + sample.sum)
    }

    /// Returns the milliseconds since the oldest sample began, but at least the duration of one sample.
    pub fn span_ms(&mut self, now: i64) -> i64 {
        self.age_ms(now).max(self.sample_ms)
    }

    /// Returns the milliseconds by which Kafka divides a client's sum to get its rate. Missing samples count
    /// as empty, so the result is never much shorter than the window.
    pub fn window_ms(&mut self, now: i64) -> i64 {
        let age = self.age_ms(now);
        let complete = i64::try_from(self.count - 1).unwrap_or(i64::MAX);
        let missing = complete.saturating_sub(age / self.sample_ms).max(0);
        age.saturating_add(missing.saturating_mul(self.sample_ms)).max(1)
    }

    fn age_ms(&mut self, now: i64) -> i64 {
        self.drop_expired(now);
        self.samples.front().map_or(0, |oldest| now.saturating_sub(oldest.started).max(0))
    }

    /// Drops the samples whose last value is older than the window.
    fn drop_expired(&mut self, now: i64) {
        let span = self.sample_ms.saturating_mul(i64::try_from(self.count).unwrap_or(i64::MAX));
        while self.samples.front().is_some_and(|sample| now.saturating_sub(sample.last) >= span) {
            self.samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgets_values_when_samples_leave_window() {
        let mut samples = SlidingWindow::new(3, 1000);
        samples.add(0, 90.0);
        samples.add(1000, 1.0);
        samples.add(2000, 1.0);
        assert_eq!((samples.sum(2999), samples.sum(3000)), (92.0, 2.0));
        samples.add(3000, 5.0);
        samples.add(3000, -5.0);
        assert_eq!((samples.sum(3000), samples.sum(60_000)), (2.0, 0.0));
        (0..96).for_each(|step| samples.add(70_000 + step * 100, 1.0));
        assert_eq!(samples.samples.len(), 4, "the oldest sample is partly in the window");
    }

    #[test]
    fn counts_missing_samples_as_empty() {
        let mut samples = SlidingWindow::new(11, 1000);
        assert_eq!((samples.window_ms(0), samples.span_ms(0)), (10_000, 1000));
        samples.add(0, 1.0);
        assert_eq!((samples.window_ms(500), samples.span_ms(500)), (10_500, 1000));
        assert_eq!((samples.window_ms(1200), samples.span_ms(1200)), (10_200, 1200));
        samples.add(10_500, 1.0);
        assert_eq!((samples.window_ms(10_600), samples.span_ms(10_600)), (10_600, 10_600));
        assert_eq!(SlidingWindow::new(1, 1000).window_ms(0), 1, "never divides by zero");
    }
}
