//! Limits a number of holders. Unlike a semaphore's limit, this limit can fall below their number.

use tokio::sync::{Mutex, watch};

/// Lets callers pass in the order of their arrival.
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

/// A share of a limit. Dropping it lets the next caller pass.
pub struct Pass {
    state: watch::Sender<State>,
    places: usize,
}

impl Gate {
    pub(crate) fn new(limit: usize) -> Self {
        Self { turn: Mutex::new(()), state: watch::Sender::new(State { held: 0, limit, successes: 0 }) }
    }

    /// Waits for a number of places. One caller passes even if the limit is lower.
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

    /// Returns the number of taken places.
    pub(crate) fn held(&self) -> usize {
        self.state.borrow().held
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.state.send_modify(|state| state.limit = limit);
    }

    /// Allows only half of the present holders.
    pub(crate) fn narrow(&self) {
        self.state.send_modify(|state| {
            state.limit = state.limit.min(state.held.div_ceil(2));
            state.successes = 0;
        });
    }

    /// Notes a success. The limit grows by one when each place has had one.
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
