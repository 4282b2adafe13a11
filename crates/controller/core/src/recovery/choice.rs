//! Chooses the leader of one partition from the reports about its logs (docs/adr/0081).
//!
//! Each [member](crate::members) once had all committed records, and a crash takes only the end of a log. So
//! if any member has kept them, the most complete member has them, too. The log of another replica proves
//! nothing, because it may hold the records of a replaced leader. It wins only if it continues that member's
//! log, which can save records that all members have lost.

use std::cmp::Reverse;

use ottla_metadata::Partition;
use ottla_replica_core::election::LogReport;
use ottla_storage_core::recovery::Loss;
use ottla_types::NodeId;

/// Knowledge about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence<'a> {
    /// The replica is not available, or has not reported yet.
    Absent,
    /// The replica is available, but it is on a Kafka broker, which cannot report.
    Silent,
    /// The replica is available and has this log.
    Reported(&'a LogReport),
}

/// A replica with its report.
type Candidate<'a> = (NodeId, &'a LogReport);

/// The replicas of a partition without a leader.
pub(super) struct Ballot<'a> {
    members: Vec<NodeId>,
    /// The last leader, followed by the other replicas in the order of their preference.
    replicas: Vec<(NodeId, Presence<'a>)>,
}

impl<'a> Ballot<'a> {
    pub(super) fn new(
        partition: &Partition,
        members: Vec<NodeId>,
        presence: impl Fn(NodeId) -> Presence<'a>,
    ) -> Self {
        let mut replicas: Vec<_> = partition.replicas.iter().map(|node| (*node, presence(*node))).collect();
        replicas.sort_by_key(|(node, _)| Some(*node) != partition.last_known_leader());
        Self { members, replicas }
    }

    pub(super) fn has_reports(&self) -> bool {
        self.reports().next().is_some()
    }

    /// Returns the leader of an automatic election, or `None` if the partition must wait.
    ///
    /// The timeout ends only the wait for replicas that are not members. An absent member may be the only one
    /// that has kept the committed records.
    pub(super) fn automatic_winner(&self, has_timed_out: bool) -> Option<NodeId> {
        let is_awaited = |node: NodeId| !has_timed_out || self.members.contains(&node);
        if self.nodes(Presence::Absent).any(is_awaited) { None } else { self.proven_winner() }
    }

    /// Returns the leader of an unclean election, or `None` if no replica has reported. An unknown log is
    /// better than a broken one, and a closed log wins only if its salvage keeps more records.
    pub(super) fn unclean_winner(&self) -> Option<NodeId> {
        let open = most_complete(self.reports())?;
        let kept = |log: &LogReport| match log.loss {
            Some(Loss::Closed { end, missing }) => end.saturating_sub(missing),
            _ => 0,
        };
        let closed = self.reports().filter(|(_, log)| kept(log) > open.1.end);
        let (node, log) = closed.min_by_key(|(_, log)| Reverse(kept(log))).unwrap_or(open);
        let unknown = if log.loss.is_some() { self.nodes(Presence::Silent).next() } else { None };
        self.proven_winner().or(unknown).or(Some(node))
    }

    /// Returns the replica that has every committed record of the available logs. Returns `None` if all
    /// available members may have lost their last records for good, if two logs continue the best member's
    /// log in different ways, or if each of two members has records that the other has lost.
    fn proven_winner(&self) -> Option<NodeId> {
        let members = self.reports().filter(|(node, _)| self.members.contains(node));
        if !members.clone().any(|(_, log)| matches!(log.loss, None | Some(Loss::Start { .. }))) {
            return self.nodes(Presence::Silent).find(|node| self.members.contains(node));
        }
        let (member, base) = most_complete(members.clone())?;
        let has_lost_start = |log: &LogReport| matches!(log.loss, Some(Loss::Start { .. }));
        let continues = |log: &LogReport, other: &LogReport| {
            let begins_earlier = has_lost_start(other) && log.loss.is_none() && log.start < other.start;
            // Other replicas may have lost first files whose records were never committed.
            (log.end > other.end || begins_earlier) && log.contains(other) && !has_lost_start(log)
        };
        // The epochs may show it only by way of a third log, as when the member has deleted all its records.
        let longer = self.reports().filter(|(_, log)| {
            let is_between = |(_, third): Candidate<'_>| continues(third, base) && continues(log, third);
            continues(log, base) || self.reports().any(is_between)
        });
        let (node, longest) = most_complete(longer.clone()).unwrap_or((member, base));
        let has_more = |(_, log): Candidate<'_>| match (log.loss, longest.loss) {
            (Some(Loss::Closed { end, .. }), _) => end > longest.end,
            (None, Some(Loss::Start { .. })) => log.start < longest.start,
            _ => false,
        };
        let is_unrivaled = longer.into_iter().all(|(_, log)| longest.contains(log));
        (is_unrivaled && !members.into_iter().any(has_more)).then_some(node)
    }

    fn reports(&self) -> impl Iterator<Item = Candidate<'a>> + Clone {
        self.replicas.iter().filter_map(|(node, presence)| match presence {
            Presence::Reported(report) => Some((*node, *report)),
            Presence::Absent | Presence::Silent => None,
        })
    }

    fn nodes(&self, wanted: Presence<'a>) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().filter(move |(_, presence)| *presence == wanted).map(|(node, _)| *node)
    }
}

/// Returns the log with the newest last epoch, and then the longest one. Among equal logs, the one that has
/// lost least wins, and then the earlier candidate.
///
/// A log whose records are all deleted has no epoch. Only committed records are deleted, so it still beats
/// each log that ends before its start.
fn most_complete<'a>(candidates: impl Iterator<Item = Candidate<'a>> + Clone) -> Option<Candidate<'a>> {
    let start = candidates.clone().map(|(_, log)| log.start).max()?;
    let lost = |log: &LogReport| log.loss.map(|loss| (loss.is_closed(), log.start));
    candidates.min_by_key(|(_, log)| (Reverse((log.end >= start, log.last_epoch(), log.end)), lost(log)))
}

#[cfg(test)]
#[path = "choice_tests.rs"]
mod tests;
