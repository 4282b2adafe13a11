//! Decides which batches from another cluster may be appended to a mirrored partition.
//!
//! A mirror copies the batches of a *source* cluster with their original offsets and leader epochs, so the
//! local log must stay a prefix of the source's. But the source is untrusted input, and its log may have been
//! truncated or replaced since the last fetch. The local leader's fetcher therefore keeps a [`Cursor`] for
//! each partition: a fetch position that is valid only until the first error of any kind. A cursor is used in
//! these steps:
//!
//! 1. [`Cursor::align`] finds the *fork*, the offset up to which both logs have the same leader epochs.
//! 2. The first fetch requests the last batch before the fork again, to compare it with the local one. This
//!    detects a different log even at a source without topic ids or meaningful leader epochs.
//! 3. [`Cursor::accept`] validates each response, and returns the batches to append.
//! 4. After the append, [`Cursor::confirm`] updates the partition's [`Progress`], from which its lag is
//!    reported.
//!
//! Deletions at the source never stop the copy, which continues after a gap in the offsets. If the logs
//! differ, the partition fails with a [`MirrorProblem`], and its log stays as it is.

use std::ops::Range;

use bytes::Bytes;
use ottla_mirror_state::MAX_SOURCE_EPOCH;
use ottla_records::{Batch, BatchBuilder, BatchHeader, Codec, batches_lenient};
use ottla_replica_core::MirroredLog;
use ottla_storage_core::EpochEnd;
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{MirrorProblem, Progress, SourceOffsets};

/// Position of the magic byte, which is the same in all batch formats.
const MAGIC_AT: usize = 16;
/// Highest offset accepted from a source. A higher one could overflow later, and is treated as corruption.
const MAX_OFFSET: Offset = Offset::MAX / 2;
/// Maximum number of leader epochs in a log. Replicas keep them in memory, and a source could begin one with
/// each batch. The partition fails at the next one.
const MAX_EPOCHS: usize = 50_000;

/// Reads the header of the first local batch that ends at an offset or later.
type BatchAt<'a> = dyn Fn(Offset) -> Result<Option<BatchHeader>, MirrorProblem> + 'a;

/// The source's log, as ListOffsets and OffsetForLeaderEpoch report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLog {
    /// First offset.
    pub start: Offset,
    /// High watermark.
    pub end: Offset,
    /// The source's end of the last epoch that both logs have. Finding that epoch can take several requests,
    /// see [`next_epoch_to_ask`]. It is [`EpochEnd::UNKNOWN`] if the source does not report it.
    pub epoch_end: EpochEnd,
}

/// Returns the epoch for another OffsetForLeaderEpoch request, if the source has responded to the request for
/// `requested_epoch` with an epoch that the local log lacks. In that case, the logs may diverge before the
/// end of that epoch (KIP-279).
pub fn next_epoch_to_ask(
    local: &MirroredLog,
    requested_epoch: LeaderEpoch,
    source_epoch_end: EpochEnd,
) -> Option<LeaderEpoch> {
    let ours = local.epochs.end_of(source_epoch_end.epoch, local.end).epoch;
    // `ours` is the latest local epoch up to the source's. It must be lower than the requested one too, so
    // that the search ends.
    (0..source_epoch_end.epoch.min(requested_epoch)).contains(&ours).then_some(ours)
}

/// The local metadata and settings that a cursor relies on. If they change, a new cursor is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorParams {
    /// Epoch of this cluster's leader. It must stay above the epochs of the copied batches, so that records
    /// written after a cutover (which makes the topic writable) can be told from mirrored ones.
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch in which the topic became a mirror topic, if it was writable in this cluster before.
    pub start_epoch: Option<LeaderEpoch>,
    /// `delete.retention.ms`, if the topic is compacted and not yet [in doubt](crate::DOUBT).
    pub tombstone_ms: Option<i64>,
    /// The last time, according to the metadata, at which the log had every tombstone of the source. It is
    /// `None` until a formerly writable topic has caught up. See
    /// [`MirroredTopic::complete_at`](ottla_mirror_state::stored::MirroredTopic::complete_at).
    pub complete_at: Option<Millis>,
    /// True if batches from [`Progress::position_limit`] on must wait.
    pub holds_positions: bool,
}

/// The changes to apply to the local log after one fetch response.
#[derive(Debug, Default)]
pub struct AcceptedBatches {
    /// First move the empty log to this offset.
    pub start: Option<Offset>,
    /// The offsets that the source has deleted before they were copied. They may have included the markers of
    /// the open transactions, so these must be aborted first.
    pub skipped: Option<Range<Offset>>,
    /// Then append these.
    pub batches: Vec<Batch>,
    /// The reason why the remaining batches were rejected. It invalidates the cursor.
    pub problem: Option<MirrorProblem>,
}

/// The fetch position of one mirrored partition in its source, with the state that validates the next
/// batches.
#[derive(Clone, Debug)]
pub struct Cursor {
    params: CursorParams,
    /// End of the local log.
    log_end: Offset,
    /// End of the local log at the time when the logs were compared.
    initial_log_end: Offset,
    /// Next offset that is needed from the source.
    next_offset: Offset,
    last_epoch: LeaderEpoch,
    epoch_count: usize,
    last_timestamp: Option<Millis>,
    source: SourceOffsets,
    /// The last common batch, until it has been fetched again from the source and compared.
    to_compare: Option<BatchHeader>,
    /// The offset up to which both logs have the same leader epochs.
    fork: Offset,
    /// True if the log is empty, so that it may be moved to a later offset.
    is_empty: bool,
    /// True if the log is empty, but its leader epochs end with one that the source does not confirm. The log
    /// must then be reset even if its offset is right, because only a reset removes that epoch.
    has_own_epoch: bool,
    /// First offset of the batch that has last had to wait for [`Progress::position_limit`].
    held_at: Option<Offset>,
}

impl Cursor {
    /// Compares the offsets and epochs of both logs, and creates a cursor. `batch_at` reads the header of a
    /// local batch.
    ///
    /// # Errors
    /// The reason why the source's log is not a continuation of the local one.
    pub fn align(
        params: CursorParams,
        local: &MirroredLog,
        source: &SourceLog,
        progress: &Progress,
        batch_at: &BatchAt<'_>,
    ) -> Result<Self, MirrorProblem> {
        if ![0, source.start, source.end, MAX_OFFSET].is_sorted() {
            return Err(MirrorProblem::Waiting("the source has reported invalid offsets".to_owned()));
        }
        let fork = find_fork(local, source)?;
        let last_epoch = local.last_epoch();
        let is_empty = local.start == local.end;
        let last_common = if fork > local.start { batch_at(fork - 1)? } else { None };
        // The last batch before the fork can only be compared if the source still has its last offset.
        let to_compare =
            last_common.filter(|it| it.records_count > 0 && (source.start..fork).contains(&it.last_offset()));
        // A topic that was writable here may have records that the source never had, until some leader has
        // found that the logs agree, or has copied a batch with a later epoch.
        let is_established = progress.source_start.is_some() || params.complete_at.is_some();
        let may_be_own = !is_established && params.start_epoch.is_some_and(|start| last_epoch <= start);
        // A purge by Kafka Streams can leave only the marker of the last transaction.
        let has_records =
            !is_empty && !last_common.is_some_and(|it| it.is_control() && it.base_offset <= local.start);
        // A log forgets the epochs of its deleted records, so the logs may have diverged anywhere before the
        // source's start.
        let is_comparable = to_compare.is_some() || (fork > source.start && source.epoch_end.end_offset >= 0);
        if may_be_own && has_records && !is_comparable {
            return Err(MirrorProblem::Differs(local.start));
        }
        // If there is a batch to compare, a divergence is reported only after that, because a mismatch shows
        // that the logs differ even before the fork.
        if fork < local.end && to_compare.is_none() {
            return Err(MirrorProblem::Differs(fork));
        }
        let has_own_epoch = is_empty && (0..last_epoch).contains(&source.epoch_end.epoch);
        Ok(Self {
            params,
            log_end: local.end,
            initial_log_end: local.end,
            next_offset: local.end.max(source.start),
            last_epoch: if has_own_epoch { -1 } else { last_epoch },
            epoch_count: local.epochs.entries().len(),
            last_timestamp: last_common.map(|last_common| Millis(last_common.max_timestamp)),
            source: SourceOffsets { start: source.start, stable: 0, end: source.end },
            to_compare,
            fork,
            is_empty,
            has_own_epoch,
            held_at: None,
        })
    }

    /// Checks that the first partition with records in a response has a complete batch, which KIP-74
    /// guarantees. Only later partitions may lack one.
    ///
    /// # Errors
    /// [`MirrorProblem::Corrupt`].
    pub fn check_first(&self, records: &Bytes) -> Result<(), MirrorProblem> {
        let truncated = || MirrorProblem::Corrupt(self.fetch_offset(), "it is truncated".to_owned());
        batches_lenient(records.clone()).next().map(drop).ok_or_else(truncated)
    }

    /// Returns the offset for the next fetch.
    pub fn fetch_offset(&self) -> Offset {
        self.to_compare.map_or(self.next_offset, |last| last.last_offset())
    }

    /// True if the next batch still has to wait, so that a fetch is of no use.
    pub fn is_held(&self, progress: &Progress) -> bool {
        self.held_at.is_some_and(|offset| offset >= progress.position_limit.max(self.next_offset))
    }

    /// Returns the end that the local log must have.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Validates the records of a response. If the caller cannot apply the result to the log, it must drop
    /// the cursor.
    pub fn accept(
        &mut self,
        records: &Bytes,
        source: SourceOffsets,
        progress: &mut Progress,
        now: Millis,
    ) -> AcceptedBatches {
        self.source.end = source.end.clamp(0, MAX_OFFSET);
        self.source.stable = source.stable.min(self.source.end);
        progress.last_timestamp = self.last_timestamp;
        let requested_offset = self.next_offset;
        // No tombstone can be missing if the log has no record that the source still has.
        if self.is_empty || requested_offset > self.log_end {
            progress.found_empty_at = Some(now);
        }
        let mut accepted = AcceptedBatches::default();
        let may_miss_tombstone = self.may_miss_tombstone(progress, now);
        let limit = if self.params.holds_positions { progress.position_limit } else { Offset::MAX };
        accepted.problem =
            self.validate_batches(records, may_miss_tombstone, limit, &mut accepted.batches).err();
        // The source would have rejected a fetch below its start, so a higher start is invalid.
        if (0..=self.fetch_offset()).contains(&source.start) {
            self.source.start = source.start;
        }
        let first = accepted.batches.first().map(|batch| batch.header.base_offset);
        // An empty response below the source's end offset may only mean that its read from remote storage is
        // slow.
        if first.is_some() || requested_offset == self.source.end {
            let start = first.map_or(requested_offset, |first| first.min(requested_offset));
            let has_gap = start > self.log_end;
            progress.gaps += u64::from(has_gap);
            // The first copy begins at the source's start, which skips nothing.
            let is_first_copy = self.log_end == 0 && progress.complete_at().is_none();
            accepted.skipped = (has_gap && !is_first_copy).then_some(self.log_end..start);
            if self.is_empty {
                accepted.start = (std::mem::take(&mut self.has_own_epoch) || has_gap).then_some(start);
                self.is_empty = first.is_none();
            } else if has_gap && first.is_none() {
                // The source has no record left. An empty batch gives the log the same end.
                let empty = BatchBuilder::new(start - 1).leader_epoch(self.last_epoch.max(0)).build();
                accepted.batches.extend(Batch::parse(&empty, 0));
            }
            self.log_end = accepted.batches.last().map_or(start, |last| last.header.next_offset());
        }
        accepted
    }

    /// Updates `progress` once all accepted batches are in the log and the source has nothing else to report.
    pub fn confirm(&self, progress: &mut Progress, now: Millis) {
        // A new cursor that has appended nothing yet does not clear an earlier failure, because the batch
        // that caused it may arrive only with the next response.
        let may_fail_again = progress.problem.as_ref().is_some_and(MirrorProblem::is_failure)
            && self.log_end == self.initial_log_end
            && self.log_end < self.source.end;
        if self.to_compare.is_none() && !may_fail_again {
            progress.last_timestamp = self.last_timestamp;
            let source = SourceOffsets { end: self.source.end.max(self.log_end), ..self.source };
            progress.record_reached(self.log_end, source, now);
        }
    }

    /// True if the mirror has been behind for longer than the source keeps a tombstone.
    fn may_miss_tombstone(&self, progress: &Progress, now: Millis) -> bool {
        // After a failback, no time is stored yet. But the source has received the next records after the
        // last local one, so its timestamp is the best estimate.
        let stored = self.params.complete_at.or(self.last_timestamp.filter(|time| *time <= now));
        let since = progress.complete_at().map(|(_, time)| time).max(progress.found_empty_at).max(stored);
        self.params.tombstone_ms.is_some_and(|ms| since.is_none_or(|at| now.since(at) > ms))
    }

    /// Validates the fetched batches in order, and adds them to `batches` until one is rejected. If
    /// `may_miss_tombstone` is true, nothing after a compacted offset is accepted until the doubt is stored.
    fn validate_batches(
        &mut self,
        records: &Bytes,
        may_miss_tombstone: bool,
        limit: Offset,
        batches: &mut Vec<Batch>,
    ) -> Result<(), MirrorProblem> {
        if records.get(MAGIC_AT).is_some_and(|magic| *magic < 2) {
            let reason = "has a format older than Kafka 0.11".to_owned();
            return Err(MirrorProblem::Unsupported(self.fetch_offset(), reason));
        }
        for batch in batches_lenient(records.clone()) {
            let checked = batch.and_then(|it| it.verify_crc().and_then(|()| it.compression()).map(|_| it));
            let mut batch =
                checked.map_err(|error| MirrorProblem::Corrupt(self.fetch_offset(), error.to_string()))?;
            // Replicas need a leader epoch to compare their logs. The checksum does not cover it.
            if batch.header.partition_leader_epoch == -1 {
                batch.header.partition_leader_epoch = self.last_epoch.max(0);
            }
            let header = &batch.header;
            if let Some(last) = self.to_compare.take()
                && self.compare_last_common_batch(&last, header)?
            {
                continue;
            }
            // Equal logs have equal batch boundaries.
            if self.is_empty && (0..self.log_end).contains(&header.base_offset) {
                return Err(MirrorProblem::Differs(self.log_end));
            }
            let previous_end = batches.last().map_or(self.log_end, |previous| previous.header.next_offset());
            if let Err(reason) = self.check_header(header, previous_end) {
                // The CRC covers neither offset nor epoch, so the previous batch may be the corrupt one.
                let suspect = batches.pop().map_or(self.next_offset, |previous| previous.header.base_offset);
                return Err(MirrorProblem::Corrupt(suspect, reason.to_owned()));
            }
            if header.base_offset >= limit {
                self.held_at = Some(header.base_offset);
                break;
            }
            if may_miss_tombstone && (header.base_offset > self.next_offset || lacks_records(header)) {
                return Err(MirrorProblem::NeedsDoubt);
            }
            self.enter_epoch(header)?;
            self.next_offset = header.next_offset();
            self.last_timestamp = Some(Millis(header.max_timestamp));
            batches.push(batch);
        }
        Ok(())
    }

    /// Makes the leader epoch of a batch the last one of the log.
    fn enter_epoch(&mut self, header: &BatchHeader) -> Result<(), MirrorProblem> {
        let epoch = header.partition_leader_epoch;
        if epoch >= self.params.leader_epoch {
            return Err(MirrorProblem::NeedsEpoch(epoch));
        }
        self.epoch_count += usize::from(std::mem::replace(&mut self.last_epoch, epoch) != epoch);
        if self.epoch_count > MAX_EPOCHS {
            let reason = format!("would give the log more than {MAX_EPOCHS} leader epochs");
            return Err(MirrorProblem::Unsupported(header.base_offset, reason));
        }
        Ok(())
    }

    /// Compares the last common batch with the first fetched one. Returns true if they are the same batch,
    /// and false if the source has removed it. Fails if they differ, or if the logs diverge after it.
    fn compare_last_common_batch(
        &self,
        ours: &BatchHeader,
        theirs: &BatchHeader,
    ) -> Result<bool, MirrorProblem> {
        // The CRCs may differ for a harmless reason: either side has compacted the batch, or has restored it
        // from a backup, which removes the producer id.
        let is_compacted = |it: &BatchHeader| lacks_records(it) || it.delete_horizon().is_some();
        let shape = |it: &BatchHeader| (it.batch_length, it.max_timestamp);
        let is_restored = ours.has_producer_id() != theirs.has_producer_id() && shape(ours) == shape(theirs);
        let position = |it: &BatchHeader| (it.last_offset(), it.partition_leader_epoch);
        let is_same = position(ours) == position(theirs)
            && (ours.crc == theirs.crc || is_compacted(ours) || is_compacted(theirs) || is_restored);
        if !is_same && theirs.base_offset <= ours.last_offset() {
            return Err(MirrorProblem::Differs(0));
        }
        if self.fork < self.log_end { Err(MirrorProblem::Differs(self.fork)) } else { Ok(is_same) }
    }

    /// Checks that a batch continues the log's offsets and leader epochs, and that its header is plausible.
    /// It may begin before the requested offset, if DeleteRecords has removed a part of it, but not before
    /// `previous_end`.
    fn check_header(&self, header: &BatchHeader, previous_end: Offset) -> Result<(), &'static str> {
        // The source reads its high watermark before it reads the batches, so batches may lie beyond it. Only
        // a batch that follows a gap must not start above it.
        let highest = self.next_offset.max(self.source.end).min(MAX_OFFSET);
        if !(previous_end..=highest).contains(&header.base_offset)
            || header.last_offset_delta < 0
            || header.last_offset() < self.next_offset
        {
            Err("the offsets are out of order")
        } else if !(0..=i64::from(header.last_offset_delta) + 1).contains(&header.records_count.into()) {
            Err("its record count does not fit its offsets")
        } else if !(self.last_epoch.max(0)..=MAX_SOURCE_EPOCH).contains(&header.partition_leader_epoch) {
            Err("the leader epochs are out of order")
        } else if header.is_control() && header.compression() != Ok(Codec::None) {
            Err("a marker is compressed")
        } else {
            Ok(())
        }
    }
}

/// True if compaction has removed records from a batch.
fn lacks_records(header: &BatchHeader) -> bool {
    header.records_count <= header.last_offset_delta
}

/// Returns the fork: the offset up to which both logs have the same leader epochs (KIP-279).
fn find_fork(local: &MirroredLog, source: &SourceLog) -> Result<Offset, MirrorProblem> {
    let theirs = source.epoch_end;
    let ours = local.epochs.end_of(theirs.epoch, local.end);
    if ours == EpochEnd::UNKNOWN || theirs.end_offset < 0 {
        return Ok(local.end.min(source.end));
    }
    let fork = ours.end_offset.min(theirs.end_offset);
    if source.end < fork {
        return Err(MirrorProblem::Waiting(
            "the source's high watermark is behind the mirrored log".to_owned(),
        ));
    }
    Ok(fork)
}

#[cfg(test)]
mod tests;
