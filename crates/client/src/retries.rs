//! Pauses between the attempts of one call.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::Failure;

/// First wait before a request is sent again. The wait doubles each time, up to [`MAX_BACKOFF`].
const BACKOFF: Duration = Duration::from_millis(100);
/// Longest wait before a request is sent again.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Time after which the user learns why a call waits.
pub(crate) const NOTICE_AFTER: Duration = Duration::from_secs(3);

/// The attempts of one call.
pub(crate) struct Retries<'a> {
    /// The thing that the call waits for.
    name: &'a str,
    start: Instant,
    timeout: Duration,
    backoff: Duration,
    /// `None` after the notice was given.
    notice: Option<fn(&str)>,
}

impl<'a> Retries<'a> {
    /// Begins a call that may take `timeout` with all its attempts.
    pub(crate) fn new(name: &'a str, timeout: Duration, notice: Option<fn(&str)>) -> Self {
        Self { name, start: Instant::now(), timeout, backoff: BACKOFF, notice }
    }

    /// Returns the remaining time.
    pub(crate) fn left(&self) -> Duration {
        self.timeout.saturating_sub(self.start.elapsed())
    }

    /// Returns the pause before the next attempt.
    ///
    /// # Errors
    /// The given error, if it is not retriable or no time is left.
    pub(crate) fn after<E: Failure>(&mut self, error: E) -> Result<Sleep, E> {
        let pause = self.backoff;
        let left = self.left();
        if !error.is_retriable() || pause >= left {
            return Err(error);
        }
        if let Some(notice) = self.notice.take_if(|_| self.start.elapsed() >= NOTICE_AFTER) {
            notice(&waiting(self.name, left, error.reason()));
        }
        self.backoff = (pause * 2).min(MAX_BACKOFF);
        Ok(sleep(pause))
    }
}

/// Returns the notice about a call that may take `left` more.
pub(crate) fn waiting(name: &str, left: Duration, reason: Option<String>) -> String {
    let reason = reason.map(|reason| format!(": {}", reason.trim_end_matches('.'))).unwrap_or_default();
    format!("Waiting up to {} s more for {name}{reason}.", left.as_millis().div_ceil(1000))
}
