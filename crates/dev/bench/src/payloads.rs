//! The values of records.

use crate::produce::mixed;

/// Size in bytes of the data from which varied values are cut. Batches are smaller, so none repeats a value.
const VARIED: usize = 4 << 20;
/// Varied data has this many random bytes, and then as many known ones.
const RUN: usize = 32;

/// An endless sequence of values with one size.
pub struct Payloads {
    data: Vec<u8>,
    size: usize,
}

impl Payloads {
    /// Returns one value again and again.
    pub fn equal(size: usize) -> Self {
        Self { data: (0..size).map(|i| (i * 31 % 251) as u8).collect(), size }
    }

    /// Returns values that LZ4 compresses to a little over half of their size.
    pub fn varied(size: usize) -> Self {
        let byte = |i: usize| if (i / RUN) & 1 == 0 { mixed(mixed(i as u64)) as u8 } else { (i % RUN) as u8 };
        Self { data: (0..VARIED + size).map(byte).collect(), size }
    }

    /// Returns the value of the record with this number.
    pub fn get(&self, number: u64) -> &[u8] {
        let start = number as usize * self.size % (self.data.len() - self.size + 1);
        &self.data[start..start + self.size]
    }
}
