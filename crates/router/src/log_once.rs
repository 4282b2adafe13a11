//! Suppresses repeated log warnings, for example about a misconfigured node that retries forever.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tracing::warn;

/// Number of warnings that are remembered. Beyond it, the oldest one may be logged again.
const REMEMBERED: usize = 16;

/// Logs each warning once, until enough other warnings have followed.
#[derive(Default)]
pub(crate) struct LogOnce(Mutex<VecDeque<String>>);

impl LogOnce {
    /// Logs a warning, unless it was logged recently.
    pub(crate) fn warn(&self, text: String) {
        if self.is_new(&text) {
            warn!("{text}");
        }
    }

    fn is_new(&self, text: &str) -> bool {
        let mut logged = self.0.lock();
        if logged.iter().any(|before| before == text) {
            return false;
        }
        if logged.len() >= REMEMBERED {
            logged.pop_front();
        }
        logged.push_back(text.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_alternating_warnings_once_each() {
        let warnings = LogOnce::default();
        let is_new = |n: usize| warnings.is_new(&format!("warning {n}"));
        assert!((0..REMEMBERED).all(is_new));
        assert!(!(0..REMEMBERED).any(is_new));
        assert!(is_new(REMEMBERED) && is_new(0) && !is_new(2));
    }
}
