//! The delivery state machine of one share partition, which runs on the partition's leader (ADR 0031).
//!
//! ```text
//!                  acquire            accept, gap
//!    Available ─────────────► Held ───────────────────────────► Finished
//!        ▲                    │  │ reject, delivery limit          ▲
//!        │                    │  └──────────────────► Archiving ───┘ dead letter written
//!        └───── Waiting ◄─────┘ release, expired lock, closed session
//! ```
//!
//! `Held` is Kafka's Acquired state, and `Finished` covers Acknowledged and Archived. In `Waiting`, a record
//! waits for its retry backoff. A record is *open* from the time it enters the in-flight window until it is
//! finished and the share coordinator has persisted that.
//!
//! Acquisition locks are not persisted. Every other change takes effect in two steps. The record's state
//! changes immediately, so that the member that held it cannot change it again. The consequences (a
//! redelivery, a dead letter, the delivery of the next record with the same key, a higher start offset) wait
//! until the change is persisted. A failed write is therefore never rolled back, only retried.
//!
//! After each call, the driver checks [`SharePartition::take_write`], [`SharePartition::dead_letters`] and
//! [`SharePartition::deadline`] for work.

mod acknowledge;
mod acquire;
mod entry;
mod fencing;
mod keys;
mod locks;
mod records;
mod window;
mod writes;

use std::{ops::Range, sync::Arc};

use ottla_types::{LeaderEpoch, Millis, Offset};

pub use acknowledge::{AcknowledgeType, Acknowledgement, WireBatch};
pub use acquire::{AcquireMode, AcquiredRecords, Acquisition, BatchKeys, BatchRequest, OfferedBatch};
use entry::{Entry, State, WriteStatus};
pub use fencing::ConfirmedState;
use keys::Keys;
pub use locks::LockExpiry;
use records::{ALL, Records};
pub use window::{BlockingKey, DeliveryDiagnostics, WindowLimit};
pub use writes::{DeadLetter, DeadLetterCause};

use ottla_share_state::{RecordState, StoredState, UNKNOWN_START};

use crate::DeliverySettings;

/// Maximum number of records that one batch can make active. The remainder of a larger batch is opened later.
pub const MAX_ACTIVE_RECORDS: i64 = 20_000;

/// The delivery state of one topic partition for one share group.
#[derive(Clone, Debug)]
pub struct SharePartition {
    settings: Arc<DeliverySettings>,
    state_epoch: i32,
    /// The leader epoch in which the state was read.
    leader_epoch: LeaderEpoch,
    /// The partition's leader epoch. The epoch can grow while this broker stays the leader.
    latest_epoch: LeaderEpoch,
    records: Records,
    /// Present while the group has per-key ordering enabled.
    keys: Option<Keys>,
    /// The start offset that the share coordinator has confirmed.
    stored_start: Offset,
    /// The highest start offset that this leader has sent, and that the share coordinator may therefore have.
    sent_start: Offset,
    /// True if the last write that was sent reported finished records beyond its start offset.
    has_sent_finished: bool,
    /// The same for the last confirmed write.
    has_stored_finished: bool,
    /// True if some records have [`WriteStatus::Changed`].
    has_changes: bool,
    /// The start offset of the write in flight.
    start_in_flight: Option<Offset>,
    /// No lock expires and no backoff ends before this time.
    deadline: Option<Millis>,
    /// The latest range of records that approached the delivery limit together. Each fetch gets only a
    /// fraction of it, in order to isolate a poison record (one that makes its consumer fail).
    suspected: Range<Offset>,
    /// End of the records that were taken back without an acknowledgement, because a lock expired or a
    /// session closed. All loaded records count as such, because their history is unknown.
    unacknowledged_end: Offset,
    /// False while the broker has no memory for more waiting records.
    has_memory: bool,
}

/// Offsets and record counts of a share partition, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryStats {
    /// The first record that is not finished.
    pub start: Offset,
    /// No record from this offset on was delivered.
    pub end: Offset,
    /// Records between `start` and `end` that are not finished.
    pub open: i64,
    /// Open records that were delivered at least once.
    pub delivered: i64,
    /// Open records that wait for the end of their back-off.
    pub waiting: i64,
    /// Open records that wait only for an earlier record of their key.
    pub blocked: i64,
    /// Records whose dead letters are not written yet.
    pub archiving: i64,
    /// Number of ranges of adjacent records with the same state.
    pub ranges: usize,
}

impl SharePartition {
    /// Resumes from the persisted state. If that has no start offset, `reset` (the result of
    /// `share.auto.offset.reset`) is used, and nothing is delivered until that offset is persisted, because
    /// otherwise the next leader could choose a different one.
    #[must_use]
    pub fn load(
        stored: &StoredState,
        reset: Offset,
        leader_epoch: LeaderEpoch,
        settings: Arc<DeliverySettings>,
    ) -> Self {
        let stored_start = stored.start.max(UNKNOWN_START);
        let mut records = Records::new(if stored_start == UNKNOWN_START { reset } else { stored_start });
        for batch in &stored.batches {
            // Records between two batches were acquired, but their outcome was never stored (KAFKA-18494).
            records.extend_to(batch.offsets.end);
            let count = batch.delivery_count.max(0);
            let entry = match batch.state {
                RecordState::Available | RecordState::Acquired => Entry::stored(State::Available, count),
                // The cause of a dead letter is not persisted, so infer it from the delivery count.
                RecordState::Archiving if count < settings.delivery_limit => {
                    Entry::stored(State::Archiving(DeadLetterCause::Rejected), count)
                }
                RecordState::Archiving => {
                    Entry::stored(State::Archiving(DeadLetterCause::LimitReached), count)
                }
                RecordState::Acknowledged | RecordState::Archived => Entry::FINISHED,
            };
            records.update(batch.offsets.clone(), |_| Some(entry.clone()));
        }
        records.drop_finished();
        Self {
            keys: settings.orders_keys.then(Keys::default),
            settings,
            state_epoch: stored.state_epoch,
            leader_epoch,
            unacknowledged_end: records.end(),
            records,
            stored_start,
            latest_epoch: leader_epoch,
            sent_start: stored_start,
            has_sent_finished: false,
            has_stored_finished: false,
            has_changes: false,
            start_in_flight: None,
            deadline: None,
            suspected: 0..0,
            has_memory: true,
        }
    }

    /// Returns the group's settings.
    #[must_use]
    pub fn settings(&self) -> &Arc<DeliverySettings> {
        &self.settings
    }

    /// Applies new group settings. Existing locks and backoffs keep their deadlines.
    pub fn configure(&mut self, settings: Arc<DeliverySettings>) {
        if settings.orders_keys != self.keys.is_some() {
            self.keys = settings.orders_keys.then(Keys::default);
            self.records.update(ALL, |entry| entry.is_blocked.then(|| entry.with_blocked(false)));
        }
        self.settings = settings;
    }

    /// Returns the start offset that the share coordinator has confirmed, or [`UNKNOWN_START`].
    #[must_use]
    pub fn stored_start(&self) -> Offset {
        self.stored_start
    }

    /// Finishes the records that retention has deleted. Acquired records stay with their member, and pending
    /// dead letters are still written.
    pub fn follow_log_start(&mut self, log_start: Offset) {
        if log_start > self.records.start() {
            self.skip(self.records.start()..log_start);
        }
    }

    /// True if this value can be dropped without loss, because it has no lock, backoff, pending dead letter
    /// or unpersisted change.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_settled = |entry: &Entry| matches!(entry.state, State::Available | State::Finished(_));
        !self.needs_write()
            && self.start_in_flight.is_none()
            && self.stats().waiting == 0
            && self.records.active().all(|(_, entry)| is_settled(entry))
    }

    /// Returns the offsets and record counts, for metrics.
    #[must_use]
    pub fn stats(&self) -> DeliveryStats {
        self.records.stats()
    }

    /// Finishes the records that no member holds in a range of the log that has nothing to deliver. This does
    /// not need to be persisted, because the next leader reaches the same conclusion from the log.
    fn skip(&mut self, offsets: Range<Offset>) {
        if offsets.start <= self.records.end() {
            self.records.extend_to(offsets.end);
        }
        let is_unheld = |entry: &Entry| matches!(entry.state, State::Available | State::Waiting(_));
        let skipped = self.records.update(offsets, |entry| {
            (is_unheld(entry) && entry.write_status == WriteStatus::Stored).then_some(Entry::FINISHED)
        });
        self.after_finishing(&skipped);
    }

    /// Unblocks the next record of each key and advances the start offset, after records are durably
    /// finished.
    fn after_finishing(&mut self, finished: &[Range<Offset>]) {
        if let Some(keys) = &mut self.keys {
            for next in finished.iter().flat_map(|offsets| keys.remove(offsets.clone())) {
                self.records.update(next..next + 1, |entry| Some(entry.with_blocked(false)));
            }
        }
        self.records.drop_finished();
    }
}
