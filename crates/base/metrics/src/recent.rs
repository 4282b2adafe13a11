//! Average and maximum of recent durations.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// Average and maximum of the durations added since the second-to-last call of [`rotate`](Self::rotate). It
/// is meant for rare events, because adding takes a lock.
#[derive(Debug, Default)]
pub struct RecentTimes(Mutex<[Sum; 2]>);

#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    count: u32,
    total: Duration,
    longest: Duration,
}

impl RecentTimes {
    /// Adds a duration.
    pub fn add(&self, time: Duration) {
        let [_, newest] = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        newest.count += 1;
        newest.total += time;
        newest.longest = newest.longest.max(time);
    }

    /// Discards the durations that were added before the previous call.
    pub fn rotate(&self) {
        let mut halves = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *halves = [halves[1], Sum::default()];
    }

    /// Returns the average and the maximum in milliseconds. As in Kafka, both are NaN if there are no values.
    #[must_use]
    pub fn average_and_maximum(&self) -> [f64; 2] {
        let [one, two] = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = one.count + two.count;
        if count == 0 {
            return [f64::NAN; 2];
        }
        [(one.total + two.total) / count, one.longest.max(two.longest)]
            .map(|time| time.as_secs_f64() * 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgets_times_after_two_rotations() {
        let times = RecentTimes::default();
        assert!(times.average_and_maximum()[0].is_nan());
        times.add(Duration::from_millis(1));
        times.rotate();
        times.add(Duration::from_millis(5));
        assert_eq!(times.average_and_maximum(), [3.0, 5.0]);
        times.rotate();
        assert_eq!(times.average_and_maximum(), [5.0, 5.0]);
        times.rotate();
        assert!(times.average_and_maximum()[1].is_nan());
    }
}
