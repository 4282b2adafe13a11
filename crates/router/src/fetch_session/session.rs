//! The state of one fetch session (KIP-227): its partitions, the order in which they are read, and the
//! offsets that the client was last sent.
//!
//! A session may have thousands of partitions, few of which change between two requests, so a request reads
//! only those in the set `unread` (docs/adr/0055). A partition enters the set when the client lists it, or
//! when its replica reports a change through [`SessionChanges`], which identifies the partition by its index
//! (*slot*) in the session. It leaves the set when a read finds it *settled*, that is, with nothing more to
//! return. All partitions enter the set if the [`ReadConditions`] change, for example the ACLs, and for a
//! follower also at regular intervals.
//!
//! An incremental request calls these methods in order:
//!
//! 1. `check` validates its epoch.
//! 2. `change` adds, updates and removes the partitions that it lists.
//! 3. `advance` increments the epoch, and marks all partitions as unread if that is due.
//! 4. `partitions_to_read` returns the unread partitions. A request that waits for records calls it again
//!    after a change.
//! 5. `record_read` takes the result of each read, and decides whether the response contains the partition.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_replica_manager::SessionChanges;
use ottla_types::{ErrorCode, Millis, Offset};

use super::{
    ChangeWatch, INITIAL_EPOCH, PartitionKey, PartitionRequest, ReadConditions, ReadSummary, SessionRequest,
    request::PARTITION_BYTES,
};

/// A partition in a session, with the offsets that the client was last sent.
#[derive(Debug)]
struct CachedPartition {
    request: PartitionRequest,
    /// Name of the topic when the session first found its id. Another topic may have that name by now.
    topic_name: Option<Arc<str>>,
    high_watermark: Offset,
    log_start: Offset,
    /// Position in the read order. A partition that returns records moves to the end, so that it cannot
    /// starve the others when responses reach their size limit.
    read_position: u64,
}

impl CachedPartition {
    /// True if the response must contain the partition. Records that the partition was sent.
    fn update(&mut self, summary: &ReadSummary) -> bool {
        let is_sent = summary.bytes > 0
            || summary.must_send
            || summary.error
            || summary.high_watermark != self.high_watermark
            || summary.log_start != self.log_start;
        // -1 differs from every real high watermark, so the first result after an error is always sent.
        self.high_watermark = if summary.error { -1 } else { summary.high_watermark };
        // A follower that runs Kafka ignores the log start offset in a response with a diverging epoch, but
        // may need it to join the ISR. If its own log starts earlier, record the offset as not sent (-1), so
        // that the next response repeats it (docs/adr/0024).
        let is_missed = summary.must_send && (0..summary.log_start).contains(&self.request.log_start);
        self.log_start = if is_missed { -1 } else { summary.log_start };
        is_sent
    }
}

/// The partitions that one client fetches.
#[derive(Debug)]
pub(super) struct Session {
    uses_ids: bool,
    epoch: i32,
    /// The partitions, indexed by slot. A partition keeps its slot, because its replica reports changes with
    /// that number.
    slots: Vec<Option<CachedPartition>>,
    free_slots: Vec<usize>,
    by_key: HashMap<PartitionKey, usize>,
    /// Length of the topic names of all partitions.
    name_bytes: usize,
    /// Slots of the partitions that may have something new, keyed by their position in the read order.
    unread: BTreeMap<u64, usize>,
    next_read_position: u64,
    changes: Arc<SessionChanges>,
    /// Conditions and time of the last request that read all partitions.
    last_full_read: Option<(ReadConditions, Millis)>,
}

impl Session {
    /// Returns a session without partitions.
    pub(super) fn new(request: &SessionRequest) -> Self {
        Self {
            uses_ids: request.uses_ids,
            epoch: next_epoch(INITIAL_EPOCH),
            slots: Vec::new(),
            free_slots: Vec::new(),
            by_key: HashMap::new(),
            name_bytes: 0,
            unread: BTreeMap::new(),
            next_read_position: 0,
            changes: SessionChanges::new(request.conditions.is_follower()),
            last_full_read: None,
        }
    }

    /// Returns the epoch of the next request.
    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns the number of partitions.
    pub(super) fn size(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the approximate memory in bytes, including the free slots that forgotten partitions leave
    /// behind.
    pub(super) fn bytes(&self) -> usize {
        self.slots.len() * PARTITION_BYTES + self.name_bytes
    }

    /// Returns the memory in bytes that the session needs at most, if these partitions are added.
    pub(super) fn bytes_with(&self, requested: &[PartitionRequest]) -> usize {
        let new = requested.iter().filter(|one| !self.by_key.contains_key(&one.key));
        self.bytes() + new.map(|one| one.key.bytes()).sum::<usize>()
    }

    /// Checks that a request continues this session.
    pub(super) fn check(&self, request: &SessionRequest) -> Result<(), ErrorCode> {
        if self.epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if self.uses_ids != request.uses_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        Ok(())
    }

    /// Adds the partitions of the first request, with their results.
    pub(super) fn fill(
        &mut self,
        requested: &[PartitionRequest],
        results: impl Iterator<Item = ReadSummary>,
        image: &Image,
    ) {
        self.slots.reserve_exact(requested.len());
        self.by_key.reserve(requested.len());
        for (requested, summary) in requested.iter().zip(results) {
            self.upsert_partition(requested.clone(), image).update(&summary);
        }
    }

    /// Adds or changes a partition. The next read includes it.
    fn upsert_partition(&mut self, mut requested: PartitionRequest, image: &Image) -> &mut CachedPartition {
        let known = self.by_key.get(&requested.key).copied();
        let slot = known.unwrap_or_else(|| self.add(requested.clone()));
        let cached = self.slots[slot].as_mut().expect("a key has a partition");
        if cached.topic_name.is_none() {
            cached.topic_name =
                image.topic_by_id(requested.key.topic_id).map(|topic| Arc::clone(&topic.name));
        }
        // Keep the old key, because it shares the allocation of its topic name with the key in `by_key`.
        std::mem::swap(&mut cached.request.key, &mut requested.key);
        cached.request = requested;
        self.unread.insert(cached.read_position, slot);
        cached
    }

    fn add(&mut self, requested: PartitionRequest) -> usize {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.name_bytes += requested.key.topic.len();
        self.by_key.insert(requested.key.clone(), slot);
        let read_position = self.next_read_position;
        self.next_read_position += 1;
        self.slots[slot] = Some(CachedPartition {
            request: requested,
            topic_name: None,
            high_watermark: -1,
            log_start: -1,
            read_position,
        });
        slot
    }

    /// Applies the partitions that an incremental request names.
    pub(super) fn change(
        &mut self,
        requested: Vec<PartitionRequest>,
        forgotten: &[PartitionKey],
        image: &Image,
    ) {
        for one in requested {
            self.upsert_partition(one, image);
        }
        for key in forgotten {
            let Some(slot) = self.by_key.remove(key) else { continue };
            let cached = self.slots[slot].take().expect("a key has a partition");
            self.name_bytes -= cached.request.key.topic.len();
            self.unread.remove(&cached.read_position);
            self.changes.unsubscribe(slot);
            self.free_slots.push(slot);
        }
    }

    /// True if the request must read all partitions. This is the case when the conditions have changed, and
    /// for a follower also every `interval_ms`, because the leader treats each read as a sign that the
    /// follower is alive.
    fn must_read_all(&self, request: &SessionRequest, interval_ms: i64) -> bool {
        self.last_full_read.as_ref().is_none_or(|(conditions, at)| {
            *conditions != request.conditions
                || (conditions.is_follower() && !(0..interval_ms).contains(&request.now.since(*at)))
        })
    }

    /// Estimates how many partitions the request will read in addition to those that it lists.
    pub(super) fn estimate_reads(&self, request: &SessionRequest, interval_ms: i64) -> usize {
        match self.must_read_all(request, interval_ms) {
            true => self.size(),
            false => self.unread.len() + self.changes.count(),
        }
    }

    /// Advances the session epoch, marking all partitions as unread if a full read is due. Returns the epoch
    /// of the next request.
    pub(super) fn advance(&mut self, request: &SessionRequest, interval_ms: i64) -> i32 {
        if self.must_read_all(request, interval_ms) {
            let is_follower = request.conditions.is_follower();
            if self.changes.is_for_follower() != is_follower {
                std::mem::replace(&mut self.changes, SessionChanges::new(is_follower)).close();
            }
            let slots = self.slots.iter().enumerate();
            self.unread =
                slots.filter_map(|(slot, cached)| Some((cached.as_ref()?.read_position, slot))).collect();
            self.last_full_read = Some((request.conditions.clone(), request.now));
        }
        self.epoch = next_epoch(self.epoch);
        self.epoch
    }

    /// Returns the partitions to read now, in order.
    pub(super) fn partitions_to_read(&mut self) -> (Vec<PartitionRequest>, ChangeWatch) {
        let (changed, cursor) = self.changes.take();
        let cached = |slot: usize| self.slots[slot].as_ref();
        self.unread.extend(changed.into_iter().filter_map(|slot| Some((cached(slot)?.read_position, slot))));
        let slots: Vec<usize> = self.unread.values().copied().collect();
        let requested =
            slots.iter().map(|slot| cached(*slot).expect("an unread slot is used").request.clone());
        (requested.collect(), ChangeWatch { changes: Arc::clone(&self.changes), cursor, slots })
    }

    /// Records the result of a read, and returns true if the response must contain the partition. A settled
    /// partition, which has nothing more to return, is not read again until it changes.
    pub(super) fn record_read(&mut self, key: &PartitionKey, summary: &ReadSummary) -> bool {
        let Some(&slot) = self.by_key.get(key) else { return true };
        let cached = self.slots[slot].as_mut().expect("a key has a partition");
        if summary.bytes > 0 {
            self.unread.remove(&cached.read_position);
            cached.read_position = self.next_read_position;
            self.next_read_position += 1;
            self.unread.insert(cached.read_position, slot);
        } else if summary.settled {
            self.unread.remove(&cached.read_position);
        }
        cached.update(summary)
    }

    /// Returns the name that a partition's topic had when the session first found the topic's id.
    pub(super) fn topic_name(&self, key: &PartitionKey) -> Option<Arc<str>> {
        self.slots[*self.by_key.get(key)?].as_ref()?.topic_name.clone()
    }

    /// Reports a change, as the partition's replica does.
    #[cfg(test)]
    pub(super) fn report(&self, key: &PartitionKey) {
        self.by_key.get(key).into_iter().for_each(|slot| self.changes.mark_changed(*slot));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.changes.close();
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
