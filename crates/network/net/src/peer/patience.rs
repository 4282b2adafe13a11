//! A timeout that counts only time without progress.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Minimum speed of a transfer in bytes per second. A slower transfer times out, so that a peer cannot hold a
/// request with single bytes.
const MIN_RATE: u64 = 4 << 10;
/// Maximum time between two checks of the progress.
const MAX_STEP: Duration = Duration::from_secs(1);
/// Maximum delay of a timer. After a longer delay, this process has stood still, and the step does not count.
const MAX_DELAY: Duration = Duration::from_millis(250);

/// The time that a wait has left. Waiting uses the time up, and transferred bytes restore it.
pub(super) struct Patience {
    limit: Duration,
    left: Duration,
}

impl Patience {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, left: limit }
    }

    /// Returns the time without progress.
    pub(super) fn used(&self) -> Duration {
        self.limit - self.left
    }

    pub(super) fn is_over(&self) -> bool {
        self.left.is_zero()
    }

    /// Returns the time between two checks. The limit is a multiple of it.
    fn step(&self) -> Duration {
        let steps = self.limit.as_nanos().div_ceil(MAX_STEP.as_nanos()).max(2);
        Duration::from_nanos(self.limit.as_nanos().div_ceil(steps) as u64)
    }

    /// Counts a step that has ended `delay` too late, and in which `bytes` were transferred.
    fn count(&mut self, delay: Duration, bytes: u64) {
        let spent = if delay > MAX_DELAY { Duration::ZERO } else { self.step() };
        let earned = Duration::from_millis(bytes.saturating_mul(1000) / MIN_RATE);
        self.left = self.left.saturating_add(earned).saturating_sub(spent).min(self.limit);
    }

    /// Waits for one step. `transferred` then returns the bytes of that step.
    pub(super) async fn wait(&mut self, transferred: impl FnOnce() -> u64) {
        let due = Instant::now() + self.step();
        sleep_until(due).await;
        self.count(due.elapsed(), transferred());
    }
}

/// Returns when this process has run for `time`.
pub(super) async fn run_for(time: Duration) {
    let mut patience = Patience::new(time);
    while !patience.is_over() {
        patience.wait(|| 0).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of steps until a limit of 4 s is over. `None` if it lasts.
    fn steps(delay: Duration, bytes: impl Fn(u32) -> u64) -> Option<u32> {
        let mut patience = Patience::new(Duration::from_secs(4));
        (1..1000).find(|step| {
            patience.count(delay, bytes(*step));
            patience.is_over()
        })
    }

    #[test]
    fn ends_at_the_limit_when_progress_has_stopped() {
        assert_eq!(steps(Duration::ZERO, |_| 0), Some(4));
        assert_eq!(steps(Duration::ZERO, |step| if step <= 10 { u64::MAX } else { 0 }), Some(14));
    }

    #[test]
    fn lasts_when_a_transfer_is_slow() {
        assert_eq!(steps(Duration::ZERO, |_| MIN_RATE), None);
    }

    #[test]
    fn ends_when_a_peer_drips_bytes() {
        assert_eq!(steps(Duration::ZERO, |_| 100), Some(5));
    }

    #[test]
    fn lasts_when_this_process_stands_still() {
        assert_eq!(steps(Duration::from_secs(9), |_| 0), None);
    }
}
