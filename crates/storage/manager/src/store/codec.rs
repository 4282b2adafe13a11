//! Fixed-width little-endian numbers for values in the store.

use ottla_types::{LeaderEpoch, Offset};

/// Reads numbers from the front of a byte slice. Every method returns `None` if too few bytes are left.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads a count of items that have at least `width` bytes each. Returns `None` if too few bytes are left
    /// for these items, so that a corrupt count cannot cause a large allocation.
    pub(crate) fn count(&mut self, width: usize) -> Option<usize> {
        let count = usize::try_from(self.u32()?).ok()?;
        (count.checked_mul(width)? <= self.0.len()).then_some(count)
    }

    /// Reads leader epochs with their start offsets.
    pub(crate) fn epochs(&mut self) -> Option<Vec<(LeaderEpoch, Offset)>> {
        (0..self.count(12)?).map(|_| Some((self.u32()?.cast_signed(), self.i64()?))).collect()
    }
}

/// Appends a count in the format of [`Reader::count`].
pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&u32::try_from(count).expect("fewer than four billion items").to_le_bytes());
}

/// Appends leader epochs in the format of [`Reader::epochs`].
pub(crate) fn put_epochs(out: &mut Vec<u8>, epochs: &[(LeaderEpoch, Offset)]) {
    put_count(out, epochs.len());
    for (epoch, start) in epochs {
        out.extend_from_slice(&epoch.to_le_bytes());
        out.extend_from_slice(&start.to_le_bytes());
    }
}
