//! One timer task for the deadlines of all loaded share partitions. It runs only while there are deadlines.

use std::sync::Arc;

use ottla_service::Task;
use ottla_share_state::ShareKey;
use ottla_state_machine::TimerQueue;
use ottla_types::{Millis, millis};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::Deliveries;

#[derive(Default)]
pub(crate) struct Timer {
    state: Mutex<State>,
    sooner: Notify,
}

#[derive(Default)]
struct State {
    deadlines: TimerQueue<ShareKey>,
    is_running: bool,
}

impl Deliveries {
    /// Calls `on_deadline` of a share partition at the monotonic time `at`, unless an earlier call is already
    /// scheduled.
    pub(crate) fn wake_at(self: &Arc<Self>, key: &ShareKey, at: Millis) {
        let mut state = self.timer.state.lock();
        if state.deadlines.get(key).is_some_and(|planned| planned <= at) {
            return;
        }
        let is_first = state.deadlines.deadline().is_none_or(|first| at < first);
        state.deadlines.set(key.clone(), at);
        if !std::mem::replace(&mut state.is_running, true) {
            Task::start_on(&self.dependencies.runtime, "share-timers", self.clone().run_timers()).detach();
        } else if is_first {
            self.timer.sooner.notify_one();
        }
    }

    async fn run_timers(self: Arc<Self>) {
        loop {
            let now = self.dependencies.clock.ticks();
            let next = {
                let mut state = self.timer.state.lock();
                let Some(at) = state.deadlines.deadline() else {
                    state.is_running = false;
                    return;
                };
                // `Ok` has a share partition that is due, and `Err` the time at which the next one will be.
                state.deadlines.pop_due(now).ok_or(at)
            };
            match next {
                Ok(key) => {
                    self.loaded_partition(&key.group, key.partition).inspect(|loaded| loaded.on_deadline());
                    tokio::task::consume_budget().await;
                }
                Err(at) => {
                    let wait = millis(at.since(now));
                    timeout(wait, self.timer.sooner.notified()).await.ok();
                }
            }
        }
    }
}
