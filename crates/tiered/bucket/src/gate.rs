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

/// A place behind the gate. Dropping it lets the next caller pass.
pub(crate) struct Pass(watch::Sender<State>);

impl Gate {
    pub(crate) fn new(limit: usize) -> Self {
        Self { turn: Mutex::new(()), state: watch::Sender::new(State { held: 0, limit, successes: 0 }) }
    }

    /// Waits for a place. One caller passes even if the limit is 0.
    pub(crate) async fn enter(&self) -> Pass {
        let _turn = self.turn.lock().await;
        // The sender lives as long as `self`.
        drop(self.state.subscribe().wait_for(|state| state.held < state.limit.max(1)).await);
        self.state.send_modify(|state| state.held += 1);
        Pass(self.state.clone())
    }

    /// Returns the number of holders.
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
        self.0.send_modify(|state| state.held -= 1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn fill(gate: &Gate) -> Vec<Pass> {
        std::iter::from_fn(|| gate.enter().now_or_never()).collect()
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
