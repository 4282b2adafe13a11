//! Leaders that their followers cannot reach, although their heartbeats arrive (ADR 0048).
//!
//! Each heartbeat names the brokers that its sender cannot reach. The controller then elects another in-sync
//! replica, or removes the followers that are cut off. Both changes are as safe as those for a fenced broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_metadata::Partition;
use ottla_replica_core::standing::{ReachReport, STANDING_TAG, SessionGrant};
use ottla_types::NodeId;

use crate::{
    DecisionBuilder, State,
    brokers::MAX_CHANGES_PER_DECISION,
    partitions::{dir_online, topics_with},
};

/// For each broker with a cut link, the brokers that it cannot reach.
#[derive(Debug, Default)]
pub(crate) struct Reach(BTreeMap<NodeId, BTreeSet<NodeId>>);

/// A change that lets a partition take writes again.
#[derive(Debug, PartialEq, Eq)]
enum Remedy {
    /// This in-sync replica leads.
    HandOver(NodeId),
    /// Only these replicas stay in sync.
    Shrink(Vec<NodeId>),
}

impl Reach {
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.0.remove(&id);
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        from != to && self.0.get(&from).is_some_and(|unreachable| unreachable.contains(&to))
    }

    /// Returns the number of active `replicas` that cannot reach the broker `to`.
    pub(crate) fn cuts(&self, state: &State, replicas: &[NodeId], to: NodeId) -> usize {
        replicas.iter().filter(|from| self.is_cut(**from, to) && state.is_active(**from)).count()
    }

    /// Chooses the remedy for one partition. `live` are its replicas that could follow a leader.
    fn remedy(&self, leader: NodeId, isr: &[NodeId], live: &[NodeId], min_isr: usize) -> Option<Remedy> {
        let support = |to: NodeId| live.iter().filter(|from| !self.is_cut(**from, to)).count();
        let kept: Vec<NodeId> = isr.iter().copied().filter(|from| !self.is_cut(*from, leader)).collect();
        if kept.len() == isr.len() {
            return None;
        }
        // Each hand-over gains a follower, so the same reports never move the leadership back.
        let is_better = |to: &NodeId| isr.contains(to) && support(*to) >= min_isr.max(support(leader) + 1);
        // A link is often cut in both directions, but only the follower's side has noticed.
        let rank = |to: &NodeId| (live.len() - support(*to), self.is_cut(*to, leader));
        match live.iter().copied().filter(is_better).min_by_key(rank) {
            Some(to) if kept.len() < min_isr || 2 * support(leader) < live.len() => {
                Some(Remedy::HandOver(to))
            }
            _ => (kept.len() >= min_isr).then_some(Remedy::Shrink(kept)),
        }
    }
}

impl DecisionBuilder<'_, '_> {
    /// Stores the report of a heartbeat, and tells the broker the terms of its session.
    ///
    /// If `is_steady`, also mends the partitions that the broker leads. Only the leader's own heartbeats do
    /// that, so the followers of a dead or paused leader stay in sync.
    pub(crate) fn note_reach(
        &mut self,
        request: &BrokerHeartbeatRequest,
        is_steady: bool,
        response: &mut BrokerHeartbeatResponse,
    ) {
        let id = request.broker_id.0;
        let report = request.unknown_tagged_fields.get(&STANDING_TAG).and_then(|it| ReachReport::decode(it));
        self.soft.reach.forget(id);
        let Some(ReachReport { unreachable, keeps_followers }) = report else { return };
        if !unreachable.is_empty() {
            self.soft.reach.0.insert(id, unreachable);
        }
        // The image does not show the other changes of this decision yet.
        if is_steady && self.facts.is_empty() && self.soft.reach.0.values().any(|cut| cut.contains(&id)) {
            self.mend_partitions_of(id, keeps_followers);
        }
        let grant = SessionGrant {
            timeout_ms: self.state.settings.broker_session_timeout_ms.try_into().unwrap_or(i32::MAX),
            metadata_offset: self.next_fact_offset() - 1,
        };
        response.unknown_tagged_fields.insert(STANDING_TAG, grant.encode());
    }

    fn mend_partitions_of(&mut self, leader: NodeId, keeps_followers: bool) {
        let state = self.state;
        let is_led = |partition: &Partition| partition.leader == leader;
        for topic in topics_with(&state.image, &is_led) {
            let min_isr = self.rules(topic).min_isr;
            for (index, partition) in topic.iter().filter(|(_, partition)| is_led(partition)) {
                if self.facts.len() >= MAX_CHANGES_PER_DECISION {
                    return;
                }
                let is_live =
                    |node: &NodeId| state.is_active(*node) && dir_online(&state.image, partition, *node);
                let live: Vec<NodeId> = partition.replicas.iter().copied().filter(is_live).collect();
                match self.soft.reach.remedy(leader, &partition.isr, &live, min_isr) {
                    // The old leader may not reach the new one. If it does, it is back in sync at once.
                    Some(Remedy::HandOver(to)) => {
                        self.change_where(
                            topic,
                            index,
                            |node| node == to,
                            |it| it.isr.retain(|node| *node != leader),
                        );
                    }
                    Some(Remedy::Shrink(kept)) if !keeps_followers => {
                        self.change(topic, index, |change| change.isr = kept);
                    }
                    Some(Remedy::Shrink(_)) | None => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Remedy::*, *};

    const ALL: [NodeId; 3] = [1, 2, 3];

    fn reach(cuts: &[(NodeId, NodeId)]) -> Reach {
        let mut reach = Reach::default();
        for (from, to) in cuts {
            reach.0.entry(*from).or_default().insert(*to);
        }
        reach
    }

    #[test]
    fn hands_over_when_no_follower_reaches_the_leader() {
        let reach = reach(&[(2, 1), (3, 1)]);
        for min_isr in 1..=3 {
            assert_eq!(reach.remedy(1, &ALL, &ALL, min_isr), Some(HandOver(2)));
            assert_eq!(reach.remedy(1, &[1, 3], &ALL, min_isr), Some(HandOver(3)));
            assert_eq!(reach.remedy(1, &[1], &ALL, min_isr), None, "no other replica is in sync");
        }
    }

    #[test]
    fn shrinks_only_when_enough_replicas_stay() {
        let reach = reach(&[(2, 1)]);
        assert_eq!(reach.remedy(1, &ALL, &ALL, 2), Some(Shrink(vec![1, 3])));
        assert_eq!(reach.remedy(1, &ALL, &ALL, 3), Some(HandOver(3)));
        assert_eq!(reach.remedy(1, &[1, 2], &[1, 2], 1), Some(Shrink(vec![1])));
    }

    #[test]
    fn keeps_leader_when_no_other_could_take_writes() {
        assert_eq!(reach(&[(2, 1), (1, 2)]).remedy(1, &[1, 2], &[1, 2], 2), None);
        assert_eq!(reach(&[(2, 1), (3, 1), (1, 2), (1, 3)]).remedy(1, &ALL, &ALL, 3), None);
    }

    #[test]
    fn hands_over_at_most_once_for_any_cuts() {
        let links = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
        for bits in 0..64 {
            let cuts: Vec<_> = (0..6).filter(|at| bits & (1 << at) != 0).map(|at| links[at]).collect();
            for min_isr in 1..=3 {
                if let Some(HandOver(to)) = reach(&cuts).remedy(1, &ALL, &ALL, min_isr) {
                    assert!(
                        !matches!(reach(&cuts).remedy(to, &ALL, &ALL, min_isr), Some(HandOver(_))),
                        "{cuts:?}"
                    );
                }
            }
        }
    }
}
