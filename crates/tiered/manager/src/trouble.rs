//! Limits the log lines about a lasting problem.

use ottla_types::Millis;

/// Shortest time between two warnings about one problem, in ms.
const QUIET_MS: i64 = 60_000;

/// A problem that may last.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    quiet_until: Option<Millis>,
    /// True from a warning until the end of the problem.
    is_reported: bool,
}

impl Trouble {
    /// Notes the problem. True if the caller must log it. `now` is monotonic.
    pub(crate) fn warns(&mut self, now: Millis) -> bool {
        let warns = self.quiet_until.is_none_or(|until| now >= until);
        if warns {
            *self = Self { quiet_until: Some(now.plus(QUIET_MS)), is_reported: true };
        }
        warns
    }

    /// Notes that the problem is gone. True if the caller must log that.
    pub(crate) fn ends(&mut self) -> bool {
        std::mem::take(&mut self.is_reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_quiet_when_problem_comes_and_goes() {
        let mut trouble = Trouble::default();
        assert!(!trouble.ends() && trouble.warns(Millis(0)) && trouble.ends());
        assert!(!trouble.warns(Millis(1)) && !trouble.ends());
        assert!(trouble.warns(Millis(QUIET_MS)));
    }
}
