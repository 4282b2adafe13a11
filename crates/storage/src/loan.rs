//! Counts cached bytes that readers hold. A response keeps its batches in memory after their eviction, for as
//! long as its client does not read.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;

/// Size in bytes from which a read counts. Smaller ones fit into a socket.
const COUNTED_MIN: usize = 8 << 10;

/// The reads of one tail cache that are still in use.
#[derive(Debug)]
pub(crate) struct Loans {
    lent: Arc<AtomicUsize>,
    /// Maximum bytes of all these reads. Further ones use the segment file.
    limit: usize,
}

/// The last part of a read, with the size of the whole read.
struct Loan {
    last: Bytes,
    bytes: usize,
    lent: Arc<AtomicUsize>,
}

impl Loans {
    pub(crate) fn new(limit: usize) -> Self {
        Self { lent: Arc::default(), limit }
    }

    /// Counts the `bytes` of a read until its `last` part is dropped. False if they exceed the limit.
    pub(crate) fn lend(&self, last: &mut Bytes, bytes: usize) -> bool {
        if bytes < COUNTED_MIN {
            return true;
        }
        let before = self.lent.fetch_add(bytes, Ordering::Relaxed);
        *last = Bytes::from_owner(Loan { last: std::mem::take(last), bytes, lent: Arc::clone(&self.lent) });
        before + bytes <= self.limit
    }
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.last
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.lent.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_reads_while_earlier_ones_hold_the_limit() {
        let loans = Loans::new(100_000);
        let read = |bytes| {
            let mut part = Bytes::from(vec![7; bytes]);
            loans.lend(&mut part, bytes).then_some(part)
        };
        let first = read(60_000).expect("fits");
        assert!(first[..] == [7; 60_000]);
        assert!(read(60_000).is_none() && read(40_000).is_some());
        drop(first);
        assert!(read(100_000).is_some());
    }
}
