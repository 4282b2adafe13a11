//! Malicious requests. The process must keep running and serve an ordinary client meanwhile, and its memory
//! must stay within a small multiple of the bytes sent.

mod bombs;
mod declared_lengths;
mod mutations;
mod pressure;
mod repeats;
mod versions;

/// Random numbers that are the same in every run.
pub(crate) struct Random(u64);

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed | 1)
    }

    pub(crate) fn next(&mut self) -> u32 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as u32
    }
}
