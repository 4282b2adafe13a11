//! Selects a replica in the consumer's rack (KIP-392).

use std::ops::RangeInclusive;

use ottla_types::{Millis, NodeId, Offset};

/// Value of `replica.selector.class` that selects replicas by rack.
pub(crate) const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// An in-sync follower, as the leader knows it.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// Id of the broker.
    pub(crate) id: NodeId,
    /// Start and end of the follower's log.
    pub(crate) log: RangeInclusive<Offset>,
    /// Time when the follower last had every record of the leader.
    pub(crate) caught_up: Millis,
}

/// The replica that a consumer should read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PreferredReplica {
    /// This replica.
    Here,
    /// This replica, until a follower in the consumer's rack reports that it has the consumer's offset.
    HereForNow,
    /// A follower.
    Follower(NodeId),
}

impl PreferredReplica {
    /// Returns the other replica, if there is one.
    pub(crate) fn replica(self) -> Option<NodeId> {
        match self {
            Self::Follower(id) => Some(id),
            Self::Here | Self::HereForNow => None,
        }
    }
}

/// Chooses the in-sync follower in the consumer's rack that has the most records, among those whose log
/// contains the offset `from`.
///
/// Chooses the leader if it is in that rack, or if there is no such follower. `rack_of` returns a broker's
/// rack, or `None` if the consumer cannot reach the broker.
pub(crate) fn choose<'a>(
    rack: &str,
    leader: NodeId,
    in_sync: impl Iterator<Item = Follower>,
    from: Offset,
    rack_of: impl Fn(NodeId) -> Option<&'a str>,
) -> PreferredReplica {
    let is_in_rack = |id| rack_of(id) == Some(rack);
    if is_in_rack(leader) {
        return PreferredReplica::Here;
    }
    let best = in_sync.filter(|follower| is_in_rack(follower.id)).max_by_key(|follower| {
        (follower.log.contains(&from), *follower.log.end(), follower.caught_up, follower.id)
    });
    match best {
        Some(follower) if follower.log.contains(&from) => PreferredReplica::Follower(follower.id),
        Some(_) => PreferredReplica::HereForNow,
        None => PreferredReplica::Here,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RACKS: [Option<&str>; 5] = [Some("a"), Some("b"), Some("b"), Some("c"), None];

    fn chosen(rack: &str, from: Offset) -> Option<NodeId> {
        let in_sync = [(1, 10, 5), (2, 12, 5), (3, 12, 5), (4, 12, 5)];
        let in_sync =
            in_sync.map(|(id, log_end, at)| Follower { id, log: 2..=log_end, caught_up: Millis(at) });
        choose(rack, 0, in_sync.into_iter(), from, |id| RACKS[id as usize]).replica()
    }

    #[test]
    fn prefers_the_follower_with_most_records() {
        assert_eq!(chosen("b", 3), Some(2));
        assert_eq!(chosen("c", 12), Some(3));
    }

    #[test]
    fn returns_none_when_rack_has_no_follower() {
        for rack in ["a", "d", ""] {
            assert_eq!(chosen(rack, 3), None, "{rack}");
        }
    }

    #[test]
    fn skips_followers_without_the_offset() {
        assert_eq!(chosen("b", 12), Some(2));
        assert_eq!(chosen("b", 13), None);
        assert_eq!(chosen("b", 1), None);
    }

    #[test]
    fn breaks_ties_by_caught_up_time_then_id() {
        let rack = |_| Some("x");
        let follower = |id, at| Follower { id, log: 0..=7, caught_up: Millis(at) };
        let choose = |all: [Follower; 2]| {
            choose("x", 9, all.into_iter(), 0, |id| if id == 9 { None } else { rack(id) }).replica()
        };
        assert_eq!(choose([follower(1, 50), follower(2, 40)]), Some(1));
        assert_eq!(choose([follower(1, 50), follower(2, 50)]), Some(2));
    }
}
