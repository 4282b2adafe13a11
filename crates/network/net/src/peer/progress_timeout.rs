//! A timeout that counts only time without progress.
//!
//! A large transfer over a slow network must not time out while it is progressing, and a pause of this
//! process must not be blamed on the peer. Time is therefore counted in steps: transferred bytes earn time
//! back, and a step whose timer fires very late is not counted.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Minimum transfer rate in bytes per second. A slower transfer times out, so that a peer cannot keep a
/// request alive by trickling bytes.
const MIN_RATE: u64 = 4 << 10;
/// Maximum time between two checks of the progress.
const MAX_STEP: Duration = Duration::from_secs(1);
/// If a timer fires later than this, the process was paused, and the step does not count.
const MAX_DELAY: Duration = Duration::from_millis(250);

/// The remaining time of a timeout. Waiting uses it up, and transferred bytes restore it.
pub(super) struct ProgressTimeout {
    limit: Duration,
    left: Duration,
}

impl ProgressTimeout {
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

/// Sleeps for `time`, not counting periods in which this process was paused.
pub(super) async fn run_for(time: Duration) {
    let mut timeout = ProgressTimeout::new(time);
    while !timeout.is_over() {
        // No bytes are transferred, so no time is earned back.
        timeout.wait(|| 0).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of steps until a timeout of 4 s expires, or `None` if it never does.
    fn steps(delay: Duration, bytes: impl Fn(u32) -> u64) -> Option<u32> {
        let mut timeout = ProgressTimeout::new(Duration::from_secs(4));
        (1..1000).find(|step| {
            timeout.count(delay, bytes(*step));
            timeout.is_over()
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
