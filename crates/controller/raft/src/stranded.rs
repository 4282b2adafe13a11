//! Detects observers that are *stranded*: they can reach a follower, but not the leader (ADR 0047).
//!
//! A leader that is still connected to the other voters keeps its leadership even if most observers cannot
//! reach it. On its own, it cannot tell such an observer from a dead one. However, an observer that gets no
//! response from the leader tries the other controllers, which report its requests to the leader. If a
//! majority of the observers is stranded, the leader hands over to the follower that most of them can reach.

use std::collections::BTreeMap;

use ottla_types::{Millis, NodeId};

/// Maximum number of observers to remember. Further ones are ignored.
pub(crate) const MAX_OBSERVERS: usize = 10_000;
/// Number of fetch timeouts after which a request is forgotten. An observer tries the controllers in turn, so
/// its requests to any one follower are several timeouts apart.
const CONTACT_EXPIRY_FETCH_TIMEOUTS: i64 = 6;

/// The leader's record of which controllers the observers have contacted during its term.
#[derive(Debug)]
pub(crate) struct StrandedObservers {
    /// `controller.quorum.fetch.timeout.ms`.
    timeout_ms: i64,
    observers: BTreeMap<NodeId, ObserverContacts>,
}

/// Times of one observer's requests.
#[derive(Debug, Default)]
struct ObserverContacts {
    /// The last request to the leader.
    to_leader: Option<Millis>,
    /// The first request to a follower after that.
    searches_since: Option<Millis>,
    /// The last request to each follower, by raft id.
    to_followers: BTreeMap<u64, Millis>,
}

impl StrandedObservers {
    pub(crate) fn new(timeout_ms: i64) -> Self {
        Self { timeout_ms, observers: BTreeMap::new() }
    }

    /// Records a request of an observer to the leader.
    pub(crate) fn record_leader_contact(&mut self, observer: NodeId, now: Millis) {
        if let Some(requests) = self.requests(observer) {
            *requests = ObserverContacts { to_leader: Some(now), ..ObserverContacts::default() };
        }
    }

    /// Records a request of an observer to the follower with this raft id.
    pub(crate) fn record_follower_contact(&mut self, observer: NodeId, follower: u64, now: Millis) {
        let margin_ms = self.timeout_ms / 2;
        let Some(requests) = self.requests(observer) else { return };
        // Ignore a report that arrives just after a request to the leader, because the observer's next
        // request, to the leader, may have overtaken the follower's report.
        if requests.to_leader.is_none_or(|at| now.since(at) > margin_ms) {
            requests.searches_since.get_or_insert(now);
            requests.to_followers.insert(follower, now);
        }
    }

    fn requests(&mut self, observer: NodeId) -> Option<&mut ObserverContacts> {
        let has_capacity = self.observers.len() < MAX_OBSERVERS || self.observers.contains_key(&observer);
        has_capacity.then(|| self.observers.entry(observer).or_default())
    }

    /// If a majority of the observers is stranded, returns the one of `followers` that should take over,
    /// together with the stranded observers.
    ///
    /// An observer that has never reached this leader counts only if it can reach that follower. Otherwise
    /// leadership would keep rotating among voters that are equally hard to reach.
    pub(crate) fn better_leader(
        &mut self,
        followers: impl Iterator<Item = u64>,
        now: Millis,
    ) -> Option<(u64, Vec<NodeId>)> {
        let timeout_ms = self.timeout_ms;
        let is_recent = |at: Millis| now.since(at) < CONTACT_EXPIRY_FETCH_TIMEOUTS * timeout_ms;
        self.observers.retain(|_, requests| {
            requests.to_followers.retain(|_, at| is_recent(*at));
            !requests.to_followers.is_empty() || requests.to_leader.is_some_and(is_recent)
        });
        // An observer is stranded once it has contacted only followers for a whole fetch timeout.
        let stranded = self.observers.iter().filter(|(_, requests)| {
            requests.searches_since.is_some_and(|since| now.since(since) >= timeout_ms)
        });
        let count_reaching =
            |id: &u64| stranded.clone().filter(|(_, it)| it.to_followers.contains_key(id)).count();
        let best = followers.max_by_key(count_reaching).filter(|id| count_reaching(id) > 0)?;
        let helped = stranded.filter(|(_, it)| it.to_leader.is_some() || it.to_followers.contains_key(&best));
        let helped: Vec<NodeId> = helped.map(|(id, _)| *id).collect();
        (2 * helped.len() > self.observers.len()).then_some((best, helped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a state in which observers 1 to 3 have contacted the leader at time 0.
    fn connected() -> StrandedObservers {
        let mut stranded = StrandedObservers::new(2000);
        (1..=3).for_each(|id| stranded.record_leader_contact(id, Millis(0)));
        stranded
    }

    fn better(stranded: &mut StrandedObservers, now: i64) -> Option<(u64, Vec<NodeId>)> {
        stranded.better_leader([20, 30].into_iter(), Millis(now))
    }

    #[test]
    fn names_a_follower_when_most_observers_are_stranded() {
        let mut stranded = connected();
        stranded.record_follower_contact(1, 20, Millis(2000));
        stranded.record_follower_contact(2, 20, Millis(3000));
        assert_eq!(better(&mut stranded, 4999), None);
        assert_eq!(better(&mut stranded, 5000), Some((20, vec![1, 2])));
        stranded.record_leader_contact(2, Millis(5000));
        assert_eq!(better(&mut stranded, 5000), None);
    }

    #[test]
    fn keeps_the_leader_when_observers_are_dead() {
        let mut stranded = connected();
        (1..=3).for_each(|id| stranded.record_follower_contact(id, 20, Millis(100)));
        assert_eq!(better(&mut stranded, 8000), None);
    }

    #[test]
    fn hands_over_once_when_each_observer_reaches_another_voter() {
        for (mut stranded, hands_over) in [(connected(), true), (StrandedObservers::new(2000), false)] {
            stranded.record_follower_contact(1, 20, Millis(2000));
            stranded.record_follower_contact(2, 30, Millis(2000));
            stranded.record_leader_contact(3, Millis(2000));
            assert_eq!(better(&mut stranded, 4000).is_some(), hands_over);
        }
    }
}
