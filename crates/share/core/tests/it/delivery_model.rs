//! A model of a share partition with one entry per offset. It shares no code with the core.

use std::collections::BTreeSet;

use ottla_share_core::{DeliverySettings, ReleaseDelay, delivery::AcknowledgeType};
use ottla_share_state::RecordState;
use ottla_types::Offset;

use crate::fakes::{Log, Store};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The record may be delivered from this time on.
    Free(i64),
    Held {
        member: u8,
        since: i64,
        until: i64,
    },
    NeedsLetter,
    Done,
}

/// How far a record's last change has been persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Unsent,
    Sent,
    Stored,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) phase: Phase,
    pub(crate) count: i16,
    pub(crate) progress: Progress,
    key: Option<u64>,
    /// False in a gap or in an aborted batch.
    is_real: bool,
}

impl Record {
    fn is_open(&self) -> bool {
        self.phase != Phase::Done || self.progress != Progress::Stored
    }

    pub(crate) fn is_held_by(&self, holder: u8) -> bool {
        matches!(self.phase, Phase::Held { member, .. } if member == holder)
    }

    pub(crate) fn change(&mut self, phase: Phase) {
        self.phase = phase;
        self.progress = Progress::Unsent;
    }

    pub(crate) fn acknowledge(&mut self, outcome: AcknowledgeType, settings: &DeliverySettings, now: i64) {
        let given_up = if settings.dead_letters.is_some() { Phase::NeedsLetter } else { Phase::Done };
        let wait_ms = match settings.backoff {
            ReleaseDelay::Off => 0,
            ReleaseDelay::Fixed(ms) => ms,
            ReleaseDelay::Exponential { first_ms, max_ms } => {
                (1..self.count).fold(first_ms, |ms, _| max_ms.min(2 * ms))
            }
        };
        match (outcome, self.phase) {
            (AcknowledgeType::Renew, Phase::Held { member, since, .. }) => {
                self.phase = Phase::Held { member, since, until: now + i64::from(settings.lock_ms) };
            }
            (AcknowledgeType::Release, _) if self.count < settings.delivery_limit => {
                self.change(Phase::Free(now + i64::from(wait_ms)));
            }
            (AcknowledgeType::Release | AcknowledgeType::Reject, _) => self.change(given_up),
            _ => self.change(Phase::Done),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) settings: DeliverySettings,
    pub(crate) now: i64,
    /// By offset.
    pub(crate) records: Vec<Record>,
    /// True if the leader knows that a start offset is stored.
    pub(crate) has_start: bool,
}

impl Model {
    pub(crate) fn at(&mut self, offset: Offset) -> &mut Record {
        &mut self.records[offset as usize]
    }

    /// Returns the offsets of the records that pass a test.
    pub(crate) fn offsets(&self, test: impl Fn(&Record) -> bool) -> Vec<Offset> {
        (0..).zip(&self.records).filter(|(_, record)| test(record)).map(|(offset, _)| offset).collect()
    }

    pub(crate) fn append(&mut self, key: Option<u64>, is_real: bool) {
        let phase = if is_real { Phase::Free(0) } else { Phase::Done };
        self.records.push(Record { phase, count: 0, progress: Progress::Stored, key, is_real });
    }

    /// Returns the first open record.
    pub(crate) fn start(&self) -> Offset {
        self.records.iter().take_while(|record| !record.is_open()).count() as Offset
    }

    /// True if the window reaches this offset.
    pub(crate) fn has_room_for(&self, offset: Offset) -> bool {
        let DeliverySettings { counts_open_records, orders_keys, backoff, .. } = self.settings;
        let mut open_keys = BTreeSet::new();
        let mut in_work = 0;
        for record in self.records[..offset as usize].iter().filter(|record| record.is_open()) {
            let is_blocked = record.key.is_some_and(|key| !open_keys.insert(key)) && orders_keys;
            let waits = matches!(record.phase, Phase::Free(from) if is_blocked || from > self.now);
            in_work += i64::from(!waits || record.progress != Progress::Stored);
        }
        let is_span = !counts_open_records && !orders_keys && backoff == ReleaseDelay::Off;
        let used = if is_span { offset - self.start() } else { in_work };
        used < self.settings.max_locks
    }

    /// Returns the records that may be delivered, if the window reaches them.
    pub(crate) fn deliverable(&self) -> Vec<Offset> {
        let mut open_keys = BTreeSet::new();
        let mut found = Vec::new();
        for (offset, record) in (0..).zip(&self.records).filter(|(_, record)| record.is_open()) {
            let waits = record.key.is_some_and(|key| !open_keys.insert(key)) && self.settings.orders_keys;
            let is_free = matches!(record.phase, Phase::Free(from) if from <= self.now);
            if self.has_start && is_free && !waits && record.progress == Progress::Stored {
                found.push(offset);
            }
        }
        found
    }

    /// Ends or extends the locks whose time has come.
    pub(crate) fn expire(&mut self) {
        let now = self.now;
        let settings = &self.settings;
        for record in &mut self.records {
            let Phase::Held { member, since, until } = record.phase else { continue };
            let limit = since + i64::from(settings.max_lock_ms);
            if until <= now && now < limit {
                record.phase =
                    Phase::Held { member, since, until: limit.min(now + i64::from(settings.lock_ms)) };
            } else if until <= now {
                record.acknowledge(AcknowledgeType::Release, settings, now);
            }
        }
    }

    pub(crate) fn advance(&mut self, from: Progress, to: Progress) {
        self.records.iter_mut().filter(|it| it.progress == from).for_each(|it| it.progress = to);
    }

    pub(crate) fn follow_log_start(&mut self, log: &Log) {
        for record in &mut self.records[..log.start as usize] {
            if matches!(record.phase, Phase::Free(_)) && record.progress == Progress::Stored {
                record.phase = Phase::Done;
            }
        }
    }

    /// Forgets everything that is not stored.
    pub(crate) fn load(&mut self, store: &Store) {
        self.has_start = store.start >= 0;
        for (offset, record) in (0..).zip(&mut self.records).filter(|(_, record)| record.is_real) {
            (record.phase, record.count) = stored(store, offset);
            record.progress = Progress::Stored;
        }
    }

    /// Checks that the store has every change that the model considers persisted, and that it has no record
    /// as finished that is unfinished in the model.
    pub(crate) fn check_store(&self, store: &Store, log: &Log) {
        for (offset, record) in (0..).zip(&self.records).filter(|(_, record)| record.is_real) {
            let (phase, count) = stored(store, offset);
            let agrees = match record.phase {
                Phase::Done => phase == Phase::Done || record.is_open() || offset < log.start,
                Phase::Held { .. } => (phase, count) == (Phase::Free(0), record.count - 1),
                _ if record.progress != Progress::Stored => phase != Phase::Done && count <= record.count,
                Phase::Free(_) => (phase, count) == (Phase::Free(0), record.count),
                Phase::NeedsLetter => (phase, count) == (Phase::NeedsLetter, record.count),
            };
            assert!(agrees, "offset {offset} is {record:?}, but stored as {phase:?} x{count}");
        }
    }
}

/// Returns the stored phase and delivery count of a record.
fn stored(store: &Store, offset: Offset) -> (Phase, i16) {
    match store.records.get(&offset) {
        None if offset < store.start => (Phase::Done, 0),
        None => (Phase::Free(0), 0),
        Some(&(count, RecordState::Available)) => (Phase::Free(0), count),
        Some(&(count, RecordState::Archiving)) => (Phase::NeedsLetter, count),
        Some(&(count, RecordState::Acknowledged | RecordState::Archived)) => (Phase::Done, count),
        Some((_, RecordState::Acquired)) => panic!("the lock on offset {offset} was stored"),
    }
}
