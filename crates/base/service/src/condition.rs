//! Work that may run only while a condition holds.

use std::{future::poll_fn, pin::Pin, task::Poll};

/// Runs `work`, checking `holds` before each poll, and returns `None` as soon as the check fails. This keeps
/// work from continuing if the condition became false during a long wait or a pause of the process. The wait
/// itself is not interrupted.
pub fn run_while<T>(
    holds: impl Fn() -> bool,
    mut work: impl Future<Output = T> + Unpin,
) -> impl Future<Output = Option<T>> {
    poll_fn(
        move |context| if holds() { Pin::new(&mut work).poll(context).map(Some) } else { Poll::Ready(None) },
    )
}
