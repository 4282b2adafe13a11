//! A semaphore whose limit can change at any time, and can even fall below the number of permits in use.

use tokio::sync::{Mutex, watch};

/// Grants permits to callers in the order of their arrival.
pub(crate) struct Gate {
    turn: Mutex<()>,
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
pub struct Pass {
    state: watch::Sender<State>,
    places: usize,
}

impl Gate {
    pub(crate) fn new(limit: usize) -> Self {
        Self { turn: Mutex::new(()), state: watch::Sender::new(State { held: 0, limit, successes: 0 }) }
    }

    /// Waits for `places` permits. If none are in use, the caller gets them even if that exceeds the limit,
    /// so that it cannot wait forever.
    pub(crate) async fn enter(&self, places: usize) -> Pass {
        let _turn = self.turn.lock().await;
        // The sender lives as long as `self`.
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.held == 0 || state.held + places <= state.limit)
                .await,
        );
        self.state.send_modify(|state| state.held += places);
        Pass { state: self.state.clone(), places }
    }

    /// Returns the number of permits in use.
    pub(crate) fn held(&self) -> usize {
        self.state.borrow().held
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.state.send_modify(|state| state.limit = limit);
    }

    /// Lowers the limit to half of the permits that are currently in use.
    pub(crate) fn narrow(&self) {
        self.state.send_modify(|state| {
            state.limit = state.limit.min(state.held.div_ceil(2));
            state.successes = 0;
        });
    }

    /// Records a success. The limit grows by one after as many successes as it has permits.
    pub(crate) fn widen(&self) {
        self.state.send_modify(|state| {
            state.successes += 1;
            if state.successes >= state.limit {
                state.limit += 1;
                state.successes = 0;
            }
        });
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.held -= self.places);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn fill(gate: &Gate) -> Vec<Pass> {
        std::iter::from_fn(|| gate.enter(1).now_or_never()).collect()
    }

    #[test]
    fn recovers_slowly_when_it_was_narrowed() {
        let gate = Gate::new(8);
        let passes = fill(&gate);
        gate.narrow();
        drop(passes);
        (0..3).for_each(|_| gate.widen());
        assert_eq!(fill(&gate).len(), 4);
        gate.widen();
        assert_eq!(fill(&gate).len(), 5);
    }

    #[test]
    fn lets_one_pass_when_limit_is_zero() {
        assert_eq!(fill(&Gate::new(0)).len(), 1);
    }
}
