//! Runs the background services of a node (ADR 0036).
//!
//! A service is a named [`Task`] or [`Thread`] that outlives requests. A [`BackgroundThread`] is a thread
//! that sleeps between rounds of work. Short-lived work that ends by itself is not a service, and is started
//! with [`spawn_job`].
//!
//! A service retries transient errors, and calls [`halt`] after any other error.
//!
//! A task does disk I/O only through [`on_disk`] or [`block_in_place`], so that a slow disk never blocks
//! other tasks (ADR 0052).

mod condition;
mod disk_calls;
mod failure;
mod rescue;
mod running;
mod task;
mod task_thread;
#[cfg(test)]
mod tests;
mod thread;
mod wakeups;
mod worker;

pub use condition::run_while;
pub use disk_calls::{block_in_place, needs_disk, on_disk, read_at};
pub use failure::{abort_on_panic, flush_log, flush_log_with, halt, shut_down};
pub use rescue::watch_workers;
pub use running::running;
pub use task::{Task, spawn_job, spawn_job_on};
pub use task_thread::TaskThread;
pub use thread::Thread;
pub use wakeups::yield_now;
pub use worker::{Alarm, BackgroundThread};
