//! Limits the bytes per second that all cleaner threads read and write, and their share of a busy disk.

use std::{cell::Cell, time::Duration};

use parking_lot::Mutex;

/// Plans transfers one after the other at a given rate.
#[derive(Debug, Default)]
pub(super) struct Pace {
    plan: Mutex<Plan>,
}

#[derive(Debug, Default)]
struct Plan {
    /// Bytes per second.
    rate: f64,
    /// Time at which the planned transfers are done.
    done: Duration,
}

impl Pace {
    /// Counts `bytes` that were transferred at `now`. Returns how long to wait before the next transfer. A
    /// new `rate` does not count earlier transfers.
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

/// Length of a rest, as a multiple of the time for the transfer before it and for the work on its records.
const REST: u32 = 3;
/// Longest rest. A transfer can take seconds if the disk stalls.
const MAX_REST: Duration = Duration::from_millis(100);
/// Time without syncs after which no rests are needed.
const QUIET: Duration = Duration::from_millis(100);
/// Time without idle moments after which a thread does not rest any more. Producers write more than it can
/// clean with rests, and the disk would fill.
const PATIENCE: Duration = Duration::from_secs(600);

/// Leaves the disk to Produce requests with acks=all for most of the time. A compaction could otherwise
/// multiply their latency (docs/benchmarks.md).
#[derive(Debug)]
pub(super) struct Rest {
    /// Time at which rests end.
    ends: Duration,
    state: Cell<RestState>,
}

#[derive(Clone, Copy, Debug, Default)]
struct RestState {
    /// Time at which the last rest ended.
    since: Duration,
    /// Number of syncs at the end of the last transfer.
    syncs: Option<u64>,
    /// Time until which rests are needed.
    until: Duration,
}

impl Rest {
    /// `busy_since` is the time since which the thread had a log to clean at any moment.
    pub(super) fn new(busy_since: Duration) -> Self {
        Self { ends: busy_since + PATIENCE, state: Cell::default() }
    }

    /// Returns how long to rest after a transfer that ended at `now`. `syncs` is the number of syncs for
    /// Produce requests so far. Returns zero if there was none for 100 ms.
    pub(super) fn after_transfer(&self, now: Duration, syncs: u64) -> Duration {
        let mut state = self.state.get();
        if state.syncs.replace(syncs).is_some_and(|before| before != syncs) {
            state.until = (now + QUIET).min(self.ends);
        }
        self.state.set(state);
        let rest = (now.saturating_sub(state.since) * REST).min(MAX_REST);
        if now < state.until { rest } else { Duration::ZERO }
    }

    /// True if Produce requests use the disk.
    pub(super) fn is_needed(&self, now: Duration) -> bool {
        now < self.state.get().until
    }

    /// Begins the next transfer.
    pub(super) fn ended(&self, now: Duration) {
        self.state.set(RestState { since: now, ..self.state.get() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_as_long_as_the_bytes_take() {
        let pace = Pace::default();
        let ms = Duration::from_millis;
        assert_eq!(pace.wait_after(500, 1000.0, ms(10_000)), ms(500));
        assert_eq!(pace.wait_after(500, 1000.0, ms(10_100)), ms(900), "another thread transfers, too");
        assert_eq!(pace.wait_after(100, 1000.0, ms(20_000)), ms(100));
        assert_eq!(pace.wait_after(1 << 30, f64::MAX, ms(30_000)), Duration::ZERO);
    }

    #[test]
    fn rests_only_while_producers_wait_for_the_disk() {
        let rest = Rest::new(Duration::ZERO);
        let ms = Duration::from_millis;
        assert_eq!(rest.after_transfer(ms(100), 5), ms(0), "earlier syncs do not count");
        rest.ended(ms(100));
        assert_eq!(rest.after_transfer(ms(102), 5), ms(0), "no sync since");
        rest.ended(ms(102));
        assert_eq!(rest.after_transfer(ms(104), 6), ms(6));
        rest.ended(ms(110));
        assert_eq!(rest.after_transfer(ms(112), 6), ms(6), "the next sync may come soon");
        assert!(rest.is_needed(ms(203)) && !rest.is_needed(ms(204)));
        rest.ended(ms(202));
        assert_eq!(rest.after_transfer(ms(204), 6), ms(0));
    }

    #[test]
    fn stops_resting_when_cleaning_falls_behind() {
        let rest = Rest::new(Duration::from_secs(50));
        let second = Duration::from_secs;
        rest.after_transfer(second(648), 5);
        rest.ended(second(648));
        assert_eq!(rest.after_transfer(second(649), 6), MAX_REST);
        rest.ended(second(652));
        assert_eq!(rest.after_transfer(second(653), 7), second(0));
        assert!(!rest.is_needed(second(653)));
    }

    #[test]
    fn forgets_earlier_transfers_when_the_rate_changes() {
        let pace = Pace::default();
        let now = Duration::from_secs(10);
        assert_eq!(pace.wait_after(1 << 20, 1.0, now), Duration::from_secs(1 << 20));
        assert_eq!(pace.wait_after(500, 1000.0, now), Duration::from_millis(500));
    }
}
