//! Limits the bytes that have been read for verification, and are waiting in the page cache until their
//! response is sent (docs/adr/0050).
//!
//! Without this limit, the kernel in a small container would evict such pages before they are sent, and would
//! have to read them from the disk a second time. Each such read therefore reserves its bytes with a
//! [`Lease`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

/// Bytes that are granted to a read even if less of the budget is left. Shorter reads would waste disk
/// operations.
pub(crate) const MIN_READ: usize = 1 << 20;

/// The smaller grant that applies while twice the budget is in use, because many consumers would otherwise
/// evict each other's pages. Cloud disks count this size as one operation.
const CROWDED_READ: usize = 256 << 10;

/// After the budget was exhausted, reads load only the requested bytes, without kernel read-ahead, for this
/// long.
const SCARCE_FOR: Duration = Duration::from_secs(10);

/// The read-ahead budget that all log directories share. A read never waits for it, but returns fewer bytes
/// instead.
#[derive(Debug)]
pub struct ReadAheadBudget {
    limit: usize,
    used: AtomicUsize,
    /// Monotonic time until which the budget is scarce.
    scarce_until: Mutex<Duration>,
    /// Monotonic time until which it is crowded.
    crowded_until: Mutex<Duration>,
}

/// Bytes reserved from the budget. They are released when the lease is dropped.
#[derive(Debug)]
pub struct Lease {
    budget: Arc<ReadAheadBudget>,
    bytes: usize,
}

impl ReadAheadBudget {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            scarce_until: Mutex::default(),
            crowded_until: Mutex::default(),
        })
    }

    /// Returns the leased bytes. Each response can exceed the limit by up to 1 MiB.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Leases up to `wanted` bytes, with the limit capped at `max_limit`. Returns `None` if the budget is
    /// exhausted, unless `must_advance` is set because the response has to make progress.
    pub(crate) fn lease(
        self: &Arc<Self>,
        wanted: usize,
        max_limit: usize,
        must_advance: bool,
        now: Duration,
    ) -> Option<Lease> {
        let granted = |used: usize| {
            let left = self.limit.min(max_limit).saturating_sub(used);
            let min_grant = if used / 2 > self.limit { CROWDED_READ } else { MIN_READ };
            (left > 0 || must_advance).then(|| wanted.min(left.max(min_grant)))
        };
        let add = |used| Some(used + granted(used)?);
        // Both outcomes carry the previous usage, from which the size of the lease is computed again below.
        let (Ok(used) | Err(used)) = self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        if used.saturating_add(wanted) > self.limit {
            *self.scarce_until.lock() = now + SCARCE_FOR;
        }
        if used / 2 > self.limit {
            *self.crowded_until.lock() = now + SCARCE_FOR;
        }
        Some(Lease { bytes: granted(used)?, budget: Arc::clone(self) })
    }

    /// True if reads have recently requested more than the limit. Pages that the kernel reads ahead would
    /// then be evicted before they are used.
    pub(crate) fn is_scarce(&self, now: Duration) -> bool {
        now < *self.scarce_until.lock()
    }

    /// True if twice the limit was recently in use, which takes many consumers and little memory.
    pub(crate) fn is_crowded(&self, now: Duration) -> bool {
        now < *self.crowded_until.lock()
    }
}

impl Lease {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const NOW: Duration = Duration::from_secs(100);

    #[test]
    fn shortens_and_refuses_reads_until_leases_return() {
        let budget = ReadAheadBudget::new(5 * MIB);
        let lease = |must_advance| budget.lease(3 * MIB, usize::MAX, must_advance, NOW);
        let first = lease(false).expect("the budget is free");
        assert!(!budget.is_scarce(NOW));
        let second = lease(false).expect("a part is left");
        assert!(lease(false).is_none());
        let third = lease(true).expect("each response advances");
        assert_eq!([&first, &second, &third].map(Lease::bytes), [3 * MIB, 2 * MIB, MIB]);
        assert!(budget.is_scarce(NOW) && !budget.is_scarce(NOW + SCARCE_FOR));
        drop((first, second, third));
        assert_eq!(budget.used(), 0);
        assert!(!budget.is_crowded(NOW));
    }

    #[test]
    fn grants_short_reads_when_consumers_are_many() {
        let budget = ReadAheadBudget::new(8 * MIB);
        let leases: Vec<_> = (0..40).filter_map(|_| budget.lease(MIB, usize::MAX, true, NOW)).collect();
        assert_eq!(leases.len(), 40);
        assert!(budget.used() < 24 * MIB);
        assert!(budget.is_crowded(NOW) && !budget.is_crowded(NOW + SCARCE_FOR));
    }
}
