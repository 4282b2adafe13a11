//! A semaphore whose limit can change at any time, and can even fall below the number of permits in use.

use tokio::sync::{Mutex, watch};

/// Grants permits to callers in the order of their arrival.
pub(crate) struct Limiter {
    /// Held by the caller that is next in line. Tokio's mutex is fair, which keeps the callers in order.
    queue: Mutex<()>,
    state: watch::Sender<State>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    held: usize,
    limit: usize,
    /// Number of successes since the last change of the limit.
    successes: usize,
}

/// Permits acquired from a limit. Dropping the value releases them to the next caller.
pub struct Permit {
    state: watch::Sender<State>,
    permits: usize,
}

impl Limiter {
    pub(crate) fn new(limit: usize) -> Self {
        Self { queue: Mutex::new(()), state: watch::Sender::new(State { held: 0, limit, successes: 0 }) }
    }

    /// Waits for `permits` permits. If none are in use, the caller gets them even if that exceeds the limit,
    /// so that it cannot wait forever.
    pub(crate) async fn acquire(&self, permits: usize) -> Permit {
        let _first_in_queue = self.queue.lock().await;
        // The sender lives as long as `self`.
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.held == 0 || state.held + permits <= state.limit)
                .await,
        );
        self.state.send_modify(|state| state.held += permits);
        Permit { state: self.state.clone(), permits }
    }

    /// Returns the number of permits in use.
    pub(crate) fn in_use(&self) -> usize {
        self.state.borrow().held
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.state.send_modify(|state| state.limit = limit);
    }

    /// Lowers the limit to half of the permits that are currently in use.
    pub(crate) fn halve_limit(&self) {
        self.state.send_modify(|state| {
            state.limit = state.limit.min(state.held.div_ceil(2));
            state.successes = 0;
        });
    }

    /// Records a success. The limit grows by one after as many successes as it has permits.
    pub(crate) fn record_success(&self) {
        self.state.send_modify(|state| {
            state.successes += 1;
            if state.successes >= state.limit {
                state.limit += 1;
                state.successes = 0;
            }
        });
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.held -= self.permits);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn fill(gate: &Limiter) -> Vec<Permit> {
        std::iter::from_fn(|| gate.acquire(1).now_or_never()).collect()
    }

    #[test]
    fn recovers_slowly_when_it_was_narrowed() {
        let gate = Limiter::new(8);
        let passes = fill(&gate);
        gate.halve_limit();
        drop(passes);
        (0..3).for_each(|_| gate.record_success());
        assert_eq!(fill(&gate).len(), 4);
        gate.record_success();
        assert_eq!(fill(&gate).len(), 5);
    }

    #[test]
    fn lets_one_pass_when_limit_is_zero() {
        assert_eq!(fill(&Limiter::new(0)).len(), 1);
    }
}
