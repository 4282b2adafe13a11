//! Diagnoses consumer, Streams and share groups for the console and `ottla cluster status`.
//!
//! Lag alone does not tell why a group is behind, and the facts that do are spread over the brokers: the
//! coordinator reports the group's offsets and assignment, and the partition leaders report their logs and
//! share partitions. [`GroupIndex::diagnose`] combines them into findings, each with a severity, evidence and
//! a remedy:
//!
//! 1. It joins the facts about each partition into a [`Position`]. Its waiting record is the first record
//!    that the group has not finished there.
//! 2. It checks the group as a whole, for example whether it is rebalancing or cannot commit.
//! 3. It determines for each partition why the group is not keeping up, and reports one finding per
//!    [`Cause`].
//! 4. If no warning or critical finding explains the lag, it checks whether the lag keeps growing.
//! 5. For a share group, it reports pending dead letters: records in the group's dead letter topic that an
//!    operator has neither sent again nor discarded.
//!
//! The worst finding is the group's verdict. In messages for the operator, a share group is called a queue.

mod cause;
mod messages;
mod position;

use std::collections::{BTreeMap, HashMap, HashSet};

use cause::Cause;
use ottla_report::{GroupLag, RESEND_PREFIX, SharePartitionReport, progress::OffsetMovement};
use ottla_types::{CollectTree as _, SharedSort as _};
pub use position::{Age, Position};

use crate::{
    ClusterSnapshot, Finding,
    Severity::{Critical, Good, Note, Unknown, Warning},
    SuggestedAction, cluster,
    text::{count, duration, list, number},
};

/// The kind of the finding that a report lacks the partitions of a group.
pub(crate) const UNREPORTED: &str = "groups unknown";
/// The remedy of that finding.
const DESCRIBE_ALONE: &str =
    "A coordinator is slow, or has too many offsets for one report. Look at a single group instead.";

/// The diagnosis of one group.
#[derive(Clone, Debug)]
pub struct GroupDiagnosis {
    /// Group id.
    pub id: String,
    /// `classic`, `consumer`, `streams` or `share`.
    pub kind: String,
    /// Number of members.
    pub members: usize,
    /// The topics that it reads or has read.
    pub topics: Vec<String>,
    /// The known part of its lag, in records.
    pub lag: i64,
    /// True if the lag of each partition is known.
    pub is_lag_complete: bool,
    /// The age of its oldest waiting record.
    pub age: Age,
    findings: Vec<Finding>,
}

impl GroupDiagnosis {
    /// Returns at least one finding, the worst first.
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns the worst finding.
    #[must_use]
    pub fn verdict(&self) -> &Finding {
        &self.findings[0]
    }

    /// Returns the lag as a text: `1,200`, `≥ 600` or `unknown`.
    #[must_use]
    pub fn lag_text(&self) -> String {
        match self.lag {
            lag if self.is_lag_complete => number(lag),
            0 => "unknown".into(),
            lag => format!("≥ {}", number(lag)),
        }
    }
}

/// An index of the groups in [`ClusterSnapshot`].
pub struct GroupIndex<'a> {
    snapshot: &'a ClusterSnapshot,
    listed: BTreeMap<&'a str, &'a GroupLag>,
    /// Share partitions by group, topic and index. The flag is true if no leader has reported the share
    /// partition, so that only the start offset and lag stored by the share coordinator are known.
    share_partitions: HashMap<(&'a str, &'a str, i32), (&'a SharePartitionReport, bool)>,
    /// The groups that write dead letters to each topic.
    dead_letter_writers: HashMap<&'a str, HashSet<&'a str>>,
}

impl<'a> GroupIndex<'a> {
    /// Builds the index.
    #[must_use]
    pub fn of(snapshot: &'a ClusterSnapshot) -> Self {
        let listed = snapshot.reports.values().flat_map(|report| &report.groups);
        let listed: BTreeMap<_, _> = listed.map(|group| (group.id.as_str(), group)).collect_tree();
        let mut groups =
            Self { snapshot, listed, share_partitions: HashMap::new(), dead_letter_writers: HashMap::new() };
        let stored = snapshot.stored_share_partitions.iter().map(|it| (it, true));
        let loaded = snapshot.reports.values().flat_map(|it| &it.queues).map(|it| (it, false));
        // The leaders' reports are inserted last, so that they replace the stored state.
        for (share_partition, is_stored) in stored.chain(loaded) {
            groups.share_partitions.insert(
                (&share_partition.group, &share_partition.topic, share_partition.partition),
                (share_partition, is_stored),
            );
            if let Some(topic) = &share_partition.dead_letter_topic {
                groups.dead_letter_writers.entry(topic).or_default().insert(&share_partition.group);
            }
        }
        groups
    }

    /// Returns the groups, sorted by id.
    pub fn listed(&self) -> impl Iterator<Item = &'a GroupLag> {
        self.listed.values().copied()
    }

    /// Joins the group's offset in each partition with the state of the log there, and with the state of the
    /// share partition if it is a share group.
    #[must_use]
    pub fn positions(&self, group: &'a GroupLag) -> Vec<Position<'a>> {
        let mut positions = Vec::new();
        for (topic, group_positions) in &group.positions {
            let logs = self.snapshot.logs.get(topic);
            let is_topic_read = group_positions.iter().any(|group_position| group_position.is_assigned);
            for mut group_position in group_positions.iter().copied() {
                let key = (group.id.as_str(), topic.as_str(), group_position.partition);
                let (share_partition, is_stored) = self.share_partitions.get(&key).copied().unzip();
                let is_stored = is_stored == Some(true);
                if let Some(share_partition) = share_partition.filter(|it| it.load_error.is_none()) {
                    // A share group has no committed offsets, so the start offset takes their place.
                    group_position.offset = share_partition.start;
                    group_position.motion = share_partition.motion;
                }
                let log = logs.and_then(|logs| logs.get(&(group_position.partition, group_position.offset)));
                positions.push(Position {
                    topic,
                    group_position,
                    log,
                    share_partition,
                    is_topic_read,
                    is_stored,
                });
            }
        }
        positions
    }

    /// Diagnoses a group.
    #[must_use]
    pub fn diagnose(&self, group: &'a GroupLag) -> GroupDiagnosis {
        let positions = self.positions(group);
        let lag = positions.iter().filter_map(Position::lag).fold(0, i64::saturating_add);
        let is_all = !group.hides_topics && !group.lacks_assignment;
        let age = positions.iter().map(Position::age).fold(Age { ms: 0, is_exact: is_all }, Age::older);
        let mut findings = of_coordinator(group, &positions);
        findings.extend(self.of_partitions(group, &positions));
        if lag > 0 && !findings.iter().any(|finding| finding.severity <= Warning) {
            findings.extend(growth(group, &positions));
        }
        findings.extend(self.dead_letters(group, &positions));
        findings.shared_sort_by_key(|finding| finding.severity);
        if findings.is_empty() {
            findings.push(match lag {
                _ if positions.is_empty() => Finding::new(Note, "no topics", "The group reads no topic."),
                0 => Finding::new(Good, "finished", "The group has finished all records."),
                _ => Finding::new(Good, "keeps up", "The group keeps up.")
                    .remedy(&format!("Its oldest waiting record is {} old.", duration(age.ms))),
            });
        }
        GroupDiagnosis {
            id: group.id.clone(),
            kind: group.kind.clone(),
            members: group.members,
            topics: group.positions.iter().map(|(topic, _)| topic.clone()).collect(),
            is_lag_complete: is_all && positions.iter().all(|position| position.lag().is_some()),
            lag,
            age,
            findings,
        }
    }

    /// Returns one finding for each cause, which describes the worst affected partition. Partitions are
    /// ranked by whether their waiting record is not new, then by whether their offset has stalled, then by
    /// age, and then by lag.
    fn of_partitions(&self, group: &GroupLag, positions: &[Position<'_>]) -> Vec<Finding> {
        let weight = |it: &Position<'_>| {
            (!it.has_new_record(), it.group_position.motion == OffsetMovement::Still, it.age().ms, it.lag())
        };
        let mut causes = BTreeMap::new();
        for position in positions {
            for cause in Cause::all(group, position) {
                let (affected, worst) = causes.entry(cause).or_insert((0_usize, position));
                *affected += 1;
                if weight(position) > weight(worst) {
                    *worst = position;
                }
            }
        }
        let finding = |(cause, (affected, worst)): (Cause, (usize, _))| {
            let mut finding = messages::finding(cause, worst, group, self.snapshot);
            if affected > 1 {
                finding.evidence +=
                    &format!(" This also affects {}.", count(affected - 1, "other partition"));
            }
            finding
        };
        causes.into_iter().map(finding).collect()
    }

    /// True if several share groups write their dead letters to this topic.
    fn is_shared(&self, topic: &str) -> bool {
        let mut of_others =
            self.snapshot.reports.values().flat_map(|report| &report.other_dead_letter_topics);
        self.dead_letter_writers.get(topic).is_some_and(|writers| writers.len() > 1)
            || of_others.any(|it| it == topic)
    }

    /// Returns the share groups for which it is unknown whether any of the pending dead letters are their
    /// own, because other groups use the same dead letter topic. Each comes with that topic.
    #[must_use]
    pub fn with_unattributed_dead_letters(&self) -> Vec<(String, String)> {
        let unproven = |group: &'a GroupLag| {
            let positions = self.positions(group);
            let finding = self.dead_letters(group, &positions)?;
            let topic =
                positions.iter().find_map(|position| position.share_partition?.dead_letter_topic.clone())?;
            (finding.severity == Unknown && finding.action.is_some()).then(|| (group.id.clone(), topic))
        };
        self.listed().filter(|group| group.is_share_group()).filter_map(unproven).collect()
    }

    /// Returns a finding if a share group has dead letters that were neither resent nor discarded, or if
    /// their number is unknown.
    fn dead_letters(&self, group: &GroupLag, positions: &[Position<'_>]) -> Option<Finding> {
        let share_partitions = || positions.iter().filter_map(|position| position.share_partition);
        if share_partitions().any(|it| it.hides_dead_letters) {
            return Some(cluster::hidden("the queue's dead letters", "their topic"));
        }
        let topic = share_partitions().find_map(|it| it.dead_letter_topic.as_deref())?;
        let Some(&waiting) = self.snapshot.dead_letters.get(&group.id) else {
            let evidence = format!("The dead letters in {topic} could not be counted.");
            let remedy = format!(
                "Check its leaders. With ACLs, you also need Describe on the group {RESEND_PREFIX}{}.",
                group.id
            );
            return Some(Finding::new(Unknown, "not counted", evidence).remedy(&remedy));
        };
        let letters = count(waiting, "dead letter");
        let (severity, evidence) = if self.is_shared(topic) {
            // A leader counts only the dead letters that it has written since its election. A positive count
            // therefore proves that the group has written some, but 0 proves nothing.
            let has_own = share_partitions().any(|it| it.dead_letters > 0);
            let evidence = format!("The queue has up to {letters} in {topic}, which other queues use, too.");
            (if has_own { Warning } else { Unknown }, evidence)
        } else {
            (Warning, format!("The queue has {letters} in {topic}."))
        };
        let remedy = match severity {
            Unknown => {
                "They may all belong to other queues. Sending them again skips those. Give each queue its own topic."
            }
            _ => "Fix their cause. Then send them again, or discard them.",
        };
        let finding = Finding::new(severity, "dead letters", evidence).remedy(remedy);
        (waiting > 0).then(|| finding.action(SuggestedAction::Resend(group.id.clone())))
    }
}

/// Returns the findings that concern no single partition.
fn of_coordinator(group: &GroupLag, positions: &[Position<'_>]) -> Vec<Finding> {
    let is_idle = group.members > 0
        && group.has_assignment()
        && !positions.iter().any(|it| it.group_position.is_assigned);
    let is_in_time = positions.iter().all(|it| it.age().is_young() || it.has_new_record());
    let state = match group.state.as_str() {
        "NotReady" => Some(
            Finding::new(
                Warning,
                "not ready",
                "The topics of the group's topology are missing or do not fit.",
            )
            .remedy("The application's log names them. Create them, or correct their partitions."),
        ),
        "Stable" | "Empty" => (is_idle && !group.hides_topics).then(|| {
            Finding::new(Warning, "no partitions", "The group has members, but none has a partition.")
                .remedy("Check that their topics exist, and that they may describe them.")
        }),
        state => {
            let evidence = format!("The group is rebalancing: its state is {state}.");
            let finding = Finding::new(if is_in_time { Note } else { Warning }, "rebalancing", evidence);
            Some(finding.remedy("If this persists, look for members that restart, or poll too rarely."))
        }
    };
    let commits = (group.cannot_commit && group.members > 0).then(|| {
        let evidence = "The group's partition of __consumer_offsets is below min.insync.replicas.";
        Finding::new(Critical, "cannot commit", evidence)
            .remedy(&format!("Commits and joins fail. {}", crate::cluster::CHECK_REPLICAS))
    });
    // Unused groups are the first that a full report leaves out, and their partitions would add little.
    let assignment = group.lacks_assignment.then(|| match group.members == 0 && !group.is_share_group() {
        true => {
            Finding::new(if group.grows { Warning } else { Note }, "no members", "The group has no members.")
                .remedy(messages::START_CONSUMERS)
        }
        false => {
            Finding::new(Unknown, UNREPORTED, "The coordinator has not reported the group's partitions.")
                .remedy(DESCRIBE_ALONE)
        }
    });
    let hidden = group.hides_topics.then(|| cluster::hidden("some topics of the group", "these topics"));
    [commits, state, assignment, hidden].into_iter().flatten().collect()
}

/// Returns one finding for all groups whose partitions were not reported, because there can be thousands.
pub(crate) fn unreported(groups: &[GroupDiagnosis]) -> Option<Finding> {
    let ids = Vec::from_iter(groups.iter().filter(|it| it.verdict().kind == UNREPORTED).map(|it| &it.id));
    let evidence =
        format!("The partitions of {} were not reported: {}.", count(ids.len(), "group"), list(&ids));
    (!ids.is_empty()).then(|| Finding::new(Unknown, UNREPORTED, evidence).remedy(DESCRIBE_ALONE))
}

/// Finds a lag that keeps growing.
fn growth(group: &GroupLag, positions: &[Position<'_>]) -> Option<Finding> {
    let grows = group.grows
        || positions.iter().any(|it| it.share_partition.is_some_and(|share_partition| share_partition.grows));
    // Rising traffic also raises the lag of a group that keeps up, so growth counts only if a waiting record
    // is old or of unknown age, in a topic that the group still reads.
    let is_read = |it: &&Position<'_>| it.is_topic_read || !group.has_assignment();
    if !grows || group.members == 0 || positions.iter().filter(is_read).all(|it| it.age().is_young()) {
        return None;
    }
    let evidence = format!("The lag has kept growing for minutes, with {}.", count(group.members, "member"));
    let partitions =
        group.positions.iter().map(|(_, group_positions)| group_positions.len()).max().unwrap_or(0);
    Some(Finding::new(Warning, "falling behind", evidence).remedy(
        if group.is_share_group() || group.members < partitions {
            "Check the members and their quotas. If they work, more members can share the load."
        } else {
            "Check the members and their quotas. More members would need more partitions."
        },
    ))
}
