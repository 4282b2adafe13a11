//! Decides when a member that lost its raft state may vote again (ADR 0025).
//!
//! The member does not know how it voted or which entries it acknowledged, but the other voters together know
//! enough: a candidate that got its vote has that term, and a leader that counted its acknowledgement has
//! that entry. The member therefore asks all other voters for their terms and the ends of their logs.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of members. Further ones are ignored, and a message that names more is rejected.
pub(crate) const MAX_MEMBERS: usize = 1000;

/// The end of a raft log. Positions are ordered as in raft: the greater one is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// A member's report on the state of its log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// End of its log.
    pub(crate) position: Position,
    /// Raft ids of the voters that it knows.
    pub(crate) voters: Vec<u64>,
    /// True if it leads, and no change of the members is pending.
    pub(crate) is_final: bool,
}

/// Reports that a member has collected since it noticed the loss.
#[derive(Debug)]
pub(crate) struct VoterReports {
    /// Raft id of the member that asks.
    own: u64,
    reports: BTreeMap<u64, Report>,
    /// Members that have sent any message.
    senders: BTreeSet<u64>,
    /// True if a leader has reported that this member is not a voter.
    is_observer: bool,
}

impl VoterReports {
    pub(crate) fn new(own: u64) -> Self {
        Self { own, reports: BTreeMap::new(), senders: BTreeSet::new(), is_observer: false }
    }

    /// Records that a member has sent a message. A member that knows no voters asks these members.
    pub(crate) fn record_sender(&mut self, from: u64) {
        if self.senders.len() < MAX_MEMBERS {
            self.senders.insert(from);
        }
    }

    /// Records a report. Returns true if it is the first one of this member.
    pub(crate) fn record(&mut self, from: u64, mut report: Report) -> bool {
        let before = self.reports.get(&from).map(|before| before.position);
        if before.is_none() && self.reports.len() >= MAX_MEMBERS {
            return false;
        }
        // Any report covers everything from before the loss, so keep the lowest position. Otherwise the goal
        // would keep moving as the log grows.
        report.position = report.position.min(before.unwrap_or(report.position));
        self.is_observer |= report.is_final && !report.voters.contains(&self.own);
        self.reports.insert(from, report);
        before.is_none()
    }

    /// Returns the voters that must report. `known_voters` lists the voters that this member knows of. That
    /// list may be outdated, so the voters that they report are included too.
    fn voters(&self, known_voters: &[u64]) -> BTreeSet<u64> {
        let reports =
            self.reports.iter().filter(|(from, _)| known_voters.is_empty() || known_voters.contains(from));
        reports.flat_map(|(_, report)| &report.voters).chain(known_voters).copied().collect()
    }

    /// Returns the members to ask. Members that have reported are asked again, because voters change.
    pub(crate) fn recipients(&self, known_voters: &[u64]) -> BTreeSet<u64> {
        let mut recipients = self.voters(known_voters);
        if known_voters.is_empty() {
            recipients.extend(&self.senders);
        }
        recipients.remove(&self.own);
        recipients
    }

    /// Returns the voters that have not reported.
    pub(crate) fn missing(&self, known_voters: &[u64]) -> Vec<u64> {
        let voters = self.voters(known_voters).into_iter();
        voters.filter(|id| *id != self.own && !self.reports.contains_key(id)).collect()
    }

    /// Returns a position that covers every entry that this member may have acknowledged, or `None` while
    /// reports are missing.
    pub(crate) fn goal(&self, known_voters: &[u64]) -> Option<Position> {
        let is_complete = self.is_observer || self.missing(known_voters).is_empty();
        if is_complete { self.reports.values().map(|report| report.position).max() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(term: u64, index: u64, voters: &[u64]) -> Report {
        Report { position: Position { term, index }, voters: voters.to_vec(), is_final: false }
    }

    #[test]
    fn has_no_goal_until_all_voters_have_reported() {
        let mut reports = VoterReports::new(1);
        let voters = [1, 2, 3];
        assert_eq!(reports.goal(&voters), None);
        assert!(reports.record(2, report(4, 90, &voters)));
        assert_eq!((reports.goal(&voters), reports.missing(&voters)), (None, vec![3]));
        assert!(reports.record(3, report(5, 70, &voters)));
        assert_eq!(reports.goal(&voters), Some(Position { term: 5, index: 70 }));
        assert!(!reports.record(3, report(5, 80, &voters)));
        assert_eq!(reports.goal(&voters), Some(Position { term: 5, index: 70 }));
    }

    #[test]
    fn waits_for_voters_that_only_others_know() {
        let mut reports = VoterReports::new(1);
        reports.record(2, report(4, 90, &[1, 2, 4]));
        assert_eq!((reports.goal(&[1, 2]), reports.missing(&[1, 2])), (None, vec![4]));
        assert_eq!(reports.missing(&[1, 5]), [5], "the voters of a removed member do not count");
    }

    #[test]
    fn asks_senders_when_it_knows_no_voters() {
        let mut reports = VoterReports::new(1);
        reports.record_sender(2);
        assert_eq!((reports.goal(&[]), reports.recipients(&[])), (None, [2].into()));
        reports.record(2, report(4, 90, &[1, 2, 3]));
        assert_eq!((reports.goal(&[]), reports.recipients(&[])), (None, [2, 3].into()));
    }

    #[test]
    fn needs_only_the_leader_when_it_is_no_voter() {
        let mut reports = VoterReports::new(1);
        reports.record(2, Report { is_final: true, ..report(4, 90, &[1, 2, 3]) });
        reports.record(4, report(4, 80, &[2, 3, 4]));
        assert_eq!(reports.goal(&[]), None);
        reports.record(2, Report { is_final: true, ..report(4, 90, &[2, 3, 4]) });
        assert_eq!(reports.goal(&[]), Some(Position { term: 4, index: 90 }));
    }
}
