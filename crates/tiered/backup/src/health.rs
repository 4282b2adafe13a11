//! Decides which backup rounds (the periodic runs of [`crate::writer`]) count as failures, and logs when
//! backups start failing and when they recover.

use ottla_types::{Millis, WarnOnce};
use tracing::{info, warn};

/// Time in ms for which incomplete rounds are tolerated, because elections and the loading of groups take a
/// while.
const GRACE_MS: i64 = 30_000;

/// The result of a round.
pub(crate) enum Outcome {
    Complete,
    /// A part of the backup is missing, for this reason.
    Incomplete(String),
    /// An object could not be encoded or stored, for this reason.
    Failed(String),
}

/// The results of recent rounds.
#[derive(Default)]
pub(crate) struct Health {
    /// Monotonic time of the first incomplete round after the last complete one.
    incomplete_since: Option<Millis>,
    warning: WarnOnce,
}

impl Health {
    /// Records the outcome of a round, and returns true if it counts as a failure. `now` is monotonic.
    pub(crate) fn record(&mut self, outcome: Outcome, now: Millis) -> bool {
        let why = match outcome {
            Outcome::Complete => {
                if std::mem::take(self).warning.resolve() {
                    info!("Backups of the cluster's state work again");
                }
                return false;
            }
            Outcome::Incomplete(why) => {
                if now.since(*self.incomplete_since.get_or_insert(now)) < GRACE_MS {
                    return false;
                }
                why
            }
            Outcome::Failed(why) => why,
        };
        if self.warning.admits((), now) {
            warn!("Cannot back up the cluster's state, so a restore would get an older one: {why}");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_failure_when_rounds_stay_incomplete() {
        let mut health = Health::default();
        let incomplete = || Outcome::Incomplete(String::new());
        let failed = [0, GRACE_MS - 1, GRACE_MS].map(|at| health.record(incomplete(), Millis(at)));
        assert_eq!(failed, [false, false, true]);
        let later = Millis(2 * GRACE_MS);
        assert!(!health.record(Outcome::Complete, later) && !health.record(incomplete(), later));
        assert!(health.record(Outcome::Failed(String::new()), later));
    }
}
