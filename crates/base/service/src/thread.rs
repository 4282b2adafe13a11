//! Services that block, and so need their own thread.

use std::{io, thread};

use crate::running::ServiceCountGuard;

/// A service on its own thread. A thread cannot be interrupted, so its owner must ask it to return.
#[derive(Debug)]
pub struct Thread(thread::JoinHandle<()>);

impl Thread {
    /// Starts a service. Fails if the operating system refuses another thread.
    pub fn start(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        Self::start_boxed(name, Box::new(work))
    }

    fn start_boxed(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<Self> {
        let counted = ServiceCountGuard::new(name);
        let run = move || {
            work();
            drop(counted);
        };
        thread::Builder::new().name(name.to_owned()).spawn(run).map(Self)
    }

    /// Waits until the service has returned.
    pub fn join(self) {
        // The thread itself may drop the last reference to its owner, and it cannot join itself.
        if self.0.thread().id() != thread::current().id() {
            self.0.join().expect("a panic ends the process");
        }
    }
}
