//! Rates per second, as Kafka's meters compute them.

use std::time::Duration;

/// Moving averages of a counter's rate per second, over one, five and fifteen minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// The counter at the last update.
    counted: u64,
    /// `None` before the first update.
    averages: Option<[f64; 3]>,
}

impl Rates {
    /// Time between two calls of [`update`](Self::update).
    pub const INTERVAL: Duration = Duration::from_secs(5);

    /// Updates the averages with the counter's current value.
    pub fn update(&mut self, count: u64) {
        let seconds = Self::INTERVAL.as_secs_f64();
        let now = count.saturating_sub(self.counted) as f64 / seconds;
        let before = self.averages.unwrap_or([now; 3]);
        let minutes = [1.0, 5.0, 15.0];
        self.averages = Some(std::array::from_fn(|at| {
            let weight = 1.0 - (-seconds / 60.0 / minutes[at]).exp();
            before[at] + weight * (now - before[at])
        }));
        self.counted = count;
    }

    /// Returns the averages over one, five and fifteen minutes.
    #[must_use]
    pub fn averages(&self) -> [f64; 3] {
        self.averages.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_a_load_and_decays_after_it() {
        let mut rates = Rates::default();
        (1..=12).for_each(|minute| rates.update(minute * 500));
        assert_eq!(rates.averages().map(f64::round), [100.0; 3]);
        // After one minute without load, the average over n minutes has decayed by e^(-1/n).
        (0..12).for_each(|_| rates.update(6000));
        assert_eq!(rates.averages().map(f64::round), [37.0, 82.0, 94.0]);
    }
}
