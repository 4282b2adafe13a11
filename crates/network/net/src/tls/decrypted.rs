//! Decrypted data on its way to the reader of a connection.

/// Decrypted data that did not fit into the reader's buffer.
#[derive(Default)]
pub(super) struct Decrypted {
    data: Vec<u8>,
    /// Length of the start of `data` that was read.
    taken: usize,
    /// True if the client sends no more data.
    pub(super) ended: bool,
}

impl Decrypted {
    /// Returns the number of bytes that wait.
    pub(super) fn len(&self) -> usize {
        self.data.len() - self.taken
    }

    /// Copies data to `out` as far as it fits, and keeps the rest. `out` then is the part that is still free.
    pub(super) fn pass(&mut self, data: &[u8], out: &mut &mut [u8]) {
        let fits = if self.data.is_empty() { data.len().min(out.len()) } else { 0 };
        let (filled, free) = std::mem::take(out).split_at_mut(fits);
        filled.copy_from_slice(&data[..fits]);
        *out = free;
        self.data.extend_from_slice(&data[fits..]);
    }

    /// Moves bytes that wait into `out`. Returns their number.
    pub(super) fn take(&mut self, out: &mut [u8]) -> usize {
        let count = self.len().min(out.len());
        out[..count].copy_from_slice(&self.data[self.taken..self.taken + count]);
        self.taken += count;
        if self.len() == 0 {
            // An idle connection should hold no memory.
            self.data = Vec::new();
            self.taken = 0;
        }
        count
    }
}
