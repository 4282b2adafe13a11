//! Serves the metadata log of this controller to observers, with its snapshots.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt,
    sync::Arc,
};

use bytes::Bytes;
use ottla_net::FramePart;
use ottla_raft::{SnapshotId, Status, checkpoint};
use ottla_router::{MetadataLogView, SnapshotChunk};
use ottla_storage::{LogReader, ReadError, SliceChunk as Stored};
use ottla_types::{LeaderEpoch, Offset};
use smallvec::SmallVec;
use tokio::sync::watch;

/// A read-only view of the metadata log, which serves only its committed records.
pub(crate) struct MetadataView {
    pub(crate) log: Arc<LogReader>,
    pub(crate) status: watch::Receiver<Status>,
}

impl MetadataLogView for MetadataView {
    fn start(&self) -> Offset {
        self.log.log_start()
    }

    fn end(&self) -> Offset {
        self.log.log_end()
    }

    fn high_watermark(&self) -> Offset {
        self.status.borrow().high_watermark
    }

    fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.log.epochs()
    }

    fn read(&self, from: Offset, max_bytes: usize) -> io::Result<SmallVec<FramePart, 2>> {
        let end = self.high_watermark();
        if from >= end {
            return Ok(SmallVec::new());
        }
        // `true` returns the first batch even if it is larger than `max_bytes`.
        let read = self.log.read(from, max_bytes, end, true).map_err(|error| match error {
            ReadError::OutOfRange { .. } => {
                io::Error::new(ErrorKind::NotFound, "the offset is not in the log")
            }
            error => io::Error::other(error.to_string()),
        })?;
        Ok(read
            .parts
            .into_iter()
            .map(|part| match part {
                Stored::Memory(bytes) => FramePart::Bytes(bytes),
                Stored::File { file, offset, len } => FramePart::File { file, offset, len },
            })
            .collect())
    }

    fn latest_snapshot(&self) -> Option<SnapshotId> {
        checkpoint::newest(&self.log.path())
            .inspect_err(|error| tracing::warn!("Cannot list the metadata snapshots: {error}"))
            .ok()
            .flatten()
    }

    fn snapshot(&self, id: SnapshotId, position: u64, max_bytes: usize) -> io::Result<Option<SnapshotChunk>> {
        let file = match File::open(id.path(&self.log.path())) {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e),
        };
        let size = file.metadata()?.len();
        let left = usize::try_from(size.saturating_sub(position)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(max_bytes)];
        file.read_exact_at(&mut bytes, position)?;
        Ok(Some(SnapshotChunk { size, bytes: Bytes::from(bytes) }))
    }
}
