//! Hands records to a member, one batch of the log at a time.
//!
//! The driver asks [`SharePartition::wanted`] for an offset, finds its batch in the log, and calls
//! [`SharePartition::offer`]. So it reads only batches with deliverable records. A record is never acquired
//! unless its batch is at hand (KAFKA-19808). Other calls may come between these two.

use std::{ops::Range, sync::Arc};

use ottla_share_state::UNKNOWN_START;
use ottla_types::{Millis, Offset};

use super::{
    MAX_OPEN, SharePartition,
    entry::{Entry, Lock, State},
    records::length,
};

/// The meaning of a fetch's record limit (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// The last batch is acquired to its end. Adjacent batches are reported as one range up to this size.
    Batches {
        /// `BatchSize` of the request.
        range_size: i64,
    },
    /// The limit is exact.
    Records,
}

/// Records that a fetch has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The offsets. Some may have no record, or a transaction marker.
    pub offsets: Range<Offset>,
    /// Number of deliveries, including the current delivery.
    pub delivery_count: i16,
}

/// One fetch from one share partition.
#[derive(Clone, Debug)]
pub struct Acquisition {
    member: Arc<str>,
    mode: AcquireMode,
    now: Millis,
    /// Number of records that are still wanted.
    remaining: i64,
    /// Records before this offset were looked at.
    cursor: Offset,
    /// Set if the records are near the delivery limit. Only records with this many deliveries may follow.
    suspects: Option<i16>,
    /// True if the response has records of other partitions.
    follows_records: bool,
    is_last_attempt: bool,
    acquired: Vec<Acquired>,
}

impl Acquisition {
    /// Begins a fetch of `max_records` at the monotonic time `now`.
    #[must_use]
    pub fn new(member: Arc<str>, max_records: i64, mode: AcquireMode, now: Millis) -> Self {
        Self {
            member,
            mode,
            now,
            remaining: max_records,
            cursor: 0,
            suspects: None,
            follows_records: false,
            is_last_attempt: false,
            acquired: Vec::new(),
        }
    }

    /// Tells whether the response has records of other partitions. A last attempt then waits for another one.
    #[must_use]
    pub fn following(self, follows_records: bool) -> Self {
        Self { follows_records, ..self }
    }

    /// True if the fetch has acquired a record for its last attempt. The response must get no other record,
    /// because that record could make the attempt fail.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.is_last_attempt
    }

    /// Returns the offsets that were acquired from `from` on, in order.
    #[must_use]
    pub fn acquired_from(&self, from: Offset) -> Vec<Range<Offset>> {
        let first = self.acquired.partition_point(|one| one.offsets.end <= from);
        self.acquired[first..].iter().map(|one| one.offsets.start.max(from)..one.offsets.end).collect()
    }

    /// Returns the acquired records, in order.
    #[must_use]
    pub fn finish(self) -> Vec<Acquired> {
        self.acquired
    }

    fn add(&mut self, offsets: Range<Offset>, delivery_count: i16) {
        debug_assert!(
            self.acquired.last().is_none_or(|last| last.offsets.end <= offsets.start),
            "records are acquired in order"
        );
        self.remaining -= length(&offsets);
        let most = if let AcquireMode::Batches { range_size } = self.mode { range_size } else { i64::MAX };
        match self.acquired.last_mut() {
            Some(last)
                if last.offsets.end == offsets.start
                    && last.delivery_count == delivery_count
                    && length(&last.offsets) < most =>
            {
                last.offsets.end = offsets.end;
            }
            _ => self.acquired.push(Acquired { offsets, delivery_count }),
        }
    }
}

/// The next batch that a fetch needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The batch is the first one that ends after this offset.
    pub from: Offset,
    /// Set if the keys of the records from this offset on are needed.
    pub keys_from: Option<Offset>,
    /// True if the marker of a transaction must be offered as [hidden](OfferedBatch::is_hidden).
    pub hides_marker: bool,
}

impl Wanted {
    /// Returns the offsets of a batch whose keys are needed.
    #[must_use]
    pub fn keys_of(&self, batch: &Range<Offset>) -> Option<Range<Offset>> {
        let start = self.keys_from?.max(batch.start);
        (start < batch.end).then(|| start..batch.end.min(start.saturating_add(MAX_OPEN)))
    }
}

/// A batch of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedBatch {
    /// The offsets that the batch covers.
    pub offsets: Range<Offset>,
    /// True if the batch is finished without a delivery, for example because its transaction was aborted.
    pub is_hidden: bool,
    /// The keys, if [`Wanted::keys_of`] asks for them.
    pub keys: Option<BatchKeys>,
}

/// The keys of some records of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchKeys {
    /// The result of [`Wanted::keys_of`].
    pub offsets: Range<Offset>,
    /// The offset and the hash of the key of each such record that has a key, in order.
    pub hashes: Vec<(Offset, u64)>,
}

impl SharePartition {
    /// Returns the offset at which a new fetch would begin. `None` if the group must finish records first.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        self.next_from(0, false)
    }

    /// Returns the next batch for a fetch. `None` ends the fetch.
    #[must_use]
    pub fn wanted(&self, fetch: &Acquisition) -> Option<Wanted> {
        let from = if fetch.remaining > 0 {
            self.next_from(fetch.cursor, fetch.follows_records)?
        } else {
            return None;
        };
        let known_end = self.keys.as_ref().map(|keys| keys.known_end.max(from));
        let keys_from = known_end.filter(|end| *end < self.records.end() || self.room() > 0);
        // librdkafka never acknowledges a marker without records. It would stay open until its limit.
        let hides_marker = self.settings.lets_records_wait() || fetch.acquired.is_empty();
        Some(Wanted { from, keys_from, hides_marker })
    }

    /// Acquires records of the batch that `wanted` has asked for. Returns true if the member needs the batch.
    pub fn offer(&mut self, fetch: &mut Acquisition, wanted: Wanted, batch: &OfferedBatch) -> bool {
        fetch.cursor = batch.offsets.end.max(wanted.from.saturating_add(1));
        let first_record = if batch.is_hidden { batch.offsets.end } else { batch.offsets.start };
        if wanted.from < first_record {
            self.skip(wanted.from..first_record);
        }
        if batch.is_hidden {
            // The batch's records may be held, but they block no key.
            self.learn_keys(wanted.from, &BatchKeys { offsets: batch.offsets.clone(), hashes: Vec::new() });
            return false;
        }
        // A loaded state can end within the batch. Its blocked records make room for the rest.
        if let Some(keys) = batch.keys.as_ref().filter(|keys| keys.offsets.start < self.records.end()) {
            self.learn_keys(wanted.from, keys);
        }
        self.admit(fetch, &batch.offsets);
        if let Some(keys) = &batch.keys {
            self.learn_keys(wanted.from, keys);
        }
        let end = self.keys.as_ref().map_or(Offset::MAX, |keys| keys.known_end).min(batch.offsets.end);
        let found = self.records.active_within(batch.offsets.start.max(wanted.from)..end);
        let deliverable = found.filter(|(_, entry)| entry.is_deliverable());
        let ranges: Vec<_> = deliverable.map(|(offsets, entry)| (offsets, entry.count)).collect();
        let mut is_needed = false;
        for (offsets, count) in ranges {
            let most = self.acquirable(offsets.start, count, fetch.follows_records).min(length(&offsets));
            if most == 0 {
                continue;
            }
            if !self.narrow(fetch, offsets.start, count, length(&batch.offsets)) {
                fetch.remaining = 0;
                break;
            }
            let is_exact = fetch.mode == AcquireMode::Records || fetch.suspects.is_some();
            let taken = if is_exact { fetch.remaining.min(most) } else { most };
            if taken <= 0 {
                break;
            }
            self.lock(fetch, offsets.start..offsets.start + taken, count.saturating_add(1));
            is_needed = true;
        }
        is_needed
    }

    fn next_from(&self, cursor: Offset, follows_records: bool) -> Option<Offset> {
        if self.stored_start == UNKNOWN_START {
            return None;
        }
        let end = self.records.end();
        let known_end = self.keys.as_ref().map(|keys| keys.known_end);
        let known_end = known_end.unwrap_or(end).max(cursor);
        let deliverable = self.records.active_within(cursor..known_end).find(|(offsets, entry)| {
            entry.is_deliverable() && self.acquirable(offsets.start, entry.count, follows_records) > 0
        });
        if deliverable.as_ref().is_some_and(|(_, entry)| self.lacks_lock(entry.count)) {
            return None;
        }
        let found = deliverable.map(|(offsets, _)| offsets.start).or_else(|| self.first_open(known_end));
        found.or_else(|| (cursor <= end && self.room() > 0).then_some(end))
    }

    /// Returns how many deliverable records from `offset` on a fetch may take, after `count` deliveries.
    fn acquirable(&self, offset: Offset, count: i16, follows_records: bool) -> i64 {
        if follows_records && self.must_be_alone(offset, count) { 0 } else { self.storable(offset, count) }
    }

    /// Returns the number of failed deliveries from which fetches of the record at `offset` shrink.
    fn threshold(&self, offset: Offset) -> i16 {
        let limit = self.settings.delivery_limit;
        // Kafka never narrows a second delivery, even if that is the last one. Its own tests rely on that
        // after a release. A record that was released has not killed its worker.
        let narrows_second = self.settings.lets_records_wait() || offset < self.unanswered_end;
        (limit - limit / 2).max(if narrows_second { 1 } else { 2 })
    }

    fn must_be_alone(&self, offset: Offset, count: i16) -> bool {
        count >= self.threshold(offset).max(self.settings.delivery_limit - 1)
    }

    pub(super) fn first_open(&self, from: Offset) -> Option<Offset> {
        self.records.first(from, Entry::is_open)
    }

    /// Opens the new records of a batch. As in Kafka, one free place admits the whole batch.
    fn admit(&mut self, fetch: &mut Acquisition, batch: &Range<Offset>) {
        let numbers = self.records.numbers();
        let room = self.room();
        if room <= 0 || !batch.contains(&numbers.end) {
            return;
        }
        if fetch.mode == AcquireMode::Records && self.keys.is_none() {
            fetch.remaining = fetch.remaining.min(room + (numbers.end - batch.start.max(numbers.start)));
        }
        self.records.extend_to(batch.end.min(numbers.end.saturating_add(self.room_for_batch())));
    }

    /// Blocks the records that have an earlier open record of their key. The log has no batch between `from`
    /// and these records.
    fn learn_keys(&mut self, from: Offset, batch: &BatchKeys) {
        let Some(known_end) = self.keys.as_ref().map(|keys| keys.known_end) else { return };
        // The order holds only if keys are learned in the order of the log.
        if self.first_open(known_end).is_some_and(|open| open < from) {
            return;
        }
        let Some(keys) = &mut self.keys else { return };
        let new = known_end..batch.offsets.end.min(self.records.end());
        keys.known_end = known_end.max(new.end);
        let mut blocked = Vec::new();
        let mut open = 0..0;
        for &(offset, hash) in batch.hashes.iter().filter(|(offset, _)| new.contains(offset)) {
            // New records are one range, so one search serves them all.
            if !open.contains(&offset) {
                let found = self.records.at(offset).filter(|(_, entry)| entry.is_open());
                open = found.map_or(0..0, |(offsets, _)| offsets.clone());
            }
            if open.contains(&offset) && keys.add(offset, hash) {
                blocked.push(offset);
            }
        }
        for run in blocked.chunk_by(|one, next| one + 1 == *next) {
            self.records.update(run[0]..run[0] + run.len() as i64, |entry| Some(entry.blocked(true)));
        }
    }

    /// Shrinks a fetch whose records are near the delivery limit, as Kafka does. So one bad record does not
    /// take its neighbours with it. Returns false if the records at `offset` must wait for another fetch.
    fn narrow(&mut self, fetch: &mut Acquisition, offset: Offset, count: i16, batch_length: i64) -> bool {
        let threshold = self.threshold(offset);
        let suspects = (count >= threshold).then_some(count);
        if !fetch.acquired.is_empty() || suspects.is_none() {
            return fetch.suspects == suspects;
        }
        let is_last = self.must_be_alone(offset, count);
        fetch.is_last_attempt = is_last;
        if !self.suspected.contains(&offset) {
            self.suspected = self.records.at(offset).map_or(0..0, |(offsets, _)| offsets.clone());
        }
        let neighbours = length(&self.suspected).max(batch_length);
        let most = if is_last { 1 } else { (neighbours >> (count - threshold + 1).min(62)).max(1) };
        fetch.suspects = suspects;
        fetch.remaining = fetch.remaining.min(most);
        true
    }

    fn lock(&mut self, fetch: &mut Acquisition, offsets: Range<Offset>, count: i16) {
        let until = fetch.now.plus(self.settings.lock_ms.into());
        let lock = Lock { member: fetch.member.clone(), since: fetch.now, until };
        self.change(offsets.clone(), |_| Some(Entry::stored(State::Held(lock.clone()), count)));
        fetch.add(offsets, count);
    }
}
