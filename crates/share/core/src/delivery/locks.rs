//! Expiry and release of acquisition locks, and the backoff before a redelivery.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use ottla_share_state::RecordState;
use ottla_state_machine::Ctx;
use ottla_types::{Millis, Offset};

use super::{
    DeadLetterCause, SharePartition,
    entry::{Entry, Lock, State, WriteStatus},
    records::{ALL, length},
};
use crate::{DeliverySettings, ReleaseDelay};

/// The result of [`SharePartition::expire`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockExpiry {
    /// Number of records whose locks have expired.
    pub records: i64,
    /// Members whose locks were extended automatically because of `ottla.share.record.lock.max.ms`. The
    /// driver checks whether each is still in the group, and calls [`SharePartition::release_all`] if not.
    pub extended: BTreeSet<Arc<str>>,
}

impl SharePartition {
    /// Returns when [`expire`](Self::expire) must be called next, in monotonic time.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Ends the backoffs that are due, and extends or expires the locks that are due.
    pub fn expire(&mut self, ctx: &mut Ctx<'_>) -> LockExpiry {
        let settings = self.settings.clone();
        let now = ctx.now;
        let random = (ctx.rng)();
        let mut extended = BTreeSet::new();
        self.records.end_waits(now);
        // First extend the due locks that have not reached `max_lock_ms`. Those that are still due then
        // expire.
        self.records.update_active(ALL, |entry| match &entry.state {
            State::Held(lock) if lock.until <= now => {
                let until =
                    lock.since.plus(settings.max_lock_ms.into()).min(now.plus(settings.lock_ms.into()));
                (until > now).then(|| {
                    extended.insert(lock.member.clone());
                    entry.with_state(State::Held(Lock { until, ..lock.clone() }))
                })
            }
            _ => None,
        });
        let records = self.take_back(now, random, |lock| lock.until <= now);
        let ends = self.records.active().filter_map(|(_, entry)| deadline_of(entry));
        self.deadline = ends.chain(self.records.first_wait()).min();
        LockExpiry { records, extended }
    }

    /// Releases all records of a member whose session has ended. Returns true if it held any.
    pub fn release_all(&mut self, ctx: &mut Ctx<'_>, member: &str) -> bool {
        self.take_back(ctx.now, (ctx.rng)(), |lock| *lock.member == *member) > 0
    }

    /// Treats the deliveries whose locks match `should_release` as failed, without an acknowledgement.
    /// Returns the number of records.
    fn take_back(&mut self, now: Millis, random: u64, should_release: impl Fn(&Lock) -> bool) -> i64 {
        let settings = self.settings.clone();
        let unacknowledged =
            self.records.active().filter(|(_, entry)| entry.lock().is_some_and(&should_release));
        self.unacknowledged_end =
            unacknowledged.map(|(offsets, _)| offsets.end).fold(self.unacknowledged_end, Offset::max);
        self.change_entries(ALL, |entry| {
            entry.lock().is_some_and(&should_release).then(|| retry(entry, &settings, now, random))
        })
    }

    /// Replaces active entries, and updates the flag for a pending write and the next deadline. Returns the
    /// number of changed records.
    pub(super) fn change_entries(
        &mut self,
        offsets: Range<Offset>,
        change: impl Fn(&Entry) -> Option<Entry>,
    ) -> i64 {
        let has_changes = &mut self.has_changes;
        let deadline = &mut self.deadline;
        let changed = self.records.update_active(offsets, |entry| {
            let new = change(entry)?;
            *has_changes |= new.write_status == WriteStatus::Changed;
            *deadline = deadline.iter().copied().chain(deadline_of(&new)).min();
            Some(new)
        });
        changed.iter().map(length).sum()
    }
}

/// Returns the time at which an entry's lock or backoff ends.
fn deadline_of(entry: &Entry) -> Option<Millis> {
    match entry.state {
        State::Waiting(until) | State::Held(Lock { until, .. }) => Some(until),
        _ => None,
    }
}

/// Returns the entry of a record whose delivery has failed.
pub(super) fn retry(entry: &Entry, settings: &DeliverySettings, now: Millis, random: u64) -> Entry {
    if entry.delivery_count >= settings.delivery_limit {
        return archive_or_dead_letter(entry, settings, DeadLetterCause::LimitReached);
    }
    let wait_ms = match settings.backoff {
        ReleaseDelay::Off => 0,
        ReleaseDelay::Fixed(ms) => i64::from(ms),
        ReleaseDelay::Exponential { first_ms, max_ms } => {
            let backoff = ottla_types::Backoff::from_millis(first_ms.into(), max_ms.into());
            let retries = u32::try_from(entry.delivery_count - 1).unwrap_or(0);
            // Up to 20% of jitter.
            backoff.jittered_ms(retries, 20, random).min(max_ms.into())
        }
    };
    entry.changed(if wait_ms > 0 { State::Waiting(now.plus(wait_ms)) } else { State::Available })
}

/// Returns the entry of a record that is not delivered again.
pub(super) fn archive_or_dead_letter(
    entry: &Entry,
    settings: &DeliverySettings,
    cause: DeadLetterCause,
) -> Entry {
    entry.changed(match settings.dead_letters {
        Some(_) => State::Archiving(cause),
        None => State::Finished(RecordState::Archived),
    })
}
