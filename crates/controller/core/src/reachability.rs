//! Handles leaders that their followers cannot reach, although the controller still gets their heartbeats
//! (ADR 0048).
//!
//! Such a leader is never fenced, so in Kafka it drops its followers from the ISR and writes with `acks=all`
//! stop. In Ottla, the active controller works around the broken network links:
//!
//! 1. Each heartbeat carries a [`ReachabilityReport`] that lists the brokers that its sender cannot reach. A
//!    follower that gets no response from its leader tests its links to the other brokers with small requests
//!    (*probes*), so its report also shows which of them could replace that leader.
//! 2. At the leader's next heartbeat, the controller chooses a [`Remedy`] for each partition with an in-sync
//!    follower that cannot reach it. It *hands over* the leadership to a better connected in-sync replica if
//!    the ISR would otherwise fall below `min.insync.replicas`, or if most replicas cannot reach the leader.
//!    Otherwise it removes those followers from the ISR, provided that enough replicas remain. It does
//!    neither while the reports about the links between the partition's replicas are still changing.
//! 3. After a handover, the old leader counts as *deposed* for one session timeout, during which it is kept
//!    out of ISRs so that it does not stall writes again.
//!
//! Both remedies are as safe as the changes for a fenced broker. A handover could lose records that were
//! written with `acks=1`, however, so it waits until the leader has reported that its in-sync followers lack
//! no such records of the topic. The [`SessionGrant`] in the heartbeat response asks the leader for that
//! information.

use ottla_replica_core::connectivity::{CONNECTIVITY_TAG, ReachabilityReport, SessionGrant};
use ottla_types::Offset;

use crate::{
    brokers::MAX_CHANGES_PER_DECISION,
    partitions::{dir_online, topics_with},
    prelude::*,
};

/// The broken network links between brokers, according to their heartbeats.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// For each broker with a broken link, the brokers that it cannot reach.
    reports: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// For each broker, the time at which its report about each other broker last changed.
    changed_at: BTreeMap<NodeId, BTreeMap<NodeId, Millis>>,
    /// Cache of the leaders that an in-sync follower cannot reach, valid for this metadata offset. One report
    /// can name hundreds of brokers, and without the cache each of their heartbeats would scan all
    /// partitions.
    unreachable_leaders: Option<(Offset, BTreeSet<NodeId>)>,
    /// The brokers whose leadership was handed over, each with the time until which it is kept out of ISRs,
    /// and the offset of the last metadata record of the handover.
    deposed: BTreeMap<NodeId, (Millis, Offset)>,
}

/// A change that lets a partition accept writes again.
#[derive(Debug, PartialEq, Eq)]
enum Remedy {
    /// This in-sync replica becomes the leader.
    HandOver(NodeId),
    /// The ISR shrinks to these replicas.
    Shrink(Vec<NodeId>),
}

impl Reachability {
    pub(crate) fn forget(&mut self, id: NodeId) {
        if self.reports.remove(&id).is_some() {
            self.unreachable_leaders = None;
        }
        self.changed_at.remove(&id);
        self.deposed.remove(&id);
    }

    fn store_report(&mut self, id: NodeId, unreachable: BTreeSet<NodeId>, now: Millis) {
        for other in self.reports.remove(&id).unwrap_or_default().symmetric_difference(&unreachable) {
            self.unreachable_leaders = None;
            self.changed_at.entry(id).or_default().insert(*other, now);
        }
        if !unreachable.is_empty() {
            self.reports.insert(id, unreachable);
        }
    }

    /// True if an in-sync follower cannot reach `leader`. `offset` identifies the image.
    fn is_unreachable_leader(&mut self, leader: NodeId, image: &Image, offset: Offset) -> bool {
        let is_alive = |id: &NodeId| image.broker(*id).is_some_and(|broker| !broker.fenced);
        if !self.reports.iter().any(|(from, unreachable)| unreachable.contains(&leader) && is_alive(from)) {
            return false;
        }
        if self.unreachable_leaders.as_ref().is_none_or(|(at, _)| *at != offset) {
            let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
            let unreachable = partitions.filter(|partition| {
                partition.isr.iter().any(|from| self.cannot_reach(*from, partition.leader))
            });
            self.unreachable_leaders =
                Some((offset, unreachable.map(|partition| partition.leader).collect()));
        }
        self.unreachable_leaders.as_ref().is_some_and(|(_, leaders)| leaders.contains(&leader))
    }

    fn cannot_reach(&self, from: NodeId, to: NodeId) -> bool {
        from != to && self.reports.get(&from).is_some_and(|unreachable| unreachable.contains(&to))
    }

    /// True if the report about a link between two of `brokers` has changed after `time`.
    fn has_changed_after(&self, brokers: &[NodeId], time: Millis) -> bool {
        let mut links = brokers.iter().filter_map(|from| self.changed_at.get(from));
        links.any(|links| brokers.iter().any(|to| links.get(to).is_some_and(|at| *at > time)))
    }

    /// True if the broker's leadership was handed over within the last session timeout.
    fn is_deposed(&self, id: NodeId, now: Millis) -> bool {
        self.deposed.get(&id).is_some_and(|(until, _)| now < *until)
    }

    /// Returns the number of active `replicas` that cannot reach the broker `to`.
    pub(crate) fn unreachable_count(&self, state: &State, replicas: &[NodeId], to: NodeId) -> usize {
        replicas.iter().filter(|from| self.cannot_reach(**from, to) && state.is_active(**from)).count()
    }

    /// Chooses the remedy for one partition. `live` are its replicas that could follow a leader.
    fn remedy(&self, leader: NodeId, isr: &[NodeId], live: &[NodeId], min_isr: usize) -> Option<Remedy> {
        // The number of live replicas that can reach a broker.
        let reachable_by = |to: NodeId| live.iter().filter(|from| !self.cannot_reach(**from, to)).count();
        let remaining_isr: Vec<NodeId> =
            isr.iter().copied().filter(|from| !self.cannot_reach(*from, leader)).collect();
        if remaining_isr.len() == isr.len() {
            return None;
        }
        // The successor must be reachable by more replicas than the leader, so that the same reports never
        // move the leadership back.
        let is_better_connected = |to: NodeId| reachable_by(to) >= min_isr.max(reachable_by(leader) + 1);
        // The leader does not probe possible successors. Only the followers that cannot reach the leader do,
        // so only they can confirm that a successor is reachable.
        let is_confirmed = |to: NodeId| {
            let mut isolated =
                live.iter().filter(|from| **from != to && self.cannot_reach(**from, leader)).peekable();
            isolated.peek().is_none() || isolated.any(|from| !self.cannot_reach(*from, to))
        };
        let is_better = |to: &NodeId| isr.contains(to) && is_better_connected(*to) && is_confirmed(*to);
        // On a tie, avoid a successor that cannot reach the old leader: a link is often broken in both
        // directions, although only the follower has noticed.
        let rank = |to: &NodeId| (live.len() - reachable_by(*to), self.cannot_reach(*to, leader));
        // Hand over only if the ISR would become too small, or if most replicas cannot reach the leader.
        match live.iter().copied().filter(is_better).min_by_key(rank) {
            Some(to) if remaining_isr.len() < min_isr || 2 * reachable_by(leader) < live.len() => {
                Some(Remedy::HandOver(to))
            }
            _ => (remaining_isr.len() >= min_isr).then_some(Remedy::Shrink(remaining_isr)),
        }
    }
}

impl DecisionBuilder<'_, '_> {
    /// Stores the connectivity report of a heartbeat, and adds the [`SessionGrant`] to the response.
    ///
    /// If the broker's heartbeats arrive regularly (`is_steady`), this also applies a [`Remedy`] to its
    /// partitions that have followers that cannot reach it. Only the leader's own heartbeats trigger that, so
    /// the followers of a dead or paused leader stay in the ISR.
    pub(crate) fn handle_reachability_report(
        &mut self,
        request: &BrokerHeartbeatRequest,
        is_steady: bool,
        response: &mut BrokerHeartbeatResponse,
    ) {
        let id = request.broker_id.0;
        let report = request
            .unknown_tagged_fields
            .get(&CONNECTIVITY_TAG)
            .and_then(|it| ReachabilityReport::decode(it));
        let Some(report) = report else { return self.soft_state.reachability.forget(id) };
        self.soft_state.reachability.store_report(id, report.unreachable.clone(), self.ctx.now);
        // Wait for the next heartbeat if this decision already has records, because the image does not show
        // them yet.
        let is_unreachable = is_steady
            && self.records.is_empty()
            && self.soft_state.reachability.is_unreachable_leader(
                id,
                &self.state.image,
                self.state.next_offset(),
            );
        if is_unreachable {
            self.repair_partitions_of(id, &report);
        }
        let grant = SessionGrant {
            timeout_ms: self.state.settings.broker_session_timeout_ms.try_into().unwrap_or(i32::MAX),
            metadata_offset: self.next_record_offset() - 1,
            is_unreachable,
            hand_over_offset: self.soft_state.reachability.deposed.get(&id).map_or(-1, |(_, offset)| *offset),
        };
        response.unknown_tagged_fields.insert(CONNECTIVITY_TAG, grant.encode());
    }

    /// Returns the ISR of an AlterPartition request without a deposed broker that the new leader cannot
    /// reach, or refuses a request that would add such a broker. This applies only if enough other replicas
    /// are in sync.
    ///
    /// If the broker's link drops only large packets, it could otherwise catch up, rejoin the ISR, and stall
    /// writes a second time.
    pub(crate) fn without_deposed(
        &mut self,
        topic: &Topic,
        partition: &Partition,
        requested_isr: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, ErrorCode> {
        let reach = &self.soft_state.reachability;
        let is_deposed = |node: &NodeId| {
            reach.cannot_reach(partition.leader, *node) && reach.is_deposed(*node, self.ctx.now)
        };
        let Some(deposed) = requested_isr.iter().copied().find(is_deposed) else { return Ok(requested_isr) };
        // The leader must not be left with the only copy.
        let required_in_sync = self.election_config(topic).min_isr.min(partition.replicas.len()).max(2);
        // A deposed broker that is already in the ISR is dropped from it, and one that wants to join is
        // refused.
        match partition.is_in_sync(deposed) {
            true if requested_isr.len() > required_in_sync => {
                Ok(requested_isr.into_iter().filter(|node| *node != deposed).collect())
            }
            false if partition.isr.len() >= required_in_sync => Err(ErrorCode::INELIGIBLE_REPLICA),
            _ => Ok(requested_isr),
        }
    }

    /// Applies a [`Remedy`] to each partition of `leader` that needs one, if the leader's `report` permits
    /// it.
    fn repair_partitions_of(&mut self, leader: NodeId, report: &ReachabilityReport) {
        let state = self.state;
        let is_led = |partition: &Partition| partition.leader == leader;
        // Brokers notice the beginning and the end of one failure at slightly different times. In between,
        // their reports describe a network that has never existed, so they must first be stable for a ninth
        // of the session timeout, which is one second by default.
        let recently = self.ctx.now.plus(-state.settings.broker_session_timeout_ms / 9);
        for topic in topics_with(&state.image, &is_led) {
            let min_isr = self.election_config(topic).min_isr;
            // A handover could lose records written with `acks=1`, so the leader must have reported that its
            // in-sync followers lack none of this topic.
            let may_hand_over =
                report.unreplicated.as_ref().is_some_and(|topics| !topics.contains(&topic.id));
            for (index, partition) in topic.iter().filter(|(_, partition)| is_led(partition)) {
                if self.records.len() >= MAX_CHANGES_PER_DECISION {
                    return;
                }
                if self.soft_state.reachability.has_changed_after(&partition.replicas, recently) {
                    continue;
                }
                let is_live =
                    |node: &NodeId| state.is_active(*node) && dir_online(&state.image, partition, *node);
                let live: Vec<NodeId> = partition.replicas.iter().copied().filter(is_live).collect();
                let min_isr = min_isr.min(partition.replicas.len());
                match self.soft_state.reachability.remedy(leader, &partition.isr, &live, min_isr) {
                    // Only `to` may lead. The old leader also leaves the ISR, because it may be unable to
                    // reach the new one.
                    Some(Remedy::HandOver(to)) if may_hand_over => {
                        self.change_with_leader_filter(
                            topic,
                            index,
                            |node| node == to,
                            |it| it.isr.retain(|node| *node != leader),
                        );
                        let until = self.ctx.now.plus(state.settings.broker_session_timeout_ms);
                        let offset = self.next_record_offset() - 1;
                        self.soft_state.reachability.deposed.insert(leader, (until, offset));
                    }
                    Some(Remedy::Shrink(remaining_isr)) if !report.keeps_followers => {
                        self.change_partition(topic, index, |change| change.isr = remaining_isr);
                    }
                    _ => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
    use ottla_metadata::MetadataEntry;

    use super::{Remedy::*, *};

    const ALL: [NodeId; 3] = [1, 2, 3];

    fn reach(cuts: &[(NodeId, NodeId)]) -> Reachability {
        let mut reach = Reachability::default();
        for (from, to) in cuts {
            reach.reports.entry(*from).or_default().insert(*to);
        }
        reach
    }

    /// Returns an image with one partition, which broker 1 leads.
    fn image(isr: &[NodeId]) -> Image {
        let mut image = Image::new();
        for id in ALL {
            let broker = RegisterBrokerRecord::default().with_broker_id(id).with_fenced(false);
            image.apply(&MetadataEntry::at_level(broker, i16::MAX));
        }
        let topic_id = uuid::Uuid::from_u128(500);
        let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
        image.apply(&MetadataEntry::at_level(topic, i16::MAX));
        let partition = PartitionRecord::default().with_topic_id(topic_id).with_partition_id(0);
        image.apply(&MetadataEntry::at_level(partition.with_leader(1).with_isr(isr.to_vec()), i16::MAX));
        image
    }

    #[test]
    fn scans_again_only_when_reports_or_metadata_change() {
        let mut reach = reach(&[(2, 1)]);
        assert!(reach.is_unreachable_leader(1, &image(&ALL), 7));
        let shrunk = image(&[1, 3]);
        reach.store_report(2, [1].into(), Millis(0));
        reach.forget(3);
        assert!(reach.is_unreachable_leader(1, &shrunk, 7), "the result for this offset is known");
        assert!(!reach.is_unreachable_leader(1, &shrunk, 8));
        reach.store_report(3, [1].into(), Millis(0));
        assert!(reach.is_unreachable_leader(1, &shrunk, 8));
    }

    #[test]
    fn keeps_the_leader_when_its_successors_are_no_better() {
        assert_eq!(reach(&[(2, 1), (3, 1), (2, 3), (3, 2)]).remedy(1, &ALL, &ALL, 2), None);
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
