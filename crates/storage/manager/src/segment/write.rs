//! Writes appends with one vectored write. The pages stay in the page cache (docs/adr/0050).

use std::{
    fs::File,
    io::{self, IoSlice},
};

use ottla_records::StampedBatch;
use rustix::io::{Errno, pwritev};
use smallvec::SmallVec;

/// Maximum number of slices that the kernel accepts per call.
const IOV_MAX: usize = 1024;
/// Page size of the kernel, in bytes.
pub(crate) const PAGE: u64 = 4096;

/// Writes the batches one after the other, beginning at `position`.
pub(crate) fn write_batches(file: &File, mut position: u64, batches: &[StampedBatch]) -> io::Result<()> {
    let mut slices: SmallVec<IoSlice<'_>, 16> = SmallVec::new();
    for batch in batches {
        slices.push(IoSlice::new(&batch.head));
        slices.push(IoSlice::new(&batch.payload));
    }
    let mut left = &mut slices[..];
    while !left.is_empty() {
        match pwritev(file, &left[..left.len().min(IOV_MAX)], position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                position += written as u64;
                IoSlice::advance_slices(&mut left, written);
            }
            Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use bytes::Bytes;
    use ottla_records::{Batch, BatchBuilder};

    use super::*;

    fn batch(bytes: usize) -> StampedBatch {
        let mut builder = BatchBuilder::new(0);
        builder.append(0, None, Some(&vec![7; bytes]), &[]);
        let built: Bytes = builder.build();
        Batch::parse(&built, 0).expect("it was just built").stamp(0, 0)
    }

    #[test]
    fn writes_all_batches_at_the_position() {
        for (position, sizes) in
            [(0, vec![10]), (5, vec![300_000]), (4096, vec![70_000, 1, 200_000]), (4095, vec![1; IOV_MAX])]
        {
            let batches: Vec<StampedBatch> = sizes.iter().map(|size| batch(*size)).collect();
            let expected: Vec<u8> =
                batches.iter().flat_map(|b| b.head.iter().chain(b.payload.iter())).copied().collect();
            let file = tempfile::tempfile().expect("a file");
            write_batches(&file, position, &batches).expect("written");
            let mut found = vec![0; expected.len()];
            file.read_exact_at(&mut found, position).expect("reads all bytes");
            assert!(found == expected, "{sizes:?} at {position}");
        }
    }
}
