//! The local copy of the metadata log, its snapshots, and the image that results from them.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

use anyhow::{Context, Result};
use bytes::Bytes;
use ottla_codec::DecodeError;
use ottla_metadata::{Image, records};
use ottla_metrics::Counter;
use ottla_raft::{
    Membership, MetadataLog, RaftError, SegmentLog, SnapshotId, checkpoint,
    observer::{LogEnd, truncation_offset},
};
use ottla_records::{Batch, batches_lenient};
use ottla_types::{LeaderEpoch, Millis, Offset};
use tracing::{info, warn};

/// The result of validating data from a controller. The error says why the data was rejected, in which case
/// it is not stored. Failures of this node's disk are reported separately.
pub(super) type ValidationResult = Result<(), String>;

/// An observer's files, and the image that is built from them.
pub(super) struct ObserverStore {
    log: SegmentLog,
    dir: PathBuf,
    applied: AppliedState,
    snapshot: Option<SnapshotId>,
    /// The bytes received so far of a snapshot that is being downloaded.
    download: Vec<u8>,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    snapshot_bytes: u64,
    /// Bytes that were applied since the newest snapshot.
    since_snapshot: u64,
    /// Bytes written to the log since it was last synced.
    unsynced: usize,
}

/// State after the committed batches before offset `next`.
#[derive(Default)]
struct AppliedState {
    image: Image,
    /// State of the quorum, which each snapshot contains.
    quorum: Membership,
    /// First offset that is not applied.
    next: Offset,
    /// Counts the records that this node cannot read.
    errors: Arc<Counter>,
}

/// Maximum number of records in one batch of a snapshot.
const SNAPSHOT_BATCH: usize = 1000;

/// Number of appended bytes after which the log is synced. If the machine crashes, the node fetches the lost
/// records again.
const SYNC_BYTES: usize = 1 << 20;

impl ObserverStore {
    /// Loads the newest intact snapshot into the image. The records after it are not applied until a
    /// controller has sent the high watermark, because they may be uncommitted.
    pub(super) fn open(log: SegmentLog, snapshot_bytes: u64, errors: Arc<Counter>) -> Result<Self> {
        let dir = log.path();
        let applied = AppliedState { errors, ..AppliedState::default() };
        let mut store = Self {
            applied,
            snapshot: None,
            download: Vec::new(),
            snapshot_bytes,
            since_snapshot: 0,
            unsynced: 0,
            dir,
            log,
        };
        store.load_snapshot()?;
        if store.log.start() > store.applied.next {
            warn!(
                "The metadata log starts at offset {} without a snapshot. This node fetches the log again",
                store.log.start()
            );
            store.log.reset(store.applied.next)?;
        }
        store.truncate_at_corruption()?;
        Ok(store)
    }

    /// Truncates the log at the first corrupt batch, so that the node fetches the remainder again.
    fn truncate_at_corruption(&mut self) -> Result<()> {
        let mut next = self.applied.next;
        let start = self.log.start();
        let read = self.log.read(next, &mut |batch| {
            let corrupt = |why: String| RaftError::Corrupt { offset: next, why };
            batch.verify_crc().map_err(|error| corrupt(error.to_string()))?;
            if batch.header.next_offset() <= next {
                return Err(corrupt("offsets decrease".into()));
            }
            if batch.header.base_offset > next.max(start) {
                return Err(corrupt("a segment is missing or truncated".into()));
            }
            next = batch.header.next_offset();
            Ok(())
        });
        match read {
            Ok(()) => Ok(()),
            Err(RaftError::Corrupt { offset, why }) => {
                warn!(
                    "The metadata log is corrupt at offset {offset} ({why}). This node fetches it again \
                     from there"
                );
                self.log.truncate(offset).context("Truncating the corrupt metadata log")
            }
            Err(error) => Err(error.into()),
        }
    }

    /// See [`SegmentLog::stopping`].
    pub(super) fn stopping(&self) -> Arc<AtomicBool> {
        self.log.stopping()
    }

    /// Returns the end of the log.
    pub(super) fn end(&self) -> LogEnd {
        let epochs = self.log.reader().epochs();
        let epoch = epochs.last().map(|(epoch, _)| *epoch).or(self.snapshot.map(|id| id.epoch)).unwrap_or(0);
        LogEnd { offset: self.log.end(), epoch }
    }

    /// Returns the image of the applied records.
    pub(super) fn image(&self) -> &Image {
        &self.applied.image
    }

    /// Returns the `kraft.version` of the applied records.
    pub(super) fn kraft_version(&self) -> i16 {
        self.applied.quorum.kraft_version
    }

    /// Appends batches from a leader, skipping incomplete ones and those that are already in the log.
    pub(super) fn append(&mut self, records: Bytes) -> Result<ValidationResult> {
        let mut stamped = Vec::new();
        let mut end = self.log.end();
        for batch in batches_lenient(records) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(e) => return Ok(Err(format!("The controller sent a batch that cannot be read: {e}"))),
            };
            if batch.header.next_offset() <= end {
                continue;
            }
            if let Err(e) = batch.verify_crc() {
                return Ok(Err(format!("The controller sent a corrupt batch: {e}")));
            }
            if batch.header.base_offset != end {
                let base = batch.header.base_offset;
                return Ok(Err(format!("The controller sent a batch with offset {base} instead of {end}")));
            }
            end = batch.header.next_offset();
            self.unsynced += batch.header.size_in_bytes();
            stamped.push(batch.stamped());
        }
        if !stamped.is_empty() {
            self.log.append(&stamped)?;
        }
        if self.unsynced >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(Ok(()))
    }

    /// Applies the records below the high watermark. Returns true if the image has changed.
    pub(super) fn apply_to(&mut self, high_watermark: Offset) -> Result<bool> {
        let Self { log, applied, since_snapshot, .. } = self;
        let before = applied.next;
        let recreations = applied.image.removed_topics.recreations();
        if before >= high_watermark.min(log.end()) {
            return Ok(false);
        }
        let read = log.read(before, &mut |batch| {
            if batch.header.next_offset() > high_watermark {
                return Err(RaftError::ReadStopped);
            }
            *since_snapshot += batch.header.size_in_bytes() as u64;
            applied
                .replay(&batch, batch.header.partition_leader_epoch)
                .map_err(|why| RaftError::InvalidRecords { offset: batch.header.base_offset, why })
        });
        match read {
            Err(RaftError::ReadStopped) => {}
            read => read?,
        }
        // If a deleted topic was recreated with its old id, a snapshot is due immediately, because Kafka
        // loses the topic if it replays the deletion and the recreation together.
        let has_recreated_topic = self.applied.image.removed_topics.recreations() != recreations;
        let is_due = has_recreated_topic || self.since_snapshot > self.snapshot_bytes;
        if is_due && self.applied.image.open_transaction.is_none() {
            self.write_snapshot()?;
        }
        Ok(self.applied.next != before)
    }

    /// Writes a snapshot of the applied records, and deletes the segments before it.
    fn write_snapshot(&mut self) -> Result<()> {
        let AppliedState { image, quorum, next, .. } = &self.applied;
        let id = SnapshotId { end_offset: *next, epoch: image.position.epoch };
        // Use the timestamp of the last record instead of the current time, so that the same records always
        // produce the same snapshot.
        let at: Millis = image.position.timestamp;
        let entries = image.snapshot();
        let batches = entries.chunks(SNAPSHOT_BATCH).map(|entries| records::encode(entries, at));
        let batches = batches.collect::<Result<Vec<_>, _>>();
        let batches = batches.map_err(|why| RaftError::InvalidRecords { offset: id.end_offset, why })?;
        self.log.sync()?;
        self.since_snapshot = 0;
        if !self.write_snapshot_file(id, &checkpoint::assemble(quorum, batches, at, at))? {
            return Ok(());
        }
        self.log.advance_start(id.end_offset)?;
        self.snapshot = Some(id);
        info!("Wrote the metadata snapshot {}-{}", id.end_offset, id.epoch);
        Ok(())
    }

    /// Truncates the log where it diverges from the leader's log, in which `epoch` ends at offset `end`.
    pub(super) fn truncate(&mut self, epoch: LeaderEpoch, end: Offset) -> Result<ValidationResult> {
        let log_end = self.log.end();
        let to = truncation_offset(&self.log.reader().epochs(), log_end, epoch, end);
        if to < self.applied.next {
            return Ok(Err(format!(
                "The controller's log differs from this node's committed records below offset {}. In the \
                 controller's log, epoch {epoch} ends at offset {end}",
                self.applied.next
            )));
        }
        // If this truncation removed no record, the leader's next response would be the same. To avoid an
        // endless loop, remove all unapplied records and fetch them again.
        let to = if to >= log_end { self.applied.next.max(self.log.start()) } else { to };
        info!(
            "Truncating the metadata log from offset {log_end} to {to}: the leader's epoch {epoch} ends at {end}"
        );
        Ok(Ok(self.log.truncate(to)?))
    }

    /// Writes a snapshot's file. Returns false on a full disk.
    fn write_snapshot_file(&self, id: SnapshotId, batches: &[Bytes]) -> Result<bool> {
        Ok(checkpoint::write_if_space(&self.dir, batches, || checkpoint::write(&self.dir, id, batches))?)
    }

    /// Begins the download of a snapshot.
    pub(super) fn begin_snapshot(&mut self, id: SnapshotId) {
        info!("Fetching the metadata snapshot {}-{}", id.end_offset, id.epoch);
        self.download.clear();
    }

    /// Appends bytes to the snapshot that is being downloaded. Once it is complete, it replaces the image and
    /// the log.
    pub(super) fn append_to_snapshot(
        &mut self,
        id: SnapshotId,
        bytes: &[u8],
        last: bool,
    ) -> Result<ValidationResult> {
        self.download.extend_from_slice(bytes);
        if !last {
            return Ok(Ok(()));
        }
        let snapshot_file = Bytes::from(std::mem::take(&mut self.download));
        let parsed = checkpoint::parse(snapshot_file.clone()).map_err(anyhow::Error::from);
        let applied = match parsed.and_then(|batches| self.applied.restored(&batches, id)) {
            Ok(applied) => applied,
            Err(e) => return Ok(Err(format!("The controller sent a snapshot that cannot be read: {e}"))),
        };
        // If the disk is too full for the file, the node fetches a snapshot again at its next startup.
        self.write_snapshot_file(id, &[snapshot_file])?;
        self.log.reset(id.end_offset)?;
        self.applied = applied;
        self.snapshot = Some(id);
        self.since_snapshot = 0;
        Ok(Ok(()))
    }

    /// Loads the newest intact snapshot, if there is one, and renames any corrupt ones that are newer.
    fn load_snapshot(&mut self) -> Result<()> {
        while let Some(id) = checkpoint::newest(&self.dir)? {
            let batches = match checkpoint::read(&self.dir, id) {
                Err(RaftError::CorruptSnapshot { why, .. }) => {
                    checkpoint::quarantine(&self.dir, id, &why)?;
                    continue;
                }
                read => read?,
            };
            let applied = self.applied.restored(&batches, id);
            self.applied =
                applied.with_context(|| format!("Reading the snapshot {}", id.path(&self.dir).display()))?;
            self.snapshot = Some(id);
            // The node may have stopped after it stored a leader's snapshot, but before it reset the log.
            let end = self.end();
            if end.offset < id.end_offset || end.epoch < id.epoch {
                self.log.reset(id.end_offset)?;
            }
            break;
        }
        Ok(())
    }

    /// Syncs new records, unless the process is out of file descriptors.
    pub(super) fn try_sync(&mut self) -> Result<()> {
        if self.unsynced > 0 && self.log.try_sync()? {
            self.unsynced = 0;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<()> {
        self.unsynced = 0;
        Ok(self.log.sync()?)
    }
}

impl AppliedState {
    /// Returns the state in a snapshot.
    fn restored(&self, batches: &[Batch], id: SnapshotId) -> Result<Self> {
        let mut applied = Self { errors: self.errors.clone(), ..Self::default() };
        for batch in batches {
            applied.replay(batch, id.epoch).map_err(anyhow::Error::msg)?;
        }
        applied.image.end_snapshot(id.end_offset, id.epoch);
        applied.next = id.end_offset;
        Ok(applied)
    }

    /// Applies a batch to the image and to the quorum's state. Records that only a newer release knows are
    /// skipped.
    fn replay(&mut self, batch: &Batch, epoch: LeaderEpoch) -> Result<(), String> {
        let mut skipped = |error: &DecodeError| {
            warn!("Skipping a record of the metadata log that a newer release wrote: {error}");
            self.errors.add(1);
        };
        self.quorum.apply_batch(batch)?;
        for entry in records::decode_known(batch, epoch, &mut skipped)? {
            self.image.apply(&entry);
        }
        // A batch can have fewer records than offsets.
        self.image.position.offset = batch.header.last_offset();
        self.next = batch.header.next_offset();
        Ok(())
    }
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
