//! A download cache with a memory limit, which decides which downloads run and which results stay in memory.
//! There is one for chunks and one for indexes.
//!
//! Readers together may need more than fits, and evicting a value before its reader comes back for it would
//! waste the download. A downloaded value is therefore *protected* from eviction for a while, unless it is
//! *spent*, which means that its reader no longer needs it. A *demand* is a download that a reader is waiting
//! for, and is queued until there is capacity. *Read-ahead* is never queued: it starts immediately or not at
//! all.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::Poll,
};

use ottla_types::{Backoff, Millis, TopicPartitionId};

/// Time in ms for which a value that its reader has not yet consumed is protected from eviction. Demands that
/// need its memory wait during this time.
pub(super) const PROTECTED_MS: i64 = 15_000;

/// Time in ms for which a partly read value stays protected, unless its reader is known to read sequentially.
/// It is short because a client that wanted only one record never comes back.
const SERVED_MS: i64 = 200;

/// Backoff after a failed download.
const BACKOFF: Backoff = Backoff::from_millis(500, 8_000);

/// Time in ms after which a failed download is forgotten, unless readers still request it.
const FAILURE_IDLE_MS: i64 = 30_000;

/// Minimum number of bytes that are charged for an entry, which limits the number of entries.
pub(super) const MIN_ENTRY_BYTES: u64 = 64 << 10;

/// Limits of a cache.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// Maximum bytes of all values and running downloads. An empty cache accepts one download that is larger.
    pub(super) bytes: u64,
    /// Maximum bytes of spent values. Above this limit, spent values are evicted so that new downloads reuse
    /// their memory.
    pub(super) spent_bytes: u64,
    /// Maximum number of running downloads.
    pub(super) running: usize,
    /// Maximum number of queued demands. Further readers are turned away, and woken when the queue has space
    /// again.
    pub(super) queued: usize,
    /// Time in ms after which an unused, spent value is freed.
    pub(super) idle_ms: i64,
    /// Time in ms after which an unused value that is not spent is freed.
    pub(super) unread_idle_ms: i64,
}

/// The cause of a failed download.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DownloadFailure {
    /// The object is missing, truncated or corrupt. Readers get an error.
    Corruption,
    /// The object store is slow or down, or rejects the request. Readers wait.
    Store,
}

/// The last download found the object missing or corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Corrupt;

/// Work for the driver.
pub(super) struct Effects<K, V, J> {
    /// Downloads to start. Each must end with [`Cache::finish`].
    pub(super) started: Vec<(K, J)>,
    /// Partitions whose readers must retry.
    pub(super) woken: Vec<TopicPartitionId>,
    /// Values to drop outside of the lock.
    pub(super) evicted: Vec<V>,
    /// Number of demands that need a new download.
    pub(super) misses: u64,
}

impl<K, V, J> Default for Effects<K, V, J> {
    fn default() -> Self {
        Self { started: Vec::new(), woken: Vec::new(), evicted: Vec::new(), misses: 0 }
    }
}

enum State<V> {
    Loading,
    Ready { value: V, protected_until: Millis, is_spent: bool },
    Failed { failure: DownloadFailure, until: Millis },
}

struct Entry<V> {
    state: State<V>,
    /// The bytes that this entry takes in the cache: 0 while it is queued, and after a failure.
    bytes: u64,
    used: Millis,
    waiter: Option<TopicPartitionId>,
    failures: u32,
}

/// A cache of values `V` with keys `K`. A job `J` tells the driver how to download a value.
pub(super) struct Cache<K, V, J> {
    pub(super) limits: Limits,
    pub(super) effects: Effects<K, V, J>,
    entries: BTreeMap<K, Entry<V>>,
    /// Demands with their expected bytes, oldest first.
    queue: VecDeque<(K, u64, J)>,
    /// Partitions whose demands were turned away because the queue was full.
    refused: BTreeSet<TopicPartitionId>,
    bytes: u64,
    spent_bytes: u64,
    running: usize,
}

impl<K, V, J> Default for Cache<K, V, J> {
    fn default() -> Self {
        let limits = Limits::default();
        let effects = Effects::default();
        let entries = BTreeMap::new();
        let queue = VecDeque::new();
        let refused = BTreeSet::new();
        Self { limits, effects, entries, queue, refused, bytes: 0, spent_bytes: 0, running: 0 }
    }
}

impl<K: Copy + Ord, V: Clone, J: Clone> Cache<K, V, J> {
    /// Returns the bytes of all values and running downloads.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the numbers of queued and of running downloads.
    pub(super) fn queued_and_running(&self) -> (usize, usize) {
        (self.queue.len(), self.running)
    }

    /// Returns the last key before `key`, and the first key at or after it.
    pub(super) fn keys_around(&self, key: K) -> [Option<K>; 2] {
        let entries = [self.entries.range(..key).next_back(), self.entries.range(key..).next()];
        entries.map(|entry| entry.map(|(key, _)| *key))
    }

    /// Protects a value from eviction, because its reader will come back for it.
    pub(super) fn protect(&mut self, key: K, now: Millis) {
        self.set_spent(key, false, now);
        if let Some(Entry { state: State::Ready { protected_until, .. }, .. }) = self.entries.get_mut(&key) {
            *protected_until = now.plus(PROTECTED_MS);
        }
    }

    /// Returns a value if it is cached, without starting a download.
    pub(super) fn peek(&mut self, key: K, now: Millis) -> Option<V> {
        let entry = self.entries.get_mut(&key)?;
        let State::Ready { value, .. } = &entry.state else { return None };
        entry.used = now;
        Some(value.clone())
    }

    /// Returns a cached value. Otherwise queues its download, whose expected size is `bytes`, and wakes
    /// `waiter` when it should retry.
    pub(super) fn demand(
        &mut self,
        key: K,
        (job, bytes): (&J, u64),
        waiter: TopicPartitionId,
        now: Millis,
    ) -> Poll<Result<V, Corrupt>> {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.used = now;
            match &entry.state {
                State::Ready { value, .. } => return Poll::Ready(Ok(value.clone())),
                // The backoff is over, so the download is queued again.
                State::Failed { until, .. } if *until <= now => {}
                State::Failed { failure: DownloadFailure::Corruption, .. } => {
                    return Poll::Ready(Err(Corrupt));
                }
                State::Failed { .. } | State::Loading => {
                    entry.waiter = Some(waiter);
                    return Poll::Pending;
                }
            }
        }
        if self.queue.len() >= self.limits.queued.max(1) {
            self.refused.insert(waiter);
            return Poll::Pending;
        }
        self.mark_loading(key, now).waiter = Some(waiter);
        self.queue.push_back((key, bytes.max(MIN_ENTRY_BYTES), job.clone()));
        self.effects.misses += 1;
        self.dispatch(now);
        Poll::Pending
    }

    /// Starts a download before it is needed. Returns true if the value is cached or being downloaded. A
    /// quarter of the memory and of the concurrent downloads is reserved for demands.
    pub(super) fn read_ahead(&mut self, key: K, (job, bytes): (&J, u64), now: Millis) -> bool {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.used = now;
            match entry.state {
                State::Loading | State::Ready { .. } => return true,
                State::Failed { failure: DownloadFailure::Store, until } if until <= now => {}
                State::Failed { .. } => return false,
            }
        }
        let bytes = bytes.max(MIN_ENTRY_BYTES);
        // Queued demands go first. Spent values do not count as used memory, because they can be evicted.
        let may_start = self.queue.is_empty()
            && self.running < self.limits.running - self.limits.running / 4
            && self.bytes - self.spent_bytes + bytes <= self.limits.bytes / 4 * 3
            && self.make_room(bytes, now);
        if may_start {
            self.start(key, bytes, job.clone(), now);
        }
        may_start
    }

    /// Records whether the most recent reader of a value is done with it. In either case, the value's
    /// protection now ends after [`SERVED_MS`].
    pub(super) fn set_spent(&mut self, key: K, spent: bool, now: Millis) {
        let Some(Entry { state: State::Ready { is_spent, protected_until, .. }, bytes, .. }) =
            self.entries.get_mut(&key)
        else {
            return;
        };
        *protected_until = now.plus(SERVED_MS);
        if *is_spent != spent {
            *is_spent = spent;
            self.spent_bytes = if spent { self.spent_bytes + *bytes } else { self.spent_bytes - *bytes };
            self.dispatch(now);
        }
    }

    /// Completes a download, with either the value and its size in bytes, or a failure.
    pub(super) fn finish(&mut self, key: K, result: Result<(V, u64), DownloadFailure>, now: Millis) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.running -= 1;
        self.bytes -= entry.bytes;
        (entry.state, entry.bytes) = match result {
            Ok((value, bytes)) => (
                State::Ready { value, protected_until: now.plus(PROTECTED_MS), is_spent: false },
                bytes.max(MIN_ENTRY_BYTES),
            ),
            Err(failure) => {
                let until = now.plus(BACKOFF.wait_ms(entry.failures));
                entry.failures = entry.failures.saturating_add(1);
                (State::Failed { failure, until }, 0)
            }
        };
        entry.used = now;
        self.bytes += entry.bytes;
        self.effects.woken.extend(entry.waiter.take());
        self.dispatch(now);
    }

    /// Frees idle values, wakes readers whose backoff is over, and starts the demands that now fit.
    pub(super) fn upkeep(&mut self, now: Millis) {
        let mut idle = Vec::new();
        for (key, entry) in &mut self.entries {
            let idle_ms = match entry.state {
                State::Loading => continue,
                State::Ready { is_spent: true, .. } => self.limits.idle_ms.max(PROTECTED_MS),
                State::Ready { .. } => self.limits.unread_idle_ms.max(PROTECTED_MS),
                State::Failed { until, .. } => {
                    self.effects.woken.extend(entry.waiter.take_if(|_| until <= now));
                    FAILURE_IDLE_MS
                }
            };
            if now.since(entry.used) >= idle_ms {
                idle.push(*key);
            }
        }
        idle.into_iter().for_each(|key| self.evict(key));
        // The limit may have been lowered.
        self.make_room(0, now);
        self.dispatch(now);
    }

    /// Starts queued demands in order, as long as the limits allow it.
    fn dispatch(&mut self, now: Millis) {
        while self.running < self.limits.running
            && let Some(bytes) = self.queue.front().map(|(_, bytes, _)| *bytes)
            && self.make_room(bytes, now)
            && let Some((key, _, job)) = self.queue.pop_front()
        {
            self.start(key, bytes, job, now);
        }
        // Once the queue is at most half full, wake the readers that were turned away.
        if self.queue.len() <= self.limits.queued / 2 {
            self.effects.woken.extend(std::mem::take(&mut self.refused));
        }
    }

    /// Returns the entry for `key` in the state `Loading`, creating it if necessary. An existing entry keeps
    /// its failure count.
    fn mark_loading(&mut self, key: K, now: Millis) -> &mut Entry<V> {
        let new = Entry { state: State::Loading, bytes: 0, used: now, waiter: None, failures: 0 };
        let entry = self.entries.entry(key).or_insert(new);
        entry.state = State::Loading;
        entry
    }

    fn start(&mut self, key: K, bytes: u64, job: J, now: Millis) {
        self.mark_loading(key, now).bytes = bytes;
        self.bytes += bytes;
        self.running += 1;
        self.effects.started.push((key, job));
    }

    /// Evicts values until another `bytes` fit. Returns false if they cannot be made to fit.
    fn make_room(&mut self, bytes: u64, now: Millis) -> bool {
        // An empty cache accepts any size, because an oversized value could otherwise never be read.
        let fits = |cache: &Self| cache.bytes == 0 || cache.bytes + bytes <= cache.limits.bytes;
        while (!fits(self) || self.spent_bytes > self.limits.spent_bytes)
            && let Some(key) = self.victim(now)
        {
            self.evict(key);
        }
        fits(self)
    }

    /// Chooses the value to evict: spent values first, then the least recently used. Among values that were
    /// read ahead together, the one farthest ahead is evicted first.
    fn victim(&self, now: Millis) -> Option<K> {
        let ranks = self.entries.iter().filter_map(|(key, entry)| match entry.state {
            State::Ready { protected_until, is_spent, .. } if is_spent || now >= protected_until => {
                Some((!is_spent, entry.used, Reverse(*key)))
            }
            _ => None,
        });
        ranks.min().map(|(_, _, Reverse(key))| key)
    }

    fn evict(&mut self, key: K) {
        if let Some(Entry { state: State::Ready { value, is_spent, .. }, bytes, .. }) =
            self.entries.remove(&key)
        {
            self.bytes -= bytes;
            self.spent_bytes -= if is_spent { bytes } else { 0 };
            self.effects.evicted.push(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    const MIB: u64 = 1 << 20;
    const START: Millis = Millis(0);

    /// A cache in which each value equals its key and takes 1 MiB.
    type Numbers = Cache<i32, i32, ()>;

    fn cache(values: u64) -> Numbers {
        let bytes = values * MIB;
        let limits = Limits {
            bytes,
            spent_bytes: bytes,
            running: 8,
            queued: 2,
            idle_ms: 30_000,
            unread_idle_ms: 60_000,
        };
        Numbers { limits, ..Numbers::default() }
    }

    /// Demands a key for the partition with the same number.
    fn demand(cache: &mut Numbers, key: i32, now: Millis) -> Poll<Result<i32, Corrupt>> {
        cache.demand(key, (&(), MIB), TopicPartitionId { topic: TopicId::default(), partition: key }, now)
    }

    fn load(cache: &mut Numbers, key: i32) {
        assert!(demand(cache, key, START).is_pending());
        cache.finish(key, Ok((key, MIB)), START);
        assert_eq!((started(cache), woken(cache)), (vec![key], vec![key]));
    }

    fn started(cache: &mut Numbers) -> Vec<i32> {
        cache.effects.started.drain(..).map(|(key, ())| key).collect()
    }

    fn woken(cache: &mut Numbers) -> Vec<i32> {
        cache.effects.woken.drain(..).map(|id| id.partition).collect()
    }

    #[test]
    fn shares_download_and_wakes_only_when_reader_waits() {
        let mut cache = cache(8);
        assert!(cache.read_ahead(1, (&(), MIB), START) && cache.read_ahead(2, (&(), MIB), START));
        assert!(demand(&mut cache, 1, START).is_pending() && demand(&mut cache, 1, START).is_pending());
        assert_eq!(started(&mut cache), [1, 2]);
        (1..=2).for_each(|key| cache.finish(key, Ok((key, MIB)), START));
        assert_eq!(woken(&mut cache), [1]);
        assert_eq!(demand(&mut cache, 2, START), Poll::Ready(Ok(2)));
    }

    #[test]
    fn keeps_unread_value_when_others_wait() {
        let mut cache = cache(2);
        (1..=2).for_each(|key| load(&mut cache, key));
        assert!(demand(&mut cache, 3, START).is_pending() && demand(&mut cache, 4, START).is_pending());
        assert!(started(&mut cache).is_empty());
        cache.set_spent(2, true, START);
        assert_eq!((started(&mut cache), &cache.effects.evicted), (vec![3], &vec![2]));

        // Peeking at the value does not renew its protection.
        assert_eq!(cache.peek(1, Millis(PROTECTED_MS - 1)), Some(1));
        cache.upkeep(Millis(PROTECTED_MS - 1));
        assert!(started(&mut cache).is_empty());
        cache.upkeep(Millis(PROTECTED_MS));
        assert_eq!((started(&mut cache), cache.bytes()), (vec![4], 2 * MIB));
    }

    #[test]
    fn wakes_refused_reader_when_queue_has_room() {
        let mut cache = cache(0);
        load(&mut cache, 1);
        (2..=4).for_each(|key| assert!(demand(&mut cache, key, START).is_pending()));
        assert_eq!(cache.queued_and_running(), (2, 0));
        cache.set_spent(1, true, START);
        assert_eq!((started(&mut cache), woken(&mut cache)), (vec![2], vec![4]));
    }

    #[test]
    fn leaves_room_for_demands_when_reading_ahead() {
        for (values, ahead) in [(4, 3), (100, 6)] {
            let mut cache = cache(values);
            assert_eq!((0..50).filter(|key| cache.read_ahead(*key, (&(), MIB), START)).count(), ahead);
            assert!(demand(&mut cache, 99, START).is_pending());
            assert_eq!(started(&mut cache).last(), Some(&99));
        }
    }

    #[test]
    fn pauses_longer_when_corruption_stays() {
        let mut cache = cache(2);
        let mut now = START;
        for pause in [500, 1000, 2000, 4000, 8000, 8000] {
            assert!(demand(&mut cache, 1, now).is_pending());
            cache.finish(1, Err(DownloadFailure::Corruption), now);
            assert_eq!(demand(&mut cache, 1, now.plus(pause - 1)), Poll::Ready(Err(Corrupt)));
            assert_eq!((started(&mut cache), woken(&mut cache)), (vec![1], vec![1]));
            now = now.plus(pause);
        }
    }

    #[test]
    fn wakes_reader_after_pause_when_store_is_down() {
        let mut cache = cache(2);
        assert!(cache.read_ahead(1, (&(), MIB), START));
        cache.finish(1, Err(DownloadFailure::Store), START);
        assert!(demand(&mut cache, 1, START).is_pending());
        cache.upkeep(Millis(BACKOFF.wait_ms(0) - 1));
        assert_eq!((started(&mut cache), woken(&mut cache)), (vec![1], vec![]));
        cache.upkeep(Millis(BACKOFF.wait_ms(0)));
        assert_eq!(woken(&mut cache), [1]);
    }

    #[test]
    fn frees_everything_when_idle() {
        let mut cache = cache(4);
        (1..=2).for_each(|key| load(&mut cache, key));
        cache.set_spent(1, true, START);
        cache.upkeep(Millis(29_999));
        assert_eq!(cache.bytes(), 2 * MIB);
        cache.upkeep(Millis(30_000));
        assert_eq!(cache.bytes(), MIB);
        cache.upkeep(Millis(60_000));
        assert_eq!((cache.bytes(), cache.spent_bytes, cache.entries.len()), (0, 0, 0));
    }
}
