//! Limits the bytes that wait in the page cache between verification and response (docs/adr/0050).
//!
//! In a small container, the kernel would otherwise evict such pages, and read them a second time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

/// Bytes that a read may have even if less of the budget is left. Shorter reads would waste disk operations.
pub(crate) const MIN_READ: usize = 1 << 20;

/// Bytes that a read may have while twice the budget is in use. Many consumers would otherwise evict each
/// other's pages. Cloud disks count this size as one operation.
const CROWDED_READ: usize = 256 << 10;

/// Time after the budget was used up, during which no bytes are read before a client asks for them.
const SCARCE_FOR: Duration = Duration::from_secs(10);

/// The budget of all log dirs. No read waits for it: a response is shorter instead.
#[derive(Debug)]
pub struct ReadAhead {
    limit: usize,
    used: AtomicUsize,
    /// Monotonic time until which the budget is scarce.
    scarce_until: Mutex<Duration>,
}

/// Bytes of the budget. They return when this value is dropped.
#[derive(Debug)]
pub struct Lease {
    budget: Arc<ReadAhead>,
    bytes: usize,
}

impl ReadAhead {
    /// Creates a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), scarce_until: Mutex::default() })
    }

    /// Returns the leased bytes. Each response can exceed the limit by up to 1 MiB.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Leases up to `wanted` bytes, as if the limit were at most `most`. Returns `None` if no byte is left,
    /// unless the read `must_advance`.
    pub(crate) fn lease(
        self: &Arc<Self>,
        wanted: usize,
        most: usize,
        must_advance: bool,
        now: Duration,
    ) -> Option<Lease> {
        let granted = |used: usize| {
            let left = self.limit.min(most).saturating_sub(used);
            let least = if used / 2 > self.limit { CROWDED_READ } else { MIN_READ };
            (left > 0 || must_advance).then(|| wanted.min(left.max(least)))
        };
        let add = |used| Some(used + granted(used)?);
        let (Ok(used) | Err(used)) = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        if used.saturating_add(wanted) > self.limit {
            *self.scarce_until.lock() = now + SCARCE_FOR;
        }
        Some(Lease { bytes: granted(used)?, budget: Arc::clone(self) })
    }

    /// True if reads have lately wanted more than the limit. Bytes that the kernel reads ahead would then be
    /// evicted before their turn.
    pub(crate) fn is_scarce(&self, now: Duration) -> bool {
        now < *self.scarce_until.lock()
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
        let budget = ReadAhead::new(5 * MIB);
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
    }

    #[test]
    fn grants_short_reads_when_consumers_are_many() {
        let budget = ReadAhead::new(8 * MIB);
        let leases: Vec<_> = (0..40).filter_map(|_| budget.lease(MIB, usize::MAX, true, NOW)).collect();
        assert_eq!(leases.len(), 40);
        assert!(budget.used() < 24 * MIB);
    }
}
