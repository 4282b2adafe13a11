//! The log of one partition on a simulated disk: batches in segment files, behind a page cache.
//!
//! The log tracks which batches are really on disk, but only the oracle and the fault injection use that
//! knowledge. The broker sees only its recovery point, which may be wrong.

mod compaction;
mod corruption;
mod faults;
mod journal;
mod recovery;
mod salvage;
mod tiers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use ottla_storage_core::{
    BatchInfo, EpochEnd, LeaderEpochs, ProducerTable, TransactionEnd,
    recovery::{KnownOutcomes, LogLoss},
    retention::RetentionSegment,
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

pub(crate) use compaction::CompactionState;
pub(crate) use corruption::Corruption;

/// Number of records after which a new segment begins.
const SEGMENT_RECORDS: Offset = 8;

/// The records of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// A producer's values, numbered by the producer.
    Values(Vec<u64>),
    /// Copies of records in a transaction: the number of the transaction, and partition and offset of each
    /// original.
    Copies { transaction: u64, from: Vec<(i32, Offset)> },
    /// The dead letters of records in one partition of the share group's topic.
    DeadLetters { source: TopicPartitionId, offsets: Vec<Offset> },
    /// A coordinator's records: keys and values.
    Records(Vec<(Bytes, Option<Bytes>)>),
    /// The marker that ends a transaction.
    End(TransactionEnd),
}

/// A record batch.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The batch as the partition core sees it.
    pub(crate) info: BatchInfo,
    /// The partition that the batch was written for.
    pub(crate) tp: TopicPartitionId,
    /// The epoch of the leader that appended the batch.
    pub(crate) leader_epoch: LeaderEpoch,
    /// A number that identifies the batch's content. It is unique to each batch that a client builds, and a
    /// retry has the same number.
    pub(crate) content_id: u64,
    pub(crate) payload: Arc<Payload>,
    pub(crate) stored: CompactionState,
}

impl Batch {
    /// Returns a batch that no leader has appended yet.
    pub(crate) fn new(
        metadata: BatchInfo,
        tp: TopicPartitionId,
        content: u64,
        payload: Arc<Payload>,
    ) -> Self {
        Self {
            info: metadata,
            tp,
            leader_epoch: -1,
            content_id: content,
            payload,
            stored: CompactionState::Whole,
        }
    }

    /// Returns the transaction's outcome, if this batch is a marker.
    pub(crate) fn end(&self) -> Option<TransactionEnd> {
        if let Payload::End(end) = &*self.payload { Some(*end) } else { None }
    }

    /// True if the batch has an offset, but no record.
    pub(crate) fn is_empty(&self) -> bool {
        *self.payload == Payload::Values(Vec::new())
    }

    /// Returns the record at `offset`, if this batch has it.
    pub(crate) fn entry(&self, offset: Offset) -> Option<RecordId> {
        let leader_epoch = self.leader_epoch;
        let content = self.content_id;
        let index = offset - self.info.base_offset;
        let has_record = index >= 0 && offset <= self.info.last_offset && !self.is_placeholder();
        has_record.then_some(RecordId { leader_epoch, content, index })
    }
}

/// Identifies one record, to compare two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordId {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) content: u64,
    pub(crate) index: Offset,
}

impl RecordId {
    /// Represents an offset that has no record.
    pub(crate) const GAP: Self = Self { leader_epoch: -1, content: 0, index: -1 };
}

/// A segment's file. It has the batches from `base` to `end`.
#[derive(Clone, Copy, Debug)]
struct SegmentFile {
    base: Offset,
    end: Offset,
    /// True if the last batch is followed by bytes that are not a valid batch.
    is_torn: bool,
}

/// A partition's log on one disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// All batches. Deleted batches stay in this list, because real logs keep a snapshot of their producers.
    batches: Vec<Batch>,
    /// The local log start.
    start: Offset,
    /// The log start, if it is before the local one.
    remote_start: Option<Offset>,
    /// The offset at which the log was started from remote storage, and the producer state at that offset.
    head: Option<(Offset, ProducerTable)>,
    end: Offset,
    epochs: LeaderEpochs,
    files: Vec<SegmentFile>,
    /// Base offsets of the batches that the next sync writes.
    dirty: BTreeSet<Offset>,
    /// Base offsets of the batches whose sync failed. Their pages look clean, but no sync writes them.
    failed_sync: BTreeSet<Offset>,
    /// Corrupt batches, by last offset. `batches` keeps their original content for the oracle.
    pub(crate) corruption: BTreeMap<Offset, Corruption>,
    /// The broker believes that all records before this offset are synced.
    recovery_point: Offset,
    journal: journal::Journal,
    /// The checkpointed recovery point, which the next startup reads.
    checkpoint: Option<Offset>,
    /// The stored producer snapshot. It is set only between a loss of files and the next startup.
    outcomes: Option<KnownOutcomes>,
    /// The producer state before the last loss of files. Only an injected bug reads it.
    pub(crate) producers_before_loss: Option<Box<ProducerTable>>,
    /// Producer ids and epochs whose transactions a salvage has aborted because it had no snapshot. Later
    /// snapshots repeat that guessed outcome.
    guessed: BTreeSet<(i64, i16)>,
    /// The last record that a failure has destroyed at each offset. Only the oracle reads it.
    pub(crate) destroyed: BTreeMap<Offset, RecordId>,
    /// The persisted record of a loss of synced records.
    pub(crate) loss: Option<LogLoss>,
    /// If recovery has refused to open the log, its untouched files. This log is then an empty placeholder.
    closed: Option<Box<Self>>,
    /// The intact batches in `-stray` directories.
    stray_batches: Vec<Batch>,
    /// The last epoch and the end offset of the old log that a resync is replacing.
    pub(crate) old_end: Option<EpochEnd>,
    /// True once the log has passed the scrub for a reassignment.
    pub(crate) is_scrubbed: bool,
    /// True if the operator has requested a salvage, which the next startup performs.
    has_consent: bool,
    /// The end of the last compaction.
    pub(crate) cleaned_to: Offset,
    /// `replication-offset-checkpoint`.
    high_watermark: Offset,
}

impl Log {
    pub(crate) fn start(&self) -> Offset {
        self.remote_start.unwrap_or(self.start)
    }

    /// Returns the records from `from` on that can be read from the local log start without a gap.
    pub(crate) fn entries_from(&self, from: Offset) -> Vec<(Offset, RecordId)> {
        let entries = (self.start..self.end).map_while(|offset| Some((offset, self.entry(offset)?)));
        let is_stored =
            |offset| self.batch_at(offset).is_some_and(|it| it.stored_offsets().contains(&offset));
        entries.filter(|(offset, _)| *offset >= from && is_stored(*offset)).collect()
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    pub(crate) fn checkpoint_recovery_point(&mut self) {
        self.checkpoint = Some(self.recovery_point);
    }

    /// Returns the offset before which all records would really survive a power failure.
    pub(crate) fn durable_end(&self) -> Offset {
        self.dirty
            .iter()
            .find(|base| !self.journal.has(**base))
            .into_iter()
            .chain(self.failed_sync.first())
            .fold(self.end, |end, base| end.min(*base))
    }

    pub(crate) fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(crate) fn checkpoint_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark;
    }

    pub(crate) fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.epochs.assign(epoch, start);
    }

    pub(crate) fn append(&mut self, batch: Batch) {
        assert!(batch.info.base_offset >= self.end, "batches are appended at the log end");
        if !batch.is_removed() {
            self.epochs.assign(batch.leader_epoch, batch.info.base_offset);
        }
        // A real follower never receives a batch that compaction has removed, so it cannot roll a segment
        // after one.
        let is_in_gap = self.batches.last().is_some_and(Batch::is_removed);
        let base = self.end;
        let end = batch.info.last_offset + 1;
        match self.files.last_mut().filter(|file| is_in_gap || file.end - file.base < SEGMENT_RECORDS) {
            Some(file) => file.end = end,
            None => self.files.push(SegmentFile { base, end, is_torn: false }),
        }
        self.end = end;
        self.dirty.insert(batch.info.base_offset);
        self.batches.push(batch);
    }

    /// Deletes the records before `offset`. As in `ottla-storage`, the new log start is synced.
    pub(crate) fn advance_start(&mut self, offset: Offset) {
        self.start = self.start.max(offset);
        self.remote_start =
            self.remote_start.map(|start| start.max(offset)).filter(|start| *start < self.start);
        self.sync_to(offset);
        self.failed_sync.retain(|base| *base >= offset);
        self.corruption.retain(|last, _| *last >= offset);
        self.files.retain(|file| file.end > offset);
        self.epochs.advance_start(offset);
    }

    /// Removes all records. The next one gets `offset`.
    pub(crate) fn reset_to(&mut self, offset: Offset) {
        let recovery_point = offset;
        let checkpoint = Some(offset);
        let loss = self.loss;
        let Self { stray_batches, old_end, .. } = std::mem::take(self);
        *self = Self {
            start: offset,
            end: offset,
            recovery_point,
            checkpoint,
            loss,
            stray_batches,
            old_end,
            ..Self::default()
        };
    }

    /// Returns the batches that are not deleted, each as a segment of one byte.
    pub(crate) fn segments(&self) -> Vec<RetentionSegment> {
        let first = self.batches.partition_point(|batch| batch.info.last_offset < self.start);
        let segment = |Batch { info: metadata, .. }: &Batch| RetentionSegment {
            base: metadata.base_offset,
            size: 1,
            newest: metadata.max_timestamp,
        };
        self.batches[first..].iter().map(segment).collect()
    }

    /// Removes all batches that end at `offset` or later, and the epochs that begin there. As in
    /// `ottla-storage`, the truncation is synced at once.
    pub(crate) fn truncate_to(&mut self, offset: Offset) {
        if offset >= self.end {
            return self.epochs.truncate_to(offset);
        }
        self.leave_journal_to_truncate(offset);
        self.forget(offset..Offset::MAX);
        self.head = self.head.take().filter(|(start, _)| *start <= offset);
        self.start = self.start.min(offset);
        self.end = offset;
        self.files.retain(|file| file.base < offset);
        if let Some(last) = self.files.last_mut() {
            last.end = last.end.min(offset);
            last.is_torn = false;
        }
        self.recovery_point = self.recovery_point.min(offset);
        self.checkpoint_recovery_point();
        self.high_watermark = self.high_watermark.min(offset);
        self.cleaned_to = self.cleaned_to.min(offset);
        self.epochs.truncate_to(offset);
    }

    /// Removes the batches that end in this range.
    fn forget(&mut self, range: Range<Offset>) {
        for batch in self.batches.extract_if(.., |batch| range.contains(&batch.info.last_offset)) {
            self.dirty.remove(&batch.info.base_offset);
            self.failed_sync.remove(&batch.info.base_offset);
            self.corruption.remove(&batch.info.last_offset);
        }
    }

    /// Writes the dirty pages of the batches that begin before `offset`.
    pub(crate) fn sync_to(&mut self, offset: Offset) {
        self.dirty = self.dirty.split_off(&offset);
        self.recovery_point = self.recovery_point.max(offset.min(self.end));
    }

    /// Syncs all segments but the last one, like the flusher of `ottla-storage`.
    pub(crate) fn sync_rolled(&mut self) {
        self.sync_to(self.files.last().map_or(0, |file| file.base));
    }

    /// Returns a batch that was written for another partition than `tp`.
    pub(crate) fn foreign(&self, tp: TopicPartitionId) -> Option<&Batch> {
        self.batches.iter().find(|batch| batch.tp != tp)
    }

    /// Returns up to `most` whole batches that end before `bound`, starting with the one that contains
    /// `from`.
    pub(crate) fn read(&self, from: Offset, bound: Offset, most: usize) -> Vec<Batch> {
        let first = self.batches.partition_point(|batch| batch.info.last_offset < from);
        let below = self.batches[first..].iter().take_while(|batch| batch.info.last_offset < bound);
        below.take(most).cloned().collect()
    }

    /// Like [`read`](Self::read), but batches that compaction has removed do not count toward `most`, and the
    /// result never ends with one.
    pub(crate) fn read_stored(&self, from: Offset, bound: Offset, most: usize) -> Vec<Batch> {
        let first = self.batches.partition_point(|batch| batch.info.last_offset < from);
        let below = self.batches[first..].iter().take_while(|batch| batch.info.last_offset < bound);
        let last = below.enumerate().filter(|(_, batch)| !batch.is_removed()).take(most).last();
        self.read(from, bound, last.map_or(0, |(at, _)| at + 1))
    }

    pub(crate) fn entry(&self, offset: Offset) -> Option<RecordId> {
        self.batch_at(offset)?.entry(offset)
    }

    pub(crate) fn batch_at(&self, offset: Offset) -> Option<&Batch> {
        let at = self.batches.partition_point(|batch| batch.info.last_offset < offset);
        self.batches.get(at).filter(|batch| batch.entry(offset).is_some())
    }

    /// Rebuilds the producer table, as a broker does at startup.
    pub(crate) fn producers(&self) -> ProducerTable {
        self.producers_before(Offset::MAX)
    }

    fn producers_before(&self, end: Offset) -> ProducerTable {
        let (from, mut producers) = self.head.clone().unwrap_or_default();
        let stored = self.batches.iter().filter(|batch| !batch.is_removed());
        for batch in stored.filter(|batch| (from..end).contains(&batch.info.base_offset)) {
            match batch.stored_end() {
                Some(end) => drop(producers.record_end(&batch.info, end, batch.info.max_timestamp)),
                None => producers.record(&batch.info, batch.info.max_timestamp),
            }
        }
        producers
    }
}

/// Returns a batch as a producer or coordinator builds it. The leader sets its offsets.
pub(crate) fn new_batch_info(producer: (i64, i16, i32), count: i32, at: Millis) -> BatchInfo {
    let (producer_id, epoch, first_sequence) = producer;
    BatchInfo {
        producer_id,
        epoch,
        first_sequence,
        last_sequence: if producer_id < 0 { -1 } else { first_sequence + count - 1 },
        base_offset: 0,
        last_offset: i64::from(count) - 1,
        max_timestamp: at,
        transactional: false,
        control: false,
    }
}
