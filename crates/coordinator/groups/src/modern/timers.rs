//! The timers that remove members from consumer, Streams and share groups. When one fires, the group calls
//! [`ModernGroup::overdue_members`] to learn which members it must remove.
//!
//! - `Session`: the member has sent no heartbeat in time.
//! - `Rebalance`: the member has not revoked its partitions in time or, if it uses the classic protocol, has
//!   not joined or synced in time.
//! - `Expulsion`: the member's records contradict those of the rest of the group.
//!
//! An *expulsion* is only needed if the log has lost records, so that a loaded group, for example, gives one
//! partition to two members. The check runs right after loading, and sets the timer to fire immediately.
//! Inconsistent members are recognized by comparing their assignments with the target assignment, so a new
//! group epoch or target would hide them while they keep consuming. As long as the timer is set, the group
//! therefore refuses heartbeats and postpones other removals.

use std::sync::Arc;

use ottla_types::{ApiError, ErrorCode};

use super::{GroupTypeRules, ModernGroup, ModernTimer};
use crate::{Timer, turn::DecisionContext};

/// Minimum delay in milliseconds before the removal of a member is retried, after the log has refused it.
const RETRY_MS: i32 = 1_000;
/// Time in milliseconds during which a group hands out no partitions, after a record was too large for the
/// log.
const PAUSE_MS: i64 = 10_000;

impl<K: GroupTypeRules> ModernGroup<K> {
    pub(crate) fn timer(&self, timer: ModernTimer) -> Timer {
        Timer::Modern(self.id.clone(), timer)
    }

    /// Returns the session timeout in milliseconds of the members that do not use the classic protocol.
    pub(crate) fn session_timeout_ms(&self, context: &DecisionContext<'_>) -> i32 {
        K::config(context.config)
            .session_timeout_ms
            .with_override(context.cluster.group_value(&self.id, K::KEYS.session_timeout))
    }

    pub(crate) fn restart_session(&self, context: &mut DecisionContext<'_>, id: &Arc<str>) {
        let classic = self.member_metadata.get(id).and_then(|metadata| K::classic_session_ms(metadata));
        let timeout_ms = classic.unwrap_or_else(|| self.session_timeout_ms(context));
        context.set_timer(self.timer(ModernTimer::Session(id.clone())), timeout_ms.into());
    }

    /// Starts the member's rebalance timeout, unless it runs already.
    pub(crate) fn start_rebalance_timer(&self, context: &mut DecisionContext<'_>, id: &Arc<str>) {
        let timer = self.timer(ModernTimer::Rebalance(id.clone()));
        if let (Some(metadata), None) = (self.member_metadata.get(id), context.timers.get(&timer)) {
            context.set_timer(timer, metadata.rebalance_timeout_ms.into());
        }
    }

    pub(crate) fn cancel_rebalance_timer(&self, context: &mut DecisionContext<'_>, id: &Arc<str>) {
        context.timers.cancel(&self.timer(ModernTimer::Rebalance(id.clone())));
    }

    pub(super) fn cancel_timers(&self, context: &mut DecisionContext<'_>, id: &Arc<str>) {
        context.timers.cancel(&self.timer(ModernTimer::Session(id.clone())));
        self.cancel_rebalance_timer(context, id);
    }

    /// Starts the timers of all members, after they were loaded, converted or restored.
    pub(crate) fn start_timers(&mut self, context: &mut DecisionContext<'_>) {
        let ids: Vec<Arc<str>> = self.member_ids().into_iter().cloned().collect();
        self.resume(context, &ids);
    }

    /// Starts the missing timers of these members, after the group was loaded, converted or rolled back. Also
    /// discards cached results and a running assignment computation, which may be based on a state that the
    /// group no longer has.
    pub(crate) fn resume(&mut self, context: &mut DecisionContext<'_>, ids: &[Arc<str>]) {
        self.is_job_stale = true;
        self.topics_version = None;
        K::reset_cached_state(&mut self.type_state);
        for id in ids.iter().filter(|id| self.has_member(id)) {
            if context.timers.get(&self.timer(ModernTimer::Session(id.clone()))).is_none() {
                self.restart_session(context, id);
            }
            let timer = self.timer(ModernTimer::Rebalance(id.clone()));
            if !self.current(id).revoking.is_empty() && context.timers.get(&timer).is_none() {
                let timeout_ms =
                    self.member_metadata.get(id).map_or(0, |metadata| metadata.rebalance_timeout_ms);
                context.set_timer(timer, timeout_ms.max(RETRY_MS).into());
            }
        }
    }

    fn has_member(&self, id: &str) -> bool {
        self.member_metadata.contains_key(id)
            || self.current_assignments.contains_key(id)
            || self.targets.contains_key(id)
    }

    /// Stops handing out partitions for a while, because a member's assignment was too large for the log.
    /// Otherwise every heartbeat would build the same large record again, and block the other groups of this
    /// `__consumer_offsets` partition meanwhile.
    pub(crate) fn pause_reconciliation(&mut self, context: &DecisionContext<'_>) {
        self.paused_until = Some(context.deadline_in(PAUSE_MS));
    }

    pub(crate) fn stop(&self, context: &mut DecisionContext<'_>) {
        self.member_ids().into_iter().for_each(|id| self.cancel_timers(context, id));
        for timer in [
            ModernTimer::Expulsion,
            ModernTimer::InitialDelay,
            ModernTimer::DelayedJoins,
            ModernTimer::StateJob,
        ] {
            context.timers.cancel(&self.timer(timer));
        }
    }

    /// Schedules the immediate removal of the inconsistent members of a loaded group, which bumps the group
    /// epoch.
    pub(crate) fn expel_inconsistent(&self, context: &mut DecisionContext<'_>) {
        if self.current_assignments.keys().any(|id| self.is_inconsistent(id)) {
            context.set_timer(self.timer(ModernTimer::Expulsion), 0);
        }
    }

    /// Refuses a request while the removal of inconsistent members is pending. A new assignment would hide
    /// the inconsistency, and the member to be removed would keep using its partitions alongside their next
    /// owner.
    pub(crate) fn check_no_expulsion(&self, context: &DecisionContext<'_>) -> Result<(), ApiError> {
        match context.timers.get(&self.timer(ModernTimer::Expulsion)) {
            Some(_) => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into()),
            None => Ok(()),
        }
    }

    /// True if the member's records contradict the rest of the group, which only a corrupt log causes:
    ///
    /// - A member with a higher epoch owns one of its exclusive partitions. With equal epochs, the higher
    ///   member id wins.
    /// - Its process has another copy of one of its standby tasks.
    /// - Its assignment contradicts the target assignment.
    fn is_inconsistent(&self, id: &Arc<str>) -> bool {
        let Some(current) = self.current_assignments.get(id) else { return false };
        let outranks = |other: &Arc<str>| (self.current(other).epoch, other) > (current.epoch, id);
        let is_contested = |item| match K::is_exclusive(item) {
            true => self.other_holders(id, item).any(outranks),
            false => K::must_wait(self, id, item),
        };
        current.assigned.keys().any(is_contested) || self.contradicts_target(id)
    }

    /// True if the member's current assignment cannot have come from the stored target assignment, which
    /// means that the log has lost a newer target. That is the case if:
    ///
    /// - the member's epoch is higher than the target's;
    /// - the member should own only its target, but owns other partitions; or
    /// - a fully reconciled member owns a partition of this member's target.
    ///
    /// The last two checks are skipped if a new target assignment is due anyway.
    fn contradicts_target(&self, id: &str) -> bool {
        let current = self.current(id);
        if current.epoch > self.target_epoch() {
            return true;
        }
        if self.group_epoch() > self.target_epoch() {
            return false;
        }
        let target = self.targets.get(id).cloned().unwrap_or_default();
        let is_extra = |item| K::is_exclusive(item) && !target.contains(item);
        let is_taken = |item| {
            K::is_exclusive(item)
                && self.other_holders(id, item).any(|other| self.is_reconciled(&self.current(other)))
        };
        // A member that is not reconciled may own partitions outside its target, because it has yet to revoke
        // them. But every member that owns partitions must have a target record.
        let must_own_only_target = self.is_reconciled(&current) || !self.targets.contains_key(id);
        (must_own_only_target && current.assigned.keys().any(is_extra)) || target.iter().any(is_taken)
    }

    /// Returns the members that must be removed because a timer has expired, sorted, and the reason.
    pub(crate) fn overdue_members(
        &self,
        context: &mut DecisionContext<'_>,
        timer: &ModernTimer,
    ) -> Option<(Vec<Arc<str>>, &'static str)> {
        match timer {
            // Postpone this removal while an expulsion is pending, because its new epoch would also hide the
            // inconsistency.
            ModernTimer::Session(_) | ModernTimer::Rebalance(_)
                if self.check_no_expulsion(context).is_err() =>
            {
                context.set_timer(self.timer(timer.clone()), RETRY_MS.into());
                None
            }
            ModernTimer::Session(id) => {
                self.has_member(id).then(|| (vec![id.clone()], "its session has expired"))
            }
            ModernTimer::Rebalance(id) => {
                let is_classic = K::classic_session_ms(self.member_metadata.get(id)?).is_some();
                let is_late = is_classic || !self.current(id).revoking.is_empty();
                is_late.then(|| (vec![id.clone()], "it has not finished the rebalance in time"))
            }
            ModernTimer::Expulsion => {
                let ids: Vec<_> =
                    self.current_assignments.keys().filter(|id| self.is_inconsistent(id)).cloned().collect();
                if ids.is_empty() {
                    return None;
                }
                // Schedule a retry, because the log may refuse the removal.
                context.set_timer(self.timer(ModernTimer::Expulsion), RETRY_MS.into());
                Some((ids, "its stored assignment is inconsistent with the rest of the group"))
            }
            ModernTimer::InitialDelay | ModernTimer::DelayedJoins | ModernTimer::StateJob => None,
        }
    }
}
