//! Chooses the records that a ShareFetch request gets from one share partition, and locks them for the
//! member.
//!
//! The share partition has no access to the log, so the driver (`ottla-share-manager`) creates an
//! [`Acquisition`] and repeats these steps:
//!
//! 1. [`SharePartition::next_batch_request`] names the next offset that is worth reading, or ends the fetch.
//! 2. The driver reads the batch at that offset. It does not hold the share partition's mutex meanwhile, so
//!    other calls may change the state.
//! 3. [`SharePartition::offer`] adds the batch's new records to the in-flight window, and locks the
//!    deliverable ones. A record is thus never acquired unless its batch has been read (KAFKA-19808).
//!
//! A record is *open* from the time it enters the window until it is acknowledged or archived and the share
//! coordinator has persisted that.
//!
//! With per-key ordering, an Ottla extension, a record is *blocked* while an earlier record with the same key
//! is open. Keys are not persisted, so step 2 also reads them from the batch. They are known up to the offset
//! `known_end`, and no later record is delivered.
//!
//! A *poison record* makes its consumer fail, which also uses up a delivery attempt of every record that was
//! fetched with it. Once records have used about half of their attempts, they are *suspects*, and their
//! fetches are *narrowed*: each further attempt gets half as many records, and the last one gets a single
//! record.

use std::{ops::Range, sync::Arc};

use ottla_share_state::UNKNOWN_START;
use ottla_types::{Millis, Offset};

use super::{
    MAX_ACTIVE_RECORDS, SharePartition,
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
pub struct AcquiredRecords {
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
    /// Records before this offset have already been examined.
    cursor: Offset,
    /// Set if the acquired records are near the delivery limit. The fetch may then only add records with this
    /// same delivery count.
    suspect_delivery_count: Option<i16>,
    /// True if the response has records of other partitions.
    follows_records: bool,
    is_last_attempt: bool,
    acquired: Vec<AcquiredRecords>,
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
            suspect_delivery_count: None,
            follows_records: false,
            is_last_attempt: false,
            acquired: Vec::new(),
        }
    }

    /// Sets whether the response already has records of other partitions. If so, a record that is due for its
    /// last attempt is left for another fetch.
    #[must_use]
    pub fn after_other_records(self, follows_records: bool) -> Self {
        Self { follows_records, ..self }
    }

    /// True if the fetch has acquired a record for its last delivery attempt. The response must not contain
    /// any other record, which could cause that attempt to fail.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.is_last_attempt
    }

    /// Returns the offsets that were acquired from `from` on, in order.
    #[must_use]
    pub fn acquired_from(&self, from: Offset) -> Vec<Range<Offset>> {
        let first = self.acquired.partition_point(|acquired| acquired.offsets.end <= from);
        self.acquired[first..]
            .iter()
            .map(|acquired| acquired.offsets.start.max(from)..acquired.offsets.end)
            .collect()
    }

    /// Returns the acquired records, in order.
    #[must_use]
    pub fn finish(self) -> Vec<AcquiredRecords> {
        self.acquired
    }

    /// Adds acquired records, and merges them into the last range if they continue it with the same delivery
    /// count.
    fn add(&mut self, offsets: Range<Offset>, delivery_count: i16) {
        debug_assert!(
            self.acquired.last().is_none_or(|last| last.offsets.end <= offsets.start),
            "records are acquired in order"
        );
        self.remaining -= length(&offsets);
        let max_records =
            if let AcquireMode::Batches { range_size } = self.mode { range_size } else { i64::MAX };
        match self.acquired.last_mut() {
            Some(last)
                if last.offsets.end == offsets.start
                    && last.delivery_count == delivery_count
                    && length(&last.offsets) < max_records =>
            {
                last.offsets.end = offsets.end;
            }
            _ => self.acquired.push(AcquiredRecords { offsets, delivery_count }),
        }
    }
}

/// The next batch that a fetch needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchRequest {
    /// The batch is the first one that ends after this offset.
    pub from: Offset,
    /// Set if the keys of the records from this offset on are needed.
    pub keys_from: Option<Offset>,
    /// True if the marker of a transaction must be offered as [hidden](OfferedBatch::is_hidden).
    pub hides_marker: bool,
}

impl BatchRequest {
    /// Returns the offsets of a batch whose keys are needed.
    #[must_use]
    pub fn keys_of(&self, batch: &Range<Offset>) -> Option<Range<Offset>> {
        let start = self.keys_from?.max(batch.start);
        (start < batch.end).then(|| start..batch.end.min(start.saturating_add(MAX_ACTIVE_RECORDS)))
    }
}

/// A batch of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedBatch {
    /// The offsets that the batch covers.
    pub offsets: Range<Offset>,
    /// True if the batch is finished without a delivery, for example because its transaction was aborted.
    pub is_hidden: bool,
    /// The keys, if [`BatchRequest::keys_of`] requires them.
    pub keys: Option<BatchKeys>,
}

/// The keys of some records of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchKeys {
    /// The result of [`BatchRequest::keys_of`].
    pub offsets: Range<Offset>,
    /// The offset and the hash of the key of each such record that has a key, in order.
    pub hashes: Vec<(Offset, u64)>,
}

impl SharePartition {
    /// Returns the offset at which a new fetch would begin. `None` if the group must finish records first.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        // A new fetch has examined no offsets yet, and its response has no other records.
        self.next_offset_to_read(0, false)
    }

    /// Returns the next batch for a fetch. `None` ends the fetch.
    #[must_use]
    pub fn next_batch_request(&self, fetch: &Acquisition) -> Option<BatchRequest> {
        let from = if fetch.remaining > 0 {
            self.next_offset_to_read(fetch.cursor, fetch.follows_records)?
        } else {
            return None;
        };
        let known_end = self.keys.as_ref().map(|keys| keys.known_end.max(from));
        // Keys are needed if the window has records whose keys are unknown, or if it may admit new records.
        let keys_from = known_end.filter(|end| *end < self.records.end() || self.remaining_capacity() > 0);
        // librdkafka never acknowledges a transaction marker that arrives without records, so the marker
        // would stay open until it reaches the delivery limit.
        let hides_marker = self.settings.lets_records_wait() || fetch.acquired.is_empty();
        Some(BatchRequest { from, keys_from, hides_marker })
    }

    /// Acquires records from the batch that `next_batch_request` requested. Returns true if any were
    /// acquired, in which case the batch must be sent to the member.
    pub fn offer(&mut self, fetch: &mut Acquisition, request: BatchRequest, batch: &OfferedBatch) -> bool {
        fetch.cursor = batch.offsets.end.max(request.from.saturating_add(1));
        // Finish the offsets that have nothing to deliver: a gap before the batch, and all of a hidden batch.
        let first_record = if batch.is_hidden { batch.offsets.end } else { batch.offsets.start };
        if request.from < first_record {
            self.skip(request.from..first_record);
        }
        if batch.is_hidden {
            // Members may already hold records of this batch, which `skip` has left open. Register the batch
            // without keys, so that `known_end` moves past it and its records block no others.
            self.learn_keys(request.from, &BatchKeys { offsets: batch.offsets.clone(), hashes: Vec::new() });
            return false;
        }
        // A window that was loaded from the share coordinator can end in the middle of the batch. Register
        // the keys of that part first, because blocked records do not count against the lock limit, which
        // leaves capacity for the remainder of the batch.
        if let Some(keys) = batch.keys.as_ref().filter(|keys| keys.offsets.start < self.records.end()) {
            self.learn_keys(request.from, keys);
        }
        self.admit_batch(fetch, &batch.offsets);
        if let Some(keys) = &batch.keys {
            self.learn_keys(request.from, keys);
        }
        // Lock the deliverable records of the batch, but none whose key is still unknown.
        let end = self.keys.as_ref().map_or(Offset::MAX, |keys| keys.known_end).min(batch.offsets.end);
        let active = self.records.active_within(batch.offsets.start.max(request.from)..end);
        let deliverable = active.filter(|(_, entry)| entry.is_deliverable());
        let ranges: Vec<_> = deliverable.map(|(offsets, entry)| (offsets, entry.delivery_count)).collect();
        let mut has_acquired = false;
        for (offsets, delivery_count) in ranges {
            let max_records = self
                .max_acquirable(offsets.start, delivery_count, fetch.follows_records)
                .min(length(&offsets));
            if max_records == 0 {
                continue;
            }
            if !self.narrow_fetch(fetch, offsets.start, delivery_count, length(&batch.offsets)) {
                fetch.remaining = 0;
                break;
            }
            // Unless the record limit is exact, the fetch may exceed it in order to take the whole range.
            let is_exact = fetch.mode == AcquireMode::Records || fetch.suspect_delivery_count.is_some();
            let taken = if is_exact { fetch.remaining.min(max_records) } else { max_records };
            if taken <= 0 {
                break;
            }
            self.lock_records(fetch, offsets.start..offsets.start + taken, delivery_count.saturating_add(1));
            has_acquired = true;
        }
        has_acquired
    }

    /// Returns the next offset from `cursor` on that a fetch should read: the first deliverable record, or
    /// else the first open record whose key is still unknown, or else the end of the in-flight window if the
    /// window may grow.
    fn next_offset_to_read(&self, cursor: Offset, follows_records: bool) -> Option<Offset> {
        if self.stored_start == UNKNOWN_START {
            return None;
        }
        let end = self.records.end();
        let known_end = self.keys.as_ref().map(|keys| keys.known_end);
        let known_end = known_end.unwrap_or(end).max(cursor);
        let deliverable = self.records.active_within(cursor..known_end).find(|(offsets, entry)| {
            entry.is_deliverable()
                && self.max_acquirable(offsets.start, entry.delivery_count, follows_records) > 0
        });
        // The first deliverable record is a redelivery that must wait for a free lock, so the fetch ends.
        if deliverable.as_ref().is_some_and(|(_, entry)| self.lacks_lock(entry.delivery_count)) {
            return None;
        }
        let next_offset =
            deliverable.map(|(offsets, _)| offsets.start).or_else(|| self.first_open(known_end));
        next_offset.or_else(|| (cursor <= end && self.remaining_capacity() > 0).then_some(end))
    }

    /// Returns how many deliverable records with the delivery count `delivery_count` a fetch may acquire at
    /// `offset`.
    fn max_acquirable(&self, offset: Offset, delivery_count: i16, follows_records: bool) -> i64 {
        if follows_records && self.must_be_alone(offset, delivery_count) {
            0
        } else {
            self.max_storable(offset, delivery_count)
        }
    }

    /// Returns the delivery count from which fetches of the record at `offset` are narrowed to fewer records.
    fn narrowing_threshold(&self, offset: Offset) -> i16 {
        let limit = self.settings.delivery_limit;
        // The threshold is half of the delivery limit, rounded up. With a low limit, it would already apply
        // to the second delivery. Kafka never narrows that one, and its tests rely on this for released
        // records. Ottla follows Kafka there, because a record that was explicitly released has not crashed
        // its consumer.
        //
        // The second delivery can still be narrowed in two cases. One is a record whose lock may have expired
        // or whose session may have closed, which is any record below `unacknowledged_end`. The other is a
        // group with a retry backoff or per-key ordering.
        let narrows_second = self.settings.lets_records_wait() || offset < self.unacknowledged_end;
        (limit - limit / 2).max(if narrows_second { 1 } else { 2 })
    }

    /// True if the next delivery is a narrowed last attempt, which must be the only record in its response.
    fn must_be_alone(&self, offset: Offset, delivery_count: i16) -> bool {
        delivery_count >= self.narrowing_threshold(offset).max(self.settings.delivery_limit - 1)
    }

    pub(super) fn first_open(&self, from: Offset) -> Option<Offset> {
        self.records.first_matching(from, Entry::is_open)
    }

    /// Adds the new records of a batch to the in-flight window. As in Kafka, capacity for one record is
    /// enough to admit the whole batch.
    fn admit_batch(&mut self, fetch: &mut Acquisition, batch: &Range<Offset>) {
        let stats = self.records.stats();
        let capacity = self.remaining_capacity();
        if capacity <= 0 || !batch.contains(&stats.end) {
            return;
        }
        if fetch.mode == AcquireMode::Records && self.keys.is_none() {
            // With an exact limit, take no more than the free capacity plus the part of the batch that is
            // already in the window.
            fetch.remaining = fetch.remaining.min(capacity + (stats.end - batch.start.max(stats.start)));
        }
        self.records.extend_to(batch.end.min(stats.end.saturating_add(self.batch_capacity())));
    }

    /// Registers the keys of a batch, and blocks each record that has an earlier open record with the same
    /// key. The log must have no batch between `from` and this one.
    fn learn_keys(&mut self, from: Offset, batch: &BatchKeys) {
        let Some(known_end) = self.keys.as_ref().map(|keys| keys.known_end) else { return };
        // Per-key ordering is only correct if keys are registered in log order.
        if self.first_open(known_end).is_some_and(|open| open < from) {
            return;
        }
        let Some(keys) = &mut self.keys else { return };
        let new_offsets = known_end..batch.offsets.end.min(self.records.end());
        keys.known_end = known_end.max(new_offsets.end);
        let mut blocked = Vec::new();
        let mut open = 0..0;
        for &(offset, hash) in batch.hashes.iter().filter(|(offset, _)| new_offsets.contains(offset)) {
            // New records form a single range, so one lookup serves them all.
            if !open.contains(&offset) {
                let open_range = self.records.entry_at(offset).filter(|(_, entry)| entry.is_open());
                open = open_range.map_or(0..0, |(offsets, _)| offsets.clone());
            }
            // `add` returns true if an earlier open record has the same key.
            if open.contains(&offset) && keys.add(offset, hash) {
                blocked.push(offset);
            }
        }
        for run in blocked.chunk_by(|one, next| one + 1 == *next) {
            self.records.update(run[0]..run[0] + run.len() as i64, |entry| Some(entry.with_blocked(true)));
        }
    }

    /// Reduces the size of a fetch whose records are near the delivery limit, as Kafka does, so that a poison
    /// record does not use up the delivery attempts of its neighbors. Returns false if the records at
    /// `offset` must be left for another fetch.
    fn narrow_fetch(
        &mut self,
        fetch: &mut Acquisition,
        offset: Offset,
        delivery_count: i16,
        batch_length: i64,
    ) -> bool {
        let threshold = self.narrowing_threshold(offset);
        let suspect_delivery_count = (delivery_count >= threshold).then_some(delivery_count);
        // The first records decide what a fetch contains: either no suspects, or only suspects with the same
        // delivery count.
        if !fetch.acquired.is_empty() || suspect_delivery_count.is_none() {
            return fetch.suspect_delivery_count == suspect_delivery_count;
        }
        let is_last = self.must_be_alone(offset, delivery_count);
        fetch.is_last_attempt = is_last;
        // Remember the whole range of suspects, so that later fetches compute their share from the same size.
        if !self.suspected.contains(&offset) {
            self.suspected = self.records.entry_at(offset).map_or(0..0, |(offsets, _)| offsets.clone());
        }
        let neighbors = length(&self.suspected).max(batch_length);
        // Halve the number of records with each delivery from the threshold on.
        let max_records =
            if is_last { 1 } else { (neighbors >> (delivery_count - threshold + 1).min(62)).max(1) };
        fetch.suspect_delivery_count = suspect_delivery_count;
        fetch.remaining = fetch.remaining.min(max_records);
        true
    }

    /// Locks records for the member, with the new delivery count `delivery_count`. Locks are not persisted,
    /// so the entry needs no state write.
    fn lock_records(&mut self, fetch: &mut Acquisition, offsets: Range<Offset>, delivery_count: i16) {
        let until = fetch.now.plus(self.settings.lock_ms.into());
        let lock = Lock { member: fetch.member.clone(), since: fetch.now, until };
        self.change_entries(offsets.clone(), |_| {
            Some(Entry::stored(State::Held(lock.clone()), delivery_count))
        });
        fetch.add(offsets, delivery_count);
    }
}
