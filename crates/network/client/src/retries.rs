//! Backoff and timeout for the retries of one call.

use std::time::Duration;

use ottla_types::Backoff;
use tokio::time::{Instant, sleep};

use crate::Error;

/// Wait before a request is sent again.
const BACKOFF: Backoff = Backoff::from_millis(100, 1_000);
/// Time after which the user is told why a call is still waiting.
pub(crate) const NOTICE_AFTER: Duration = Duration::from_secs(3);

/// The retry state of one call.
pub(crate) struct Retries<'a> {
    /// What the call is waiting for, as named in the message to the user.
    pub(crate) name: &'a str,
    start: Instant,
    timeout: Duration,
    backoff: Backoff,
    /// Wait before the next attempt. Zero before the first one.
    pause: Duration,
    /// Callback for the message to the user. `None` once it has been called.
    notice: Option<fn(&str)>,
}

impl<'a> Retries<'a> {
    /// Begins a call that may take `timeout` with all its attempts.
    pub(crate) fn new(name: &'a str, timeout: Duration, notice: Option<fn(&str)>) -> Self {
        Self { name, start: Instant::now(), timeout, backoff: BACKOFF, pause: Duration::ZERO, notice }
    }

    /// Returns the remaining time.
    pub(crate) fn left(&self) -> Duration {
        self.timeout.saturating_sub(self.start.elapsed())
    }

    /// Waits until the next attempt is due.
    pub(crate) async fn pause(&self) {
        if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
    }

    /// Plans the next attempt after an error.
    ///
    /// # Errors
    /// The given error, if it is not retriable or no time is left.
    pub(crate) fn on_error(&mut self, error: Error) -> Result<(), Error> {
        self.pause = self.backoff.next_wait();
        let left = self.left();
        if !error.is_retriable() || self.pause >= left {
            return Err(error);
        }
        if let Some(notice) = self.notice.take_if(|_| self.start.elapsed() >= NOTICE_AFTER) {
            notice(&waiting_message(self.name, left, &error.to_string()));
        }
        Ok(())
    }
}

/// Formats the message about a call that is still waiting, and times out after `left`.
pub(crate) fn waiting_message(name: &str, left: Duration, reason: &str) -> String {
    let seconds = left.as_millis().div_ceil(1000);
    format!("Waiting up to {seconds} s more for {name}: {}.", reason.trim_end_matches('.'))
}
