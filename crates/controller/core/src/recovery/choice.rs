//! Chooses the leader of a leaderless partition from the replicas' reports about their logs (docs/adr/0081).
//!
//! The controller calls this when no available replica is known to have all committed records. Each broker
//! has sent a [`LogReport`] with the offsets and leader epochs of its log. The *most complete* log is the one
//! with the highest last epoch, and among those the longest.
//!
//! The choice relies on the partition's *members*: the replicas that have received every committed record
//! (the ISR, the eligible leader replicas, and the last known ones). A crash can only lose the end of a log,
//! so if any member still has all committed records, then so does the member with the most complete log. The
//! log of a non-member proves nothing, because it may hold the uncommitted records of a former leader. It
//! wins only if it extends the log of that best member, which can save records that all members have lost.
//!
//! A report also says whether the broker has found records missing that it had fsynced ([`LogLoss`]):
//!
//! - `Start`: only the oldest segments are gone, so the end of the log can still be trusted.
//! - `End`: the log lacks its end, as on a new disk.
//! - `Closed`: the segment files contradict their checkpoint, so the broker leaves them untouched and reports
//!   an empty log. If it is elected anyway, it *salvages* the files by filling their gaps with empty batches.
//!
//! [`Candidates::automatic_winner`] elects only a winner that the reports prove, and otherwise lets the
//! partition wait. [`Candidates::unclean_winner`] is for an unclean election, in which an operator has
//! accepted data loss, and takes the best log that is available.

use std::cmp::Reverse;

use ottla_metadata::Partition;
use ottla_replica_core::election::LogReport;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::NodeId;

/// What the controller knows about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaStatus<'a> {
    /// The replica is not available, or has not reported yet.
    Absent,
    /// The replica is available, but it is on a Kafka broker, which cannot report.
    CannotReport,
    /// The replica is available and has this log.
    Reported(&'a LogReport),
}

/// A replica with its report.
type Candidate<'a> = (NodeId, &'a LogReport);

/// The candidates for the leadership of a leaderless partition.
pub(super) struct Candidates<'a> {
    members: Vec<NodeId>,
    /// The last leader, followed by the other replicas in the order of their preference.
    replicas: Vec<(NodeId, ReplicaStatus<'a>)>,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(
        partition: &Partition,
        members: Vec<NodeId>,
        status_of: impl Fn(NodeId) -> ReplicaStatus<'a>,
    ) -> Self {
        let mut replicas: Vec<_> = partition.replicas.iter().map(|node| (*node, status_of(*node))).collect();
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
        if self.nodes_with_status(ReplicaStatus::Absent).any(is_awaited) {
            None
        } else {
            self.proven_winner()
        }
    }

    /// Returns the leader of an unclean election, or `None` if no replica has reported. A replica that cannot
    /// report is preferred to one that is known to have lost records. A log that was closed because its files
    /// contradict its checkpoint ([`LogLoss::Closed`]) wins only if salvaging it keeps more records than the
    /// best open log has.
    pub(super) fn unclean_winner(&self) -> Option<NodeId> {
        let open = most_complete(self.reports())?;
        // The number of offsets that salvaging a closed log would keep.
        let salvageable = |log: &LogReport| match log.loss {
            Some(LogLoss::Closed { end, missing }) => end.saturating_sub(missing),
            _ => 0,
        };
        let closed = self.reports().filter(|(_, log)| salvageable(log) > open.1.end);
        let (node, log) = closed.min_by_key(|(_, log)| Reverse(salvageable(log))).unwrap_or(open);
        let unreported = if log.loss.is_some() {
            self.nodes_with_status(ReplicaStatus::CannotReport).next()
        } else {
            None
        };
        self.proven_winner().or(unreported).or(Some(node))
    }

    /// Returns the replica that provably has every committed record found in the available logs. Returns
    /// `None` if the reports do not determine one:
    ///
    /// - all available members may have permanently lost their last records, or
    /// - two logs extend the best member's log in different ways, or
    /// - each of two members has records that the other has lost.
    fn proven_winner(&self) -> Option<NodeId> {
        let members = self.reports().filter(|(node, _)| self.members.contains(node));
        // Without a reporting member that still has the end of its log, the reports prove nothing. Only a
        // member on a Kafka broker can then be elected, because it is not known to have lost anything.
        if !members.clone().any(|(_, log)| matches!(log.loss, None | Some(LogLoss::Start { .. }))) {
            return self
                .nodes_with_status(ReplicaStatus::CannotReport)
                .find(|node| self.members.contains(node));
        }
        // Start from the best member's log, and look for logs that contain it and have more records.
        let (member, base) = most_complete(members.clone())?;
        let has_lost_start = |log: &LogReport| matches!(log.loss, Some(LogLoss::Start { .. }));
        let extends = |log: &LogReport, other: &LogReport| {
            let begins_earlier = has_lost_start(other) && log.loss.is_none() && log.start < other.start;
            // A non-member that has lost its oldest segments never qualifies, because the records in them may
            // never have been committed.
            (log.end > other.end || begins_earlier) && log.contains(other) && !has_lost_start(log)
        };
        // The leader epochs may show that a log extends the member's only through a third log in between, for
        // example when the member has deleted all its records.
        let extensions = self.reports().filter(|(_, log)| {
            let is_between = |(_, third): Candidate<'_>| extends(third, base) && extends(log, third);
            extends(log, base) || self.reports().any(is_between)
        });
        let (node, longest) = most_complete(extensions.clone()).unwrap_or((member, base));
        // A member blocks the election if its closed files reach further than the winner's log, or if it
        // still has the oldest records, which the winner has lost.
        let blocks_election = |(_, log): Candidate<'_>| match (log.loss, longest.loss) {
            (Some(LogLoss::Closed { end, .. }), _) => end > longest.end,
            (None, Some(LogLoss::Start { .. })) => log.start < longest.start,
            _ => false,
        };
        // If the winner does not contain all the other extensions, two logs have diverged.
        let is_unrivaled = extensions.into_iter().all(|(_, log)| longest.contains(log));
        (is_unrivaled && !members.into_iter().any(blocks_election)).then_some(node)
    }

    fn reports(&self) -> impl Iterator<Item = Candidate<'a>> + Clone {
        self.replicas.iter().filter_map(|(node, status)| match status {
            ReplicaStatus::Reported(report) => Some((*node, *report)),
            ReplicaStatus::Absent | ReplicaStatus::CannotReport => None,
        })
    }

    fn nodes_with_status(&self, wanted: ReplicaStatus<'a>) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().filter(move |(_, status)| *status == wanted).map(|(node, _)| *node)
    }
}

/// Returns the log with the highest last leader epoch, and among those the longest. Among equal logs, the one
/// that has lost the least wins, and then the earlier candidate.
///
/// A log whose records are all deleted has no leader epoch. Because only committed records are deleted, it
/// still beats every log that ends before its log start offset.
fn most_complete<'a>(candidates: impl Iterator<Item = Candidate<'a>> + Clone) -> Option<Candidate<'a>> {
    let start = candidates.clone().map(|(_, log)| log.start).max()?;
    let lost = |log: &LogReport| log.loss.map(|loss| (loss.is_closed(), log.start));
    // `start` is the highest log start offset, so the logs that end before it rank last.
    candidates.min_by_key(|(_, log)| (Reverse((log.end >= start, log.last_epoch(), log.end)), lost(log)))
}

#[cfg(test)]
#[path = "choice_tests.rs"]
mod tests;
