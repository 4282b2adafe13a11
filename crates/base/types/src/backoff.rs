//! Exponential backoff between the attempts of an operation.

use std::time::Duration;

/// A wait that doubles after each failure in a row, up to a limit.
///
/// A loop copies a constant and calls [`Self::next_wait`]. A core that counts failures in its own state calls
/// [`Self::wait_ms`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first_ms: i64,
    max_ms: i64,
    retries: u32,
}

impl Backoff {
    /// Returns a backoff with this first and this longest wait. The limit applies to the first wait, too.
    pub const fn from_millis(first_ms: i64, max_ms: i64) -> Self {
        Self { first_ms, max_ms, retries: 0 }
    }

    /// Returns the wait in ms that follows `retries` earlier waits. The result is never negative.
    pub fn wait_ms(&self, retries: u32) -> i64 {
        self.first_ms.saturating_mul(2_i64.saturating_pow(retries)).min(self.max_ms).max(0)
    }

    /// Returns [`Self::wait_ms`] as a duration.
    pub fn wait(&self, retries: u32) -> Duration {
        crate::millis(self.wait_ms(retries))
    }

    /// Returns [`Self::wait_ms`] plus or minus up to `percent`, so that many callers do not retry at once.
    pub fn jittered_ms(&self, retries: u32, percent: u8, random: u64) -> i64 {
        let jitter = (random % (2 * u64::from(percent) + 1)) as i64 - i64::from(percent);
        self.wait_ms(retries).saturating_mul(100 + jitter) / 100
    }

    /// Counts a failure, and returns the wait before the next attempt.
    pub fn next_wait(&mut self) -> Duration {
        self.retries = self.retries.saturating_add(1);
        self.wait(self.retries - 1)
    }

    /// True if a failure was counted since the last reset.
    pub fn has_failed(&self) -> bool {
        self.retries > 0
    }

    /// Forgets the failures after a success.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_limit_when_failures_go_on() {
        let mut backoff = Backoff::from_millis(10, 50);
        assert_eq!([(); 5].map(|()| backoff.next_wait().as_millis()), [10, 20, 40, 50, 50]);
        assert!(backoff.has_failed());
        backoff.reset();
        assert_eq!(backoff.next_wait().as_millis(), 10);
    }

    #[test]
    fn stays_in_range_when_numbers_are_extreme() {
        assert_eq!(Backoff::from_millis(3, i64::MAX).wait_ms(u32::MAX), i64::MAX);
        assert_eq!(Backoff::from_millis(10, 5).wait_ms(0), 5);
        assert_eq!(Backoff::from_millis(-1, 5).wait(3), Duration::ZERO);
    }

    #[test]
    fn varies_both_ways_when_jittered() {
        let waits = (0..100).map(|random| Backoff::from_millis(500, 1000).jittered_ms(1, 20, random));
        assert_eq!((waits.clone().min(), waits.max()), (Some(800), Some(1200)));
    }
}
