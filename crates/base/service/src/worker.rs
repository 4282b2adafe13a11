//! Background threads that sleep until there is work for them.

use std::{io, sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};

use crate::Thread;

/// Wakes a sleeping thread.
#[derive(Default)]
pub struct Alarm {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    rung: bool,
    stopped: bool,
}

impl Alarm {
    /// Ends the thread's sleep. If the thread is awake, its next sleep ends at once.
    pub fn ring(&self) {
        self.state.lock().rung = true;
        self.changed.notify_one();
    }

    /// Sleeps for at most `time`, or until the alarm rings. Returns false if the thread must stop.
    pub fn sleep(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.rung && !state.stopped {
            self.changed.wait_for(&mut state, time);
        }
        state.rung = false;
        !state.stopped
    }

    /// True if the thread must end.
    pub fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Sleeps for `time`, unless the alarm rings in the meantime. Unlike `sleep`, it ignores an earlier ring.
    /// Returns false if the thread must stop.
    pub fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.stopped {
            self.changed.wait_for(&mut state, time);
        }
        !state.stopped
    }
}

/// A background thread.
#[derive(Default)]
pub struct BackgroundThread {
    /// Wakes the thread, and tells it when to end.
    pub alarm: Arc<Alarm>,
    thread: Mutex<Option<Thread>>,
}

impl BackgroundThread {
    /// Starts the thread, unless it runs already or was stopped. `work` must return when [`Alarm::sleep`]
    /// returns false.
    pub fn start(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut thread = self.thread.lock();
        if thread.is_none() && !self.alarm.state.lock().stopped {
            *thread = Some(Thread::start(name, work)?);
        }
        Ok(())
    }

    /// Ends the thread and waits for it.
    pub fn stop(&self) {
        self.alarm.state.lock().stopped = true;
        self.alarm.changed.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            thread.join();
        }
    }
}
