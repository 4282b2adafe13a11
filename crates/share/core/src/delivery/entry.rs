//! The state that the partition's leader keeps for one record in a share partition's in-flight window.
//!
//! An [`Entry`] combines three things:
//!
//! - The delivery [`State`]. A fetch takes an `Available` record to `Held` (Kafka's Acquired). Accepting it
//!   makes it `Finished`. After a release or an expired lock it becomes `Available` again, by way of
//!   `Waiting` if the group has a retry backoff. After a rejection or at the delivery limit it becomes
//!   `Finished`, by way of `Archiving` if a dead letter must be written first.
//! - The [`WriteStatus`], which goes from `Changed` through `Writing` to `Stored` as the share coordinator
//!   persists the state. A record is only delivered again once its state is `Stored`.
//! - Whether it is blocked by per-key ordering, which holds a record back until the earlier records with its
//!   key are finished and that has been persisted.

use std::sync::Arc;

use ottla_share_state::RecordState;
use ottla_types::Millis;

use super::DeadLetterCause;

/// The state of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    /// The record becomes available at this time.
    Waiting(Millis),
    Held(Lock),
    Archiving(DeadLetterCause),
    Finished(RecordState),
}

/// The lock of a member on a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    pub(super) since: Millis,
    pub(super) until: Millis,
}

/// How far a record's last change has been persisted by the share coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteStatus {
    Changed,
    Writing,
    Stored,
}

/// Everything that is known about a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) state: State,
    /// Number of deliveries.
    pub(super) delivery_count: i16,
    pub(super) write_status: WriteStatus,
    /// True while an earlier record of the same key is open.
    pub(super) is_blocked: bool,
}

impl Entry {
    /// A durably finished record. All such records have the same entry, so that their ranges merge.
    pub(super) const FINISHED: Self = Self::stored(State::Finished(RecordState::Archived), 0);

    pub(super) const fn stored(state: State, count: i16) -> Self {
        Self { state, delivery_count: count, write_status: WriteStatus::Stored, is_blocked: false }
    }

    /// Returns the entry with a new state that must be persisted.
    pub(super) fn changed(&self, state: State) -> Self {
        Self { state, write_status: WriteStatus::Changed, ..*self }
    }

    /// Returns the entry with a new state that does not need to be persisted, such as a renewed lock.
    pub(super) fn with_state(&self, state: State) -> Self {
        Self { state, ..*self }
    }

    pub(super) fn with_blocked(&self, is_blocked: bool) -> Self {
        Self { is_blocked, ..self.clone() }
    }

    /// True until the record is finished and that has been persisted.
    pub(super) fn is_open(&self) -> bool {
        *self != Self::FINISHED
    }

    pub(super) fn is_deliverable(&self) -> bool {
        self.state == State::Available && self.write_status == WriteStatus::Stored && !self.is_blocked
    }

    /// True if a delivery of this unfinished record has failed.
    pub(super) fn has_failed(&self) -> bool {
        match self.state {
            State::Available | State::Waiting(_) | State::Archiving(_) => self.delivery_count > 0,
            State::Held(_) => self.delivery_count > 1,
            State::Finished(_) => false,
        }
    }

    /// True if the record is inactive: no fetch, acknowledgement or state write can currently affect it. Such
    /// entries are kept in a separate map, which those operations do not have to scan.
    pub(super) fn is_inactive(&self) -> bool {
        self.write_status == WriteStatus::Stored
            && match self.state {
                State::Finished(_) | State::Waiting(_) => true,
                State::Available => self.is_blocked,
                State::Held(_) | State::Archiving(_) => false,
            }
    }

    pub(super) fn lock(&self) -> Option<&Lock> {
        if let State::Held(lock) = &self.state { Some(lock) } else { None }
    }
}
