//! Expiry of offsets (KIP-211). An empty group without offsets is deleted too.
//!
//! Kafka scans all groups every `offsets.retention.check.interval.ms`. In Ottla, each group instead has one
//! timer for its next expiry, so that groups without expiring offsets cost nothing.

use std::sync::Arc;

use super::{Group, GroupMembership};
use crate::{ClassicGroupState, CommittedOffset, Timer, turn::DecisionContext};

/// The point in time from which an offset's retention is measured.
enum RetentionStart<'a> {
    /// Offsets of this group do not expire now.
    Never,
    /// The time when the group became empty, or the commit time if that is unknown.
    Emptied(Option<i64>),
    /// The commit time, because the group never had members.
    Commit,
    /// The commit time. Offsets of topics that these members subscribe to do not expire.
    CommitIfUnsubscribed(&'a GroupMembership),
}

/// Returns the point from which the retention of this group's offsets is measured.
fn retention_start_of(members: &GroupMembership) -> RetentionStart<'_> {
    let GroupMembership::Classic(group) = members else {
        return RetentionStart::CommitIfUnsubscribed(members);
    };
    match (&group.protocol_type, group.state, &group.subscribed) {
        (None, _, _) => RetentionStart::Commit,
        (Some(_), ClassicGroupState::Empty, _) => RetentionStart::Emptied(group.state_since_ms),
        (Some(_), ClassicGroupState::Stable, Some(_)) => RetentionStart::CommitIfUnsubscribed(members),
        _ => RetentionStart::Never,
    }
}

/// Returns the wall-clock time at which this offset expires, or `None` if it cannot expire in the group's
/// current state.
fn expires_at(
    retention_start: &RetentionStart<'_>,
    topic: &Arc<str>,
    offset: &CommittedOffset,
    retention_ms: i64,
) -> Option<i64> {
    let from = match retention_start {
        RetentionStart::Never => return None,
        RetentionStart::CommitIfUnsubscribed(members) if members.is_subscribed_to(topic) => return None,
        RetentionStart::CommitIfUnsubscribed(_) | RetentionStart::Commit => offset.commit_timestamp_ms,
        // A mirrored group is empty here although it may have members in the source cluster, so a later
        // commit extends the retention.
        RetentionStart::Emptied(Some(since)) if offset.is_mirrored => offset.commit_timestamp_ms.max(*since),
        RetentionStart::Emptied(since) => since.unwrap_or(offset.commit_timestamp_ms),
    };
    Some(offset.expire_timestamp_ms.unwrap_or_else(|| from.saturating_add(retention_ms)))
}

impl Group {
    /// Returns the state that determines which offsets of a classic group can expire. Modern groups instead
    /// request a check themselves when their topics change.
    pub(crate) fn expiry_inputs(&self) -> Option<(ClassicGroupState, i32)> {
        if let GroupMembership::Classic(group) = &self.members {
            Some((group.state, group.generation))
        } else {
            None
        }
    }

    /// True for a classic group that never had a member.
    pub(crate) fn is_new(&self) -> bool {
        self.expiry_inputs() == Some((ClassicGroupState::Empty, 0))
    }

    /// True if the group has no members, and is of a type that expires.
    fn is_idle(&self) -> bool {
        self.members.is_empty() && !matches!(self.members, GroupMembership::Share(_))
    }

    /// Reschedules the next expiry check, or cancels it if nothing can expire.
    pub(crate) fn schedule_expiry(&self, context: &mut DecisionContext<'_>) {
        let timer = Timer::Expiry(self.id.clone());
        let retention_ms = context.config.offsets_retention_ms;
        let retention_start = retention_start_of(&self.members);
        let next = self
            .offsets
            .iter()
            .filter_map(|(topic, _, offset)| expires_at(&retention_start, topic, offset, retention_ms));
        let next = next.min().map(|at| at.saturating_sub(context.wall_ms()));
        // An empty group without offsets is deleted by the next check.
        let next = next.or_else(|| (self.offsets.is_empty() && self.is_idle()).then_some(0));
        match next {
            Some(in_ms) => {
                let at = context.deadline_in(in_ms.max(context.config.offsets_retention_check_interval_ms));
                context.timers.set(timer, at);
            }
            None => context.timers.cancel(&timer),
        }
    }

    /// Deletes expired offsets. The wall clock may have changed since the timer was set, so each offset is
    /// compared again.
    pub(crate) fn expire(&self, context: &mut DecisionContext<'_>) {
        let now = context.earliest_ms();
        let retention_start = retention_start_of(&self.members);
        let retention_ms = context.config.offsets_retention_ms;
        let mut has_remaining_offsets = false;
        for (topic, partition, offset) in self.offsets.iter() {
            let expired =
                expires_at(&retention_start, topic, offset, retention_ms).is_some_and(|at| at <= now);
            // An offset is kept while an open transaction may replace it.
            if expired && !self.offsets.is_unstable(topic, partition) {
                self.delete_offset(context, topic, partition);
            } else {
                has_remaining_offsets = true;
            }
        }
        if !has_remaining_offsets && self.members.is_unused() && !self.offsets.has_unstable() {
            context.records.extend(self.members.tombstones());
        }
    }
}
