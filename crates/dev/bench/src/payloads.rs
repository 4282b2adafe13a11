//! Generates record values.

use crate::produce::hash;

/// Size in bytes of the buffer from which varied values are sliced. It is larger than any batch, so no batch
/// contains a value twice.
const VARIED: usize = 4 << 20;
/// Varied data alternates between this many random bytes and this many predictable ones.
const RUN: usize = 32;

/// An endless sequence of values of the same size.
pub struct Payloads {
    data: Vec<u8>,
    size: usize,
}

impl Payloads {
    /// Returns a sequence that repeats a single value.
    pub fn equal(size: usize) -> Self {
        Self { data: (0..size).map(|i| (i * 31 % 251) as u8).collect(), size }
    }

    /// Returns values that LZ4 compresses to a little over half of their size.
    pub fn varied(size: usize) -> Self {
        let byte = |i: usize| if (i / RUN) & 1 == 0 { hash(hash(i as u64)) as u8 } else { (i % RUN) as u8 };
        Self { data: (0..VARIED + size).map(byte).collect(), size }
    }

    /// Returns the value of the record with this number.
    pub fn get(&self, number: u64) -> &[u8] {
        let start = number as usize * self.size % (self.data.len() - self.size + 1);
        &self.data[start..start + self.size]
    }
}
