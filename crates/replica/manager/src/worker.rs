//! Background threads that sleep until there is work for them.

use std::{
    io,
    sync::Arc,
    thread::{self, Builder, JoinHandle},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

/// Wakes a sleeping thread.
#[derive(Default)]
pub(crate) struct Alarm {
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
    pub(crate) fn ring(&self) {
        self.state.lock().rung = true;
        self.changed.notify_one();
    }

    /// Sleeps for `time` at most. False if the thread must end.
    pub(crate) fn sleep(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.rung && !state.stopped {
            self.changed.wait_for(&mut state, time);
        }
        state.rung = false;
        !state.stopped
    }

    /// True if the thread must end.
    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Sleeps for `time`, unless the alarm rings meanwhile. An earlier ring does not count. False if the
    /// thread must end.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.stopped {
            self.changed.wait_for(&mut state, time);
        }
        !state.stopped
    }
}

/// Starts a thread whose panic ends the process.
///
/// Without the thread, disks would fill or acknowledgements would wait for ever, and the broker would still
/// seem to work. A restart recovers the logs as after a crash.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(|| {
        let _guard = AbortOnPanic;
        work();
    })
}

struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            let thread = thread::current();
            let name = thread.name().unwrap_or_default();
            tracing::error!("The thread {name} panicked, which is a bug. The broker ends: restart it");
            std::process::abort();
        }
    }
}

/// A background thread.
#[derive(Default)]
pub(crate) struct Worker {
    pub(crate) alarm: Arc<Alarm>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Worker {
    /// Starts the thread, unless it runs already or was stopped. `work` must return when [`Alarm::sleep`]
    /// returns false.
    pub(crate) fn start(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut thread = self.thread.lock();
        if thread.is_none() && !self.alarm.state.lock().stopped {
            *thread = Some(spawn(name, work)?);
        }
        Ok(())
    }

    /// Ends the thread and waits for it.
    pub(crate) fn stop(&self) {
        self.alarm.state.lock().stopped = true;
        self.alarm.changed.notify_one();
        // The thread itself may drop the last reference to the manager. It cannot wait for its own end.
        if let Some(thread) = self.thread.lock().take()
            && thread.thread().id() != thread::current().id()
        {
            thread.join().expect("a panic has ended the process");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::ExitStatusExt, process::Command};

    use super::*;

    /// Environment variable of the process that must end.
    const CHILD: &str = "OTTLA_REPLICA_PANICKING_WORKER";

    #[test]
    fn ends_the_process_when_a_thread_panics() {
        if std::env::var_os(CHILD).is_some() {
            let worker = Worker::default();
            worker.start("log-retention", || panic!("a bug")).expect("starts");
            return worker.stop();
        }
        let ran = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "worker::tests::ends_the_process_when_a_thread_panics", "--nocapture"])
            .env(CHILD, "1")
            .output()
            .expect("runs");
        assert_eq!(ran.status.signal(), Some(6), "SIGABRT");
        assert!(String::from_utf8_lossy(&ran.stderr).contains("a bug"));
    }
}
