//! Decides when a member that lost its raft state may vote again (ADR 0025), and which member adopts its
//! metadata log if no raft log is as up to date (ADR 0092).
//!
//! The member does not know how it voted or which entries it acknowledged, but the other voters together know
//! enough: a candidate that got its vote has that term, and a leader that counted its acknowledgement has
//! that entry. The member therefore asks all other voters for their terms and the ends of their logs.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::Offset;

use crate::node_of;

/// Maximum number of members. Further ones are ignored, and a message that names more is rejected.
pub(crate) const MAX_MEMBERS: usize = 1000;

/// The end of a log. The greater position is more up to date: Kafka compares term and offset, and raft term
/// and index, which agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) term: u64,
    /// End offset in the metadata log.
    pub(crate) offset: Offset,
    /// Raft index; 0 if only the metadata log reaches this position.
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

    /// True if a member has reported other nodes as the voters, because a change has not reached all logs.
    pub(crate) fn disagree(&self, known_voters: &[u64]) -> bool {
        let nodes = |voters: &[u64]| voters.iter().map(|id| node_of(*id)).collect::<BTreeSet<_>>();
        let lists = self.reports.values().map(|report| &report.voters[..]).chain([known_voters]);
        lists.filter(|voters| !voters.is_empty()).map(nodes).collect::<BTreeSet<_>>().len() > 1
    }

    /// Returns a position that covers every entry that this member may have acknowledged, or `None` while
    /// reports are missing.
    pub(crate) fn goal(&self, known_voters: &[u64]) -> Option<Position> {
        let is_complete = self.is_observer || self.missing(known_voters).is_empty();
        if is_complete { self.reports.values().map(|report| report.position).max() } else { None }
    }

    /// True if this member, whose log ends at `own`, must adopt its metadata log: all voters have reported,
    /// and no other log is as up to date. A raft log wins a tie, and otherwise the highest raft id does.
    pub(crate) fn must_adopt(&self, own: Position, known_voters: &[u64]) -> bool {
        let is_latest = self.reports.iter().all(|(from, report)| (report.position, *from) < (own, self.own));
        let has_all = !self.is_observer && self.goal(known_voters).is_some();
        own.index == 0 && own.offset > 0 && has_all && is_latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> Position {
        Position { term, offset: index.cast_signed(), index }
    }

    fn report(term: u64, index: u64, voters: &[u64]) -> Report {
        Report { position: at(term, index), voters: voters.to_vec(), is_final: false }
    }

    #[test]
    fn has_no_goal_until_all_voters_have_reported() {
        let mut reports = VoterReports::new(1);
        let voters = [1, 2, 3];
        assert_eq!(reports.goal(&voters), None);
        assert!(reports.record(2, report(4, 90, &voters)));
        assert_eq!((reports.goal(&voters), reports.missing(&voters)), (None, vec![3]));
        assert!(reports.record(3, report(5, 70, &voters)));
        assert_eq!(reports.goal(&voters), Some(at(5, 70)));
        assert!(!reports.record(3, report(5, 80, &voters)));
        assert_eq!(reports.goal(&voters), Some(at(5, 70)));
    }

    #[test]
    fn adopts_only_the_latest_log_when_all_have_reported() {
        let voters = [1, 2, 3];
        let bare = |term, offset| Position { term, offset, index: 0 };
        let adopts = |own, others: &[(u64, Position)]| {
            let mut reports = VoterReports::new(2);
            for (from, position) in others {
                reports.record(*from, Report { position: *position, ..report(0, 0, &voters) });
            }
            reports.must_adopt(own, &voters)
        };
        assert!(adopts(bare(5, 70), &[(1, bare(4, 90)), (3, bare(5, 69))]));
        assert!(adopts(bare(5, 70), &[(1, bare(5, 70)), (3, at(5, 69))]));
        assert!(!adopts(bare(5, 70), &[(1, bare(4, 90))]), "a voter has not reported");
        assert!(!adopts(bare(4, 90), &[(1, bare(5, 70)), (3, bare(4, 1))]), "a later epoch wins");
        assert!(!adopts(bare(5, 70), &[(1, bare(4, 90)), (3, bare(5, 70))]), "the higher id wins a tie");
        assert!(!adopts(bare(5, 70), &[(1, at(5, 70)), (3, bare(4, 1))]), "a raft log wins a tie");
        assert!(!adopts(bare(5, 0), &[(1, at(0, 0)), (3, at(0, 0))]), "the log is lost");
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
        assert_eq!(reports.goal(&[]), Some(at(4, 90)));
    }
}
