//! The reasons why a group is stalled in a partition, or seems to be.

use ottla_report::{
    GroupLag, SharePartitionLimit, SharePartitionReport,
    progress::{OffsetMovement, ProbeResult},
};

use super::Position;

/// The reason for a finding. Among findings of equal severity, the earlier variant becomes the group's
/// verdict, which is the finding that summarizes the group. `messages.rs` has the message for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    NoLeader,
    NotReplicated,
    StateFails,
    DeadLetterFails,
    BeyondEnd,
    Transaction,
    Unassigned,
    QueueFull,
    BlockedKey,
    Stuck,
    Behind,
    RecordsLost,
    SilentLeader,
    NotLoaded,
    NoOffset,
    AgeUnknown,
    NoMembers,
    BackOff,
    Backlog,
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

/// Returns the cause that is specific to a share partition. A busy one often reaches its limits and has keys
/// that wait, so these normally count as causes only if its start offset is stalled (`is_stalled`).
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
