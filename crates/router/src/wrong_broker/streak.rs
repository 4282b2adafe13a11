//! Decides whether a connection's NOT_LEADER_OR_FOLLOWER or NOT_COORDINATOR errors are persistent, as opposed
//! to the transient ones around an election. Persistent errors mean that the client mistakes this broker for
//! another one, so the broker closes the connection.
//!
//! Each error names a [`Role`], which is the leader or coordinator that the client wanted to reach. A
//! [`Streak`] follows the role of the first error, and ignores errors for other roles. If no error for its
//! role arrives within [`MAX_GAP_MS`], the next error begins a new streak. The errors are persistent once a
//! streak has lasted for [`PERSISTENT_AFTER_MS`].

use ottla_types::{LeaderEpoch, Millis, TopicPartitionId};

/// Time in milliseconds after which the errors for one role count as persistent. It is longer than a session
/// timeout, because an isolated broker can misdirect clients for that long.
const PERSISTENT_AFTER_MS: i64 = 15_000;
/// Maximum time in milliseconds between two errors of a streak. Clients retry at least once per heartbeat,
/// which is every 5 s by default.
const MAX_GAP_MS: i64 = 7_000;

/// The role of another broker that a client is trying to reach. Each election creates a new role, so a series
/// of elections does not form a streak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader(TopicPartitionId, LeaderEpoch),
    /// Any coordinator, because most responses do not name their group or transactional id. `elections` is
    /// the sum of the leader epochs in the coordinators' topics, so it changes whenever a coordinator moves.
    Coordinator {
        elections: i64,
    },
}

/// A run of errors for one role. Successful responses do not end it, because some requests succeed on any
/// broker.
#[derive(Debug, Default)]
pub(super) struct Streak {
    role: Option<Role>,
    first: Millis,
    latest: Millis,
}

impl Streak {
    /// Records a response with errors for these roles. Returns true if the errors have become persistent.
    pub(super) fn record_errors(&mut self, roles: &[Role], now: Millis) -> bool {
        match self.role {
            Some(role) if now.since(self.latest) <= MAX_GAP_MS => {
                if roles.contains(&role) {
                    self.latest = now;
                }
            }
            _ => *self = Self { role: roles.first().copied(), first: now, latest: now },
        }
        self.latest.since(self.first) >= PERSISTENT_AFTER_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the errors become persistent. `refused` returns the roles of each second,
    /// as numbers.
    fn lasting_at(refused: impl Fn(i64) -> Vec<i64>) -> Option<i64> {
        let mut streak = Streak::default();
        (0..100).find(|second| {
            let roles = refused(*second).into_iter().map(|elections| Role::Coordinator { elections });
            streak.record_errors(&roles.collect::<Vec<_>>(), Millis(second * 1000))
        })
    }

    #[test]
    fn lasts_when_other_refusals_come_in_between() {
        assert_eq!(lasting_at(|second| vec![second % 5]), Some(15));
        assert_eq!(lasting_at(|second| vec![second, 0]), Some(15));
    }

    #[test]
    fn follows_another_role_when_the_first_one_ends() {
        assert_eq!(lasting_at(|second| vec![second.min(1)]), Some(23));
    }

    #[test]
    fn never_lasts_when_elections_follow_each_other() {
        assert_eq!(lasting_at(|second| vec![second / 12]), None);
    }

    #[test]
    fn never_lasts_when_refusals_are_rare() {
        assert_eq!(lasting_at(|second| if second % 8 == 0 { vec![0] } else { vec![] }), None);
    }
}
