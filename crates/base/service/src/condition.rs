//! Work that may run only while a condition holds.

use std::{future::poll_fn, pin::Pin, task::Poll};

/// Runs `work`, and checks `holds` before each of its steps. Returns `None` if the check has failed. So work
/// takes no further step after a long wait or a pause of the process. A wait itself is not interrupted.
pub fn run_while<T>(
    holds: impl Fn() -> bool,
    mut work: impl Future<Output = T> + Unpin,
) -> impl Future<Output = Option<T>> {
    poll_fn(
        move |context| if holds() { Pin::new(&mut work).poll(context).map(Some) } else { Poll::Ready(None) },
    )
}
