//! The texts that tell an operator why a group is not keeping up in a partition.
//!
//! `cause.rs` determines the [`Cause`], and [`finding`] turns it into a [`Finding`], with one method for each
//! cause. A finding has a severity, a short name that scripts may depend on, the evidence, a remedy, and
//! sometimes a suggested action, which the console shows as a link and the terminal as a command.
//!
//! The waiting record is the first record that the group has not finished in the partition. The texts call a
//! share group a queue, its records jobs, and its members workers. An open record was delivered and is not
//! finished yet.

use ottla_report::{
    GroupLag, RESEND_PREFIX, SharePartitionLimit, SharePartitionReport,
    progress::{NextRecord, OffsetMovement, ProbeResult},
};
use ottla_types::TopicPartition;

use super::{Position, cause::Cause};
use crate::{
    ClusterSnapshot, Finding, LAG_THRESHOLD_MS,
    Severity::{self, Critical, Note, Unknown, Warning},
    SuggestedAction,
    text::{count, duration, number, sentence},
};

/// The remedy for a consumer group without members.
pub(super) const START_CONSUMERS: &str =
    "Start its consumers, unless they assign partitions themselves. If it is out of use, delete it.";

/// The data about one partition from which a finding is worded. Fields that the cause does not need may be
/// empty.
struct Evidence<'a> {
    partition: TopicPartition,
    position: &'a Position<'a>,
    group: &'a GroupLag,
    log: ProbeResult,
    share_partition: &'a SharePartitionReport,
}

/// Returns the finding for a cause, with the partition of `position` as its evidence.
pub(super) fn finding(
    cause: Cause,
    position: &Position<'_>,
    group: &GroupLag,
    snapshot: &ClusterSnapshot,
) -> Finding {
    let empty_report = SharePartitionReport::default();
    let share_partition = position.share_partition.unwrap_or(&empty_report);
    let log = position.log.copied().unwrap_or_default();
    let evidence = Evidence { partition: position.partition(), position, group, log, share_partition };
    match cause {
        Cause::NoLeader => evidence.no_leader(),
        Cause::SilentLeader => evidence.silent_leader(),
        Cause::NotReplicated => evidence.not_replicated(),
        Cause::StateFails => evidence.state_fails(),
        Cause::DeadLetterFails => evidence.dead_letter_fails(),
        Cause::BeyondEnd => evidence.beyond_end(),
        Cause::RecordsLost => evidence.records_lost(),
        Cause::Transaction => evidence.transaction(snapshot),
        Cause::Unassigned => evidence.unassigned(),
        Cause::QueueFull => evidence.queue_full(),
        Cause::BlockedKey => evidence.blocked_key(),
        Cause::BackOff => evidence.back_off(),
        Cause::Stuck => evidence.stuck(),
        Cause::Behind => evidence.behind(),
        Cause::Backlog => evidence.backlog(),
        Cause::NotLoaded => evidence.not_loaded(),
        Cause::NoOffset => evidence.no_offset(),
        Cause::AgeUnknown => evidence.age_unknown(),
        Cause::NoMembers => evidence.no_members(),
        Cause::LeftTopic => evidence.left_topic(),
    }
}

impl Evidence<'_> {
    /// Makes inspecting the waiting record the finding's suggested action.
    fn with_record(&self, finding: Finding) -> Finding {
        let record = |offset| SuggestedAction::Record(self.partition.clone(), offset);
        Finding { action: self.position.waiting_offset().map(record), ..finding }
    }

    /// Lowers the severity to a note while the waiting record is new, which gives members time to discover a
    /// new partition and to make their first commit.
    fn unless_new(&self, severity: Severity) -> Severity {
        if self.position.has_new_record() { Note } else { severity }
    }

    /// Returns a sentence with the lag.
    fn lag(&self) -> String {
        let records = self.position.lag().map_or("unknown".into(), |lag| count(lag, "record"));
        match self.position.age() {
            age if age.ms >= 1000 => format!("Its lag in {} is {records}, or {age}.", self.partition),
            _ => format!("Its lag in {} is {records}.", self.partition),
        }
    }

    fn no_leader(&self) -> Finding {
        Finding::new(Critical, "no leader", format!("No leader answers for {}.", self.partition)).remedy(
            "The group cannot read there. Start the partition's stopped brokers, or restore its lost files.",
        )
    }

    fn silent_leader(&self) -> Finding {
        let evidence = format!("No leader answers for {}, so the lag there is unknown.", self.partition);
        Finding::new(Unknown, "lag unknown", evidence)
            .remedy(&format!("If this persists, check broker {}.", self.position.group_position.leader))
    }

    fn not_replicated(&self) -> Finding {
        let records = count(self.log.stalled, "record");
        let evidence =
            format!("{} is below min.insync.replicas, and hides {records} from consumers.", self.partition);
        Finding::new(Critical, "not replicated", evidence).remedy(crate::cluster::CHECK_REPLICAS)
    }

    fn state_fails(&self) -> Finding {
        let SharePartitionReport { load_error, write_error, .. } = self.share_partition;
        let verb = if load_error.is_some() { "load" } else { "store" };
        let error = sentence(load_error.as_deref().or(write_error.as_deref()).unwrap_or_default());
        let evidence = format!("The queue cannot {verb} its state for {}.", self.partition);
        Finding::new(Critical, "state fails", evidence)
            .remedy(&format!("{error} Check the partitions of __share_group_state."))
    }

    fn dead_letter_fails(&self) -> Finding {
        let letters = count(self.share_partition.waiting_for_dead_letter, "dead letter");
        let evidence = format!("The queue cannot write {letters} of {}.", self.partition);
        Finding::new(Critical, "dead letter fails", evidence)
            .remedy(&sentence(self.share_partition.dead_letter_error.as_deref().unwrap_or_default()))
    }

    fn beyond_end(&self) -> Finding {
        let offset = number(self.position.group_position.offset);
        let end = number(self.log.end);
        let evidence = format!("The group is at offset {offset} of {}, which ends at {end}.", self.partition);
        Finding::new(Warning, "beyond the end", evidence)
            .remedy("It may skip new records. Reset its offsets.")
    }

    fn records_lost(&self) -> Finding {
        let lost = number(self.log.start - self.position.group_position.offset);
        let evidence =
            format!("Up to {lost} records of {} were deleted before the group read them.", self.partition);
        // Kafka Streams deletes records right after it has committed their offsets. The diagnosis reads the
        // group's offset before the log start offset, so a commit and a deletion between the two reads look
        // like lost records.
        let keeps_up =
            self.position.group_position.motion == OffsetMovement::Moves && self.position.age().is_young();
        let severity = if self.group.members > 0 && !keeps_up { Warning } else { Note };
        Finding::new(severity, "records deleted", evidence)
            .remedy("Unless a purge was intended, read sooner or keep records longer.")
    }

    fn transaction(&self, snapshot: &ClusterSnapshot) -> Finding {
        let owner = match self.log.next {
            NextRecord::Record { producer: Some(producer), .. } => match snapshot.transactions.get(&producer)
            {
                Some(id) => format!(" of {id}"),
                None => format!(" of producer {producer}"),
            },
            _ => String::new(),
        };
        let offset = number(self.log.stable);
        let evidence =
            format!("The group waits at offset {offset} for an open transaction{owner}. {}", self.lag());
        Finding::new(Warning, "open transaction", evidence)
            .remedy(match self.position.group_position.motion {
                OffsetMovement::Still => {
                    "Members with read_committed cannot pass it. Let its producer end it, or abort it."
                }
                // The offset was not seen to stall, so only the timestamps suggest a problem. A new
                // transaction can have old timestamps, so the remedy does not suggest an abort.
                _ => "Members with read_committed cannot pass it. If it stays open, check its producer.",
            })
            .action(SuggestedAction::Transactions)
    }

    fn unassigned(&self) -> Finding {
        let evidence = format!("No member has {}, although it has records.", self.partition);
        Finding::new(self.unless_new(Warning), "unassigned", evidence).remedy(
            "Clients find new partitions within metadata.max.age.ms. If this persists, check their assignor.",
        )
    }

    fn queue_full(&self) -> Finding {
        let (limit, remedy) = match self.share_partition.full {
            Some(SharePartitionLimit::Span) => (
                "its oldest open record is share.partition.max.record.locks offsets back",
                "Let a member finish that record, or set ottla.share.count.open.records.enable=true.",
            ),
            Some(SharePartitionLimit::Locks) | None => (
                "share.partition.max.record.locks records are open",
                "Check why the members do not acknowledge them. If they are only slow, raise that limit.",
            ),
            Some(SharePartitionLimit::Waiting) => (
                "too many wait for a retry or for their key",
                "Fix the failing jobs, or let members reject them.",
            ),
            Some(SharePartitionLimit::Memory) => (
                "the broker's memory for waiting records is used up",
                "Fix the failing jobs of its queues, or give the broker more memory.",
            ),
        };
        let evidence =
            format!("The queue delivers no further records of {}, because {limit}.", self.partition);
        self.with_record(Finding::new(Warning, "queue full", evidence).remedy(remedy))
    }

    fn blocked_key(&self) -> Finding {
        let key = self.share_partition.blocking_key.unwrap_or_default();
        let evidence = format!(
            "The record at offset {} of {} {}, and holds back {} with its key.",
            number(key.offset),
            self.partition,
            if key.has_failed { "has failed" } else { "is not finished" },
            count(key.waiting, "record"),
        );
        Finding::new(if self.position.age().is_old() { Warning } else { Note }, "blocked key", evidence)
            .remedy("They follow when a member accepts or rejects it. More members do not help.")
            .action(SuggestedAction::Record(self.partition.clone(), key.offset))
    }

    fn back_off(&self) -> Finding {
        let records = count(self.share_partition.waiting_for_retry, "failed record");
        let evidence = format!("The queue delays the next attempt for {records}. {}", self.lag());
        let severity =
            if self.position.group_position.motion == OffsetMovement::Still { Warning } else { Note };
        let remedy = "The members' logs may tell why jobs fail, and why the oldest one is not finished.";
        self.with_record(Finding::new(severity, "back-off", evidence).remedy(remedy))
    }

    fn stuck(&self) -> Finding {
        let offset = number(self.position.group_position.offset);
        let time = duration(LAG_THRESHOLD_MS);
        let evidence = format!("The group has been stuck at offset {offset} for over {time}. {}", self.lag());
        let remedy = match self.position.share_partition.map(|it| it.held) {
            Some(0) => "No member holds a record there. Check that the members poll.",
            Some(_) => "Members hold records there. Check why they do not acknowledge the oldest one.",
            None => {
                "Its member fails at that record, has paused, or does not commit. Check the member's log."
            }
        };
        self.with_record(Finding::new(Warning, "stuck", evidence).remedy(remedy))
    }

    fn behind(&self) -> Finding {
        let finding = Finding::new(Warning, "behind", format!("The group is behind. {}", self.lag()));
        self.with_record(finding.remedy("It may be stuck or only slow. The broker can tell within minutes."))
    }

    fn backlog(&self) -> Finding {
        Finding::new(Note, "backlog", format!("The group advances through a backlog. {}", self.lag()))
            .remedy("If the lag does not shrink, it needs more or faster members.")
    }

    fn no_offset(&self) -> Finding {
        let records = count(self.log.end.saturating_sub(self.log.start), "record");
        let evidence = format!(
            "The group has no offset in {}, so its lag there is unknown: up to {records}.",
            self.partition
        );
        self.with_record(Finding::new(self.unless_new(Unknown), "no offset", evidence).remedy(match self.group.is_share_group() {
            true => "The first fetch sets it. Check that the members poll.",
            false => {
                "Its member may fail at the first record: check its log. If it began at the end, let it commit once."
            }
        }))
    }

    fn age_unknown(&self) -> Finding {
        let evidence = format!("The age of the group's next record is unknown. {}", self.lag());
        self.with_record(
            Finding::new(Unknown, "age unknown", evidence).remedy("Watch whether its offset moves."),
        )
    }

    fn no_members(&self) -> Finding {
        if let Some(share_group) = self.group.id.strip_prefix(RESEND_PREFIX) {
            let evidence =
                format!("The group only remembers which dead letters of {share_group} were sent again.");
            return Finding::new(Note, "no members", evidence);
        }
        let is_missed = !self.position.age().is_young() && (self.group.is_share_group() || self.group.grows);
        let evidence = format!("The group has no members. {}", self.lag());
        let finding = Finding::new(if is_missed { Warning } else { Note }, "no members", evidence);
        self.with_record(finding.remedy(match self.group.is_share_group() {
            true => "Start its workers. If it is out of use, delete it.",
            false => START_CONSUMERS,
        }))
    }

    fn not_loaded(&self) -> Finding {
        let evidence = format!("The leader of {} has not reported the queue's state.", self.partition);
        Finding::new(Unknown, "not loaded", evidence).remedy(
            "That takes up to a minute after a reset or an election. If it persists, check the leader's log.",
        )
    }

    fn left_topic(&self) -> Finding {
        let evidence =
            format!("No member of the group reads {} any more. {}", self.partition.topic, self.lag());
        Finding::new(Note, "topic left", evidence)
            .remedy("If that is intended, delete the group's offsets there.")
    }
}
