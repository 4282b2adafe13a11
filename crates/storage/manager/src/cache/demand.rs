//! Sizes the [tail cache](super::tail) according to how far its readers lag behind the log end.
//!
//! Cached batches that no consumer reads waste memory, and also displace recently used buffers from the CPU
//! caches. The cache therefore grows only when a reader falls further behind. Its size is reviewed
//! periodically, and halved each time if no reader needs it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Minimum size of the cache in bytes, even without readers. It is enough for consumers that wait at the log
/// end.
const FLOOR: usize = 2 << 20;

/// Tracks how far readers lag behind. Positions and distances are measured in bytes appended to the whole log
/// directory.
#[derive(Debug)]
pub(crate) struct CacheSizer {
    budget: usize,
    appended: AtomicU64,
    /// The position at which the cache size is next reviewed.
    review_at: AtomicU64,
    /// Greatest distance of a reader since the last review.
    farthest: AtomicUsize,
    /// Target size of the cache in bytes, at most `budget`.
    target: AtomicUsize,
}

impl CacheSizer {
    pub(crate) fn new(budget: usize) -> Self {
        Self {
            budget,
            appended: AtomicU64::new(0),
            review_at: AtomicU64::new(budget as u64),
            farthest: AtomicUsize::new(0),
            target: AtomicUsize::new(FLOOR.min(budget)),
        }
    }

    /// Returns the number of bytes to cache.
    pub(crate) fn target_bytes(&self) -> usize {
        self.target.load(Ordering::Relaxed)
    }

    /// Counts an append and returns its position, for [`CacheSizer::record_hit`].
    pub(crate) fn record_append(&self, bytes: usize) -> u64 {
        let position = self.appended.fetch_add(bytes as u64, Ordering::Relaxed);
        if position >= self.review_at.load(Ordering::Relaxed) {
            self.review(position);
        }
        position
    }

    /// Reports a cache hit on bytes that were appended at position `position`.
    pub(crate) fn record_hit(&self, position: u64) {
        let distance = self.appended.load(Ordering::Relaxed).saturating_sub(position);
        self.grow_for(usize::try_from(distance).unwrap_or(usize::MAX));
    }

    /// Reports a cache miss, `distance` bytes before the end of one log. It is unknown how many bytes have
    /// been appended to other logs since then, so the cache at least doubles.
    pub(crate) fn record_miss(&self, distance: u64) {
        if distance <= self.budget as u64 {
            self.grow_for(self.target_bytes().max(usize::try_from(distance).unwrap_or(usize::MAX)));
        }
    }

    /// Grows the cache for a reader that is `distance` bytes behind, unless even the whole budget could not
    /// serve that reader.
    fn grow_for(&self, distance: usize) {
        if distance > self.budget {
            return;
        }
        if distance > self.farthest.load(Ordering::Relaxed) {
            self.farthest.fetch_max(distance, Ordering::Relaxed);
        }
        // Cache twice the distance, because the reader may be a little further behind next time.
        let target = distance.saturating_mul(2).min(self.budget);
        if target > self.target_bytes() {
            self.target.fetch_max(target, Ordering::Relaxed);
        }
    }

    /// Adjusts the cache size to the greatest recent lag, shrinking it by at most half. Runs once per
    /// `budget` appended bytes.
    fn review(&self, position: u64) {
        self.review_at.store(position + self.budget.max(1) as u64, Ordering::Relaxed);
        let wanted = self.farthest.swap(0, Ordering::Relaxed).saturating_mul(2);
        let target = wanted.max(self.target_bytes() / 2).max(FLOOR);
        self.target.store(target.min(self.budget), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 32 << 20;
    const MIB: usize = 1 << 20;

    #[test]
    fn caches_only_the_minimum_without_readers() {
        let demand = CacheSizer::new(BUDGET);
        for _ in 0..100 {
            demand.record_append(MIB);
            assert_eq!(demand.target_bytes(), FLOOR);
        }
        assert_eq!(CacheSizer::new(1000).target_bytes(), 1000, "a smaller budget is not exceeded");
        assert_eq!(CacheSizer::new(0).target_bytes(), 0);
    }

    #[test]
    fn grows_for_farthest_reader_and_shrinks_by_halves() {
        let demand = CacheSizer::new(BUDGET);
        let position = demand.record_append(MIB);
        for _ in 0..7 {
            demand.record_append(MIB);
        }
        demand.record_hit(position);
        assert_eq!(demand.target_bytes(), 16 * MIB);
        let mut seen = vec![demand.target_bytes()];
        for _ in 0..200 {
            // A reader that keeps up needs no more than the minimum.
            let position = demand.record_append(MIB);
            demand.record_hit(position);
            if *seen.last().expect("one") != demand.target_bytes() {
                seen.push(demand.target_bytes());
            }
        }
        assert_eq!(seen, [16 * MIB, 8 * MIB, 4 * MIB, 2 * MIB]);
    }

    #[test]
    fn doubles_after_a_miss_within_the_budget() {
        let demand = CacheSizer::new(BUDGET);
        demand.record_miss(1);
        assert_eq!(demand.target_bytes(), 2 * FLOOR);
        demand.record_miss(10 * MIB as u64);
        assert_eq!(demand.target_bytes(), 20 * MIB);
        demand.record_miss(20 * MIB as u64);
        assert_eq!(demand.target_bytes(), BUDGET);
        let demand = CacheSizer::new(BUDGET);
        demand.record_miss(BUDGET as u64 + 1);
        demand.record_miss(u64::MAX);
        assert_eq!(demand.target_bytes(), FLOOR);
    }
}
