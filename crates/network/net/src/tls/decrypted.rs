//! Buffers decrypted data until the connection reads it.

/// Decrypted data that did not fit into the reader's buffer.
#[derive(Default)]
pub(super) struct Decrypted {
    data: Vec<u8>,
    /// Number of bytes at the start of `data` that have already been read.
    taken: usize,
    /// True if the client has closed its side of the TLS session.
    pub(super) ended: bool,
}

impl Decrypted {
    /// Returns the number of buffered bytes.
    pub(super) fn len(&self) -> usize {
        self.data.len() - self.taken
    }

    /// Copies as much of `data` as fits into `out`, and buffers the remainder. Advances `out` past the copied
    /// bytes.
    pub(super) fn pass(&mut self, data: &[u8], out: &mut &mut [u8]) {
        let fits = if self.data.is_empty() { data.len().min(out.len()) } else { 0 };
        let (filled, free) = std::mem::take(out).split_at_mut(fits);
        filled.copy_from_slice(&data[..fits]);
        *out = free;
        self.data.extend_from_slice(&data[fits..]);
    }

    /// Moves buffered bytes into `out`, and returns how many were moved.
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
