//! Runs the background services of a node (ADR 0036).
//!
//! A service is a named [`Task`] or [`Thread`] that outlasts requests. A [`Worker`] is a thread that sleeps
//! between its rounds. Work that soon ends by itself is no service, and uses [`spawn_job`].
//!
//! A service retries the errors that may pass. After any other error, it calls [`halt`].

mod condition;
mod failure;
mod running;
mod task;
#[cfg(test)]
mod tests;
mod thread;
mod worker;

pub use condition::run_while;
pub use failure::{abort_on_panic, halt, shut_down};
pub use running::running;
pub use task::{Task, spawn_job, spawn_job_on};
pub use thread::Thread;
pub use worker::{Alarm, Worker};
