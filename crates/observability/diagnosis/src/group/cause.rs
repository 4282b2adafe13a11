//! Determines why a group is not keeping up in one partition, for the diagnosis that operators see.
//!
//! The input is a [`Position`], which joins the group's offset, the leader's description of the log, and for
//! a share group the state of the share partition. The decision rests mainly on two observations:
//!
//! - The age of the waiting record, which is the first record that the group has not finished. It is old from
//!   two minutes on (`LAG_THRESHOLD_MS`), and young if it is known to be below that. If it is unknown, or
//!   only a lower bound below the threshold, it is neither.
//! - The motion of the group's offset, which brokers sample: `Moves` if it has changed in the last two
//!   minutes, `Still` if it has not despite lag, and `Unknown` if it was not watched for long enough.
//!
//! A partition has at most two causes: one that lies in the log ([`of_log`]), and one that lies in the group
//! ([`of_share_error`], or else [`of_lag`]).

use ottla_report::{
    GroupLag, SharePartitionLimit, SharePartitionReport,
    progress::{OffsetMovement, ProbeResult},
};

use super::Position;

/// The reason for a finding. Among findings of equal severity, the earlier variant becomes the group's
/// verdict, which is the finding that summarizes the group. `messages.rs` has the message for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The partition has no leader.
    NoLeader,
    /// The ISR is below `min.insync.replicas`, so records remain above the high watermark.
    NotReplicated,
    /// The leader cannot load or write the state of the share partition.
    StateFails,
    /// The leader cannot write to the share group's dead letter topic.
    DeadLetterFails,
    /// The group's offset is above the high watermark.
    BeyondEnd,
    /// The group is stalled at the last stable offset, where an open transaction begins.
    Transaction,
    /// The group is stable, but no member has the partition.
    Unassigned,
    /// The share partition has reached a limit on unfinished records, and delivers no further ones.
    QueueFull,
    /// The share group delivers the records of a key in order, and a failed or slow record holds back later
    /// ones.
    BlockedKey,
    /// The offset has not moved for two minutes, despite lag.
    Stuck,
    /// The waiting record is old, and it is not known yet whether the offset moves.
    Behind,
    /// The group's offset is below the log start offset.
    RecordsLost,
    /// The partition has a leader, but it has not described its log.
    SilentLeader,
    /// The leader has not reported the share partition, so only its stored state is known.
    NotLoaded,
    /// The partition has records, but the group has no offset there.
    NoOffset,
    /// Neither the age of the waiting record nor the motion of the offset is known.
    AgeUnknown,
    /// Records may be waiting, but the group has no members.
    NoMembers,
    /// Failed records of the share partition wait for their next delivery attempt.
    BackOff,
    /// The waiting record is not young, but the offset moves.
    Backlog,
    /// The group has an offset in a topic that none of its members reads any more.
    LeftTopic,
}

impl Cause {
    /// Returns the reasons that apply. There is none if the group keeps up in the partition.
    pub(super) fn all(group: &GroupLag, position: &Position<'_>) -> impl Iterator<Item = Self> + use<> {
        let causes = match position.log {
            None if position.group_position.leader < 0 => [Some(Self::NoLeader), None],
            None => [Some(Self::SilentLeader), None],
            Some(_) if group.members > 0 && group.has_assignment() && !position.is_topic_read => {
                [(position.lag() != Some(0)).then_some(Self::LeftTopic), None]
            }
            Some(log) if position.is_stored => [of_log(position, log), Some(Self::NotLoaded)],
            Some(log) => {
                let share_error = position.share_partition.and_then(of_share_error);
                [of_log(position, log), share_error.or_else(|| of_lag(group, position, log))]
            }
        };
        causes.into_iter().flatten()
    }
}

/// Returns the cause that lies in the log: it is not replicated, or the group's offset is outside it.
fn of_log(position: &Position<'_>, log: &ProbeResult) -> Option<Cause> {
    match position.group_position.offset {
        _ if log.stalled > 0 => Some(Cause::NotReplicated),
        offset if offset > log.end => Some(Cause::BeyondEnd),
        // Many clients commit the offset of a transaction marker, so a single deleted offset does not prove
        // that a record was lost.
        offset if offset >= 0 && offset < log.start.saturating_sub(1) => Some(Cause::RecordsLost),
        _ => None,
    }
}

/// Returns the cause if a share partition fails to load or write its state, or to write dead letters.
fn of_share_error(share_partition: &SharePartitionReport) -> Option<Cause> {
    if share_partition.load_error.is_some() || share_partition.write_error.is_some() {
        return Some(Cause::StateFails);
    }
    share_partition.dead_letter_error.is_some().then_some(Cause::DeadLetterFails)
}

/// Explains the group's lag in a partition. Returns `None` if there is no lag, or if the waiting record is
/// recent and nothing blocks it.
fn of_lag(group: &GroupLag, position: &Position<'_>, log: &ProbeResult) -> Option<Cause> {
    match position.lag() {
        Some(0) => return None,
        _ if group.members == 0 => return Some(Cause::NoMembers),
        _ if group.has_assignment() && !position.group_position.is_assigned => {
            return Some(Cause::Unassigned);
        }
        None => return Some(Cause::NoOffset),
        Some(_) => {}
    }
    let age = position.age();
    let motion = position.group_position.motion;
    let is_late = age.is_old() || (!age.is_exact && motion == OffsetMovement::Still);
    // The broker does not know a consumer's isolation level, so `read_committed` is assumed. A share
    // partition reports whether it waits for a transaction.
    let reads_committed = position
        .share_partition
        .is_none_or(|share_partition| share_partition.open_transaction_offset.is_some());
    // Timestamps can be old although the records are new, so a group whose offset moves never counts as
    // stalled.
    let is_stalled = is_late && motion != OffsetMovement::Moves;
    if is_stalled && reads_committed && position.waiting_offset() == Some(log.stable) {
        return Some(Cause::Transaction);
    }
    let share_cause =
        position.share_partition.and_then(|share_partition| of_share_partition(share_partition, is_stalled));
    share_cause.or(match motion {
        _ if age.is_young() => None,
        OffsetMovement::Moves => Some(Cause::Backlog),
        OffsetMovement::Still => Some(Cause::Stuck),
        OffsetMovement::Unknown if is_late => Some(Cause::Behind),
        OffsetMovement::Unknown => Some(Cause::AgeUnknown),
    })
}

/// Returns the cause that is specific to a share partition. A busy one often reaches its limits on unfinished
/// records, and has records that wait for an earlier one with the same key, so both normally count as causes
/// only if its start offset is stalled (`is_stalled`). They count at once if records that wait for a retry or
/// a key have reached their limit while no member holds any record, or if the blocking record has failed.
fn of_share_partition(share_partition: &SharePartitionReport, is_stalled: bool) -> Option<Cause> {
    let is_jammed =
        matches!(share_partition.full, Some(SharePartitionLimit::Waiting | SharePartitionLimit::Memory))
            && share_partition.held == 0;
    if is_jammed || (is_stalled && share_partition.full.is_some()) {
        Some(Cause::QueueFull)
    } else if share_partition
        .blocking_key
        .is_some_and(|key| key.has_failed || (is_stalled && share_partition.held > 0))
    {
        Some(Cause::BlockedKey)
    } else {
        (share_partition.waiting_for_retry > 0).then_some(Cause::BackOff)
    }
}
