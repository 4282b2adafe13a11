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
//! A check that fails returns a [`MirrorProblem`]. If continuing would lose records, the partition stays
//! failed until the operator gives a [`Consent`] to truncate or skip them (`kafka-cluster-mirrors
//! --recover`).

use bytes::Bytes;
use ottla_mirror_state::{Consent, MAX_SOURCE_EPOCH};
use ottla_records::{Batch, BatchHeader, Codec, batches_lenient};
use ottla_replica_core::MirroredLog;
use ottla_storage_core::EpochEnd;
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{MirrorProblem, Progress};

/// Position of the magic byte, which is the same in all batch formats.
const MAGIC_AT: usize = 16;
/// Highest offset accepted from a source. A higher one could overflow later, and is treated as corruption.
const MAX_OFFSET: Offset = Offset::MAX / 2;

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
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_ms: Option<i64>,
    /// True if records that the source deletes are deleted here, too.
    pub follows_deletions: bool,
    /// The last time, according to the metadata, at which the log had every tombstone of the source. See
    /// [`MirroredTopic::complete_at`](ottla_mirror_state::stored::MirroredTopic::complete_at).
    pub complete_at: Option<Millis>,
    /// The operator's last consent to truncate or skip records (`--recover`).
    pub consent: Option<Consent>,
}

impl CursorParams {
    /// True if the operator has consented to skip all offsets before `end`.
    fn may_skip(&self, end: Offset) -> bool {
        matches!(self.consent, Some(Consent::Skip(to)) if end <= to)
    }
}

/// The changes to apply to the local log after one fetch response.
#[derive(Debug, Default)]
pub struct AcceptedBatches {
    /// First replace the log by an empty one at this offset.
    pub start: Option<Offset>,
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
    last_timestamp: Option<Millis>,
    source_end: Offset,
    /// The last common batch, until it has been fetched again from the source and compared.
    to_compare: Option<BatchHeader>,
    /// Set if the local log continues beyond the fork. It is reported only if `to_compare` turns out to
    /// match, because a mismatch is the more serious problem: the source then has a different log altogether.
    divergence: Option<MirrorProblem>,
    /// True if the log has nothing to keep, so that it may be reset to start at any offset.
    may_reset: bool,
    /// True if the log is empty, but its leader epochs end with one that the source does not confirm. The log
    /// must then be reset even if its offset is right, because only a reset removes that epoch.
    has_own_epoch: bool,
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
        batch_at: &BatchAt<'_>,
    ) -> Result<Self, MirrorProblem> {
        if local.needs_epoch {
            return Err(MirrorProblem::NeedsEpoch(params.leader_epoch));
        }
        if ![0, source.start, source.end, MAX_OFFSET].is_sorted() {
            return Err(MirrorProblem::Waiting("the source has reported invalid offsets".to_owned()));
        }
        let fork = find_fork(local, source)?;
        check_comparable(&params, local, source, fork)?;
        let last_epoch = local.last_epoch();
        let divergence =
            (fork < local.end).then_some(MirrorProblem::Diverged { fork, end: local.end, epoch: last_epoch });
        let last_common = if fork > local.start { batch_at(fork - 1)? } else { None };
        // The last batch before the fork can only be compared if the source still has its last offset.
        let to_compare =
            last_common.filter(|last_common| (source.start..fork).contains(&last_common.last_offset()));
        // Equal logs have equal batch boundaries, so the fork cannot lie inside a local batch.
        if last_common
            .is_some_and(|last_common| last_common.base_offset < fork && fork < last_common.next_offset())
        {
            return Err(MirrorProblem::Differs(fork));
        }
        // Without a batch to compare first, a divergence is reported immediately.
        if let (Some(divergence), None) = (&divergence, to_compare) {
            return Err(divergence.clone());
        }
        // The log is empty, and the source has responded with an epoch below the last local one.
        let has_own_epoch = local.start == local.end && (0..last_epoch).contains(&source.epoch_end.epoch);
        Ok(Self {
            params,
            log_end: local.end,
            initial_log_end: local.end,
            next_offset: local.end.max(source.start),
            last_epoch: if has_own_epoch { -1 } else { last_epoch },
            last_timestamp: last_common.map(|last_common| Millis(last_common.max_timestamp)),
            source_end: source.end,
            to_compare,
            divergence,
            may_reset: may_reset_log(&params, local, source)? || has_own_epoch,
            has_own_epoch,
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

    /// Returns the end that the local log must have.
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Validates the records of a response. If the caller cannot apply the result to the log, it must drop
    /// the cursor.
    pub fn accept(
        &mut self,
        records: &Bytes,
        source_end: Offset,
        progress: &mut Progress,
        now: Millis,
    ) -> AcceptedBatches {
        self.source_end = source_end.clamp(0, MAX_OFFSET);
        progress.last_timestamp = self.last_timestamp;
        if self.may_reset {
            progress.found_empty_at = Some(now);
        }
        // The source keeps a tombstone for only `tombstone_ms` after it has removed the key's earlier
        // records, so a mirror that was behind for longer may have missed one. `since` is the last time at
        // which none was missing, because the log was caught up or empty.
        let since = progress
            .complete_at()
            .map(|(_, time)| time)
            .max(progress.found_empty_at)
            .max(self.params.complete_at);
        let may_have_missed_tombstone =
            self.params.tombstone_ms.is_some_and(|ms| since.is_none_or(|at| now.since(at) > ms));
        let requested_offset = self.next_offset;
        let mut accepted = AcceptedBatches::default();
        accepted.problem =
            self.validate_batches(records, may_have_missed_tombstone, &mut accepted.batches).err();
        let first = accepted.batches.first().map(|batch| batch.header.base_offset);
        // An empty response below the source's end offset may only mean that its read from remote storage is
        // slow.
        if self.may_reset && (first.is_some() || requested_offset == self.source_end) {
            let start = first.map_or(requested_offset, |first| first.min(requested_offset));
            // Reset the log if it must begin at another offset, or to remove an epoch that the source lacks.
            accepted.start =
                (std::mem::take(&mut self.has_own_epoch) || start != self.log_end).then_some(start);
            self.log_end = start;
            self.may_reset = first.is_none();
        }
        if let Some(last) = accepted.batches.last() {
            self.log_end = last.header.next_offset();
        }
        accepted
    }

    /// Updates `progress` once all accepted batches are in the log and the source has nothing else to report.
    pub fn confirm(&self, progress: &mut Progress, now: Millis) {
        // A new cursor that has appended nothing yet does not clear an earlier failure, because the batch
        // that caused it may arrive only with the next response.
        let may_fail_again = progress.problem.as_ref().is_some_and(MirrorProblem::is_failure)
            && self.log_end == self.initial_log_end
            && self.log_end < self.source_end;
        if self.to_compare.is_none() && !may_fail_again {
            progress.last_timestamp = self.last_timestamp;
            progress.record_reached(self.log_end, self.source_end.max(self.log_end), now);
        }
    }

    /// Validates the fetched batches in order, and adds them to `batches` until one is rejected. If
    /// `may_have_missed_tombstone` is true, the mirror may have missed a tombstone, so offsets that
    /// compaction has removed are an error unless the operator has consented to skip them.
    fn validate_batches(
        &mut self,
        records: &Bytes,
        may_have_missed_tombstone: bool,
        batches: &mut Vec<Batch>,
    ) -> Result<(), MirrorProblem> {
        if records.get(MAGIC_AT).is_some_and(|magic| *magic < 2) {
            return Err(MirrorProblem::OldFormat(self.fetch_offset()));
        }
        for batch in batches_lenient(records.clone()) {
            let checked = batch.and_then(|it| it.verify_crc().and_then(|()| it.compression()).map(|_| it));
            let batch =
                checked.map_err(|error| MirrorProblem::Corrupt(self.fetch_offset(), error.to_string()))?;
            let header = &batch.header;
            if let Some(last) = self.to_compare.take()
                && self.compare_last_common_batch(&last, header)?
            {
                continue;
            }
            if let Err(reason) = self.check_order(header, self.may_reset && batches.is_empty()) {
                // The CRC covers neither offset nor epoch, so the previous batch may be the corrupt one.
                let suspect = batches.pop().map_or(self.next_offset, |previous| previous.header.base_offset);
                return Err(MirrorProblem::Corrupt(suspect, reason.to_owned()));
            }
            // Offsets are missing either before the batch or inside it.
            let has_gap =
                header.base_offset > self.next_offset || header.records_count <= header.last_offset_delta;
            if may_have_missed_tombstone && has_gap && !self.params.may_skip(self.next_offset + 1) {
                return Err(MirrorProblem::Compacted {
                    offset: self.next_offset,
                    source_end: self.source_end,
                });
            }
            if header.partition_leader_epoch >= self.params.leader_epoch {
                return Err(MirrorProblem::NeedsEpoch(header.partition_leader_epoch));
            }
            self.next_offset = header.next_offset();
            self.last_epoch = header.partition_leader_epoch;
            self.last_timestamp = Some(Millis(header.max_timestamp));
            batches.push(batch);
        }
        Ok(())
    }

    /// Compares the last common batch with the first fetched one. Returns true if they are the same batch,
    /// and false if compaction has removed it from the source. Fails if they differ, or if the logs diverge
    /// after it.
    fn compare_last_common_batch(
        &mut self,
        ours: &BatchHeader,
        theirs: &BatchHeader,
    ) -> Result<bool, MirrorProblem> {
        let is_compacted = self.params.tombstone_ms.is_some();
        let position = |it: &BatchHeader| (it.last_offset(), it.partition_leader_epoch);
        // The CRCs of a compacted topic may differ for a harmless reason: compaction removes records or sets
        // a delete horizon, and a backup also removes the producer id. Each of these changes the `shape`.
        let shape = |it: &BatchHeader| (it.records_count, it.delete_horizon(), it.has_producer_id());
        let is_rewritten = is_compacted && shape(ours) != shape(theirs);
        let is_same = position(ours) == position(theirs) && (ours.crc == theirs.crc || is_rewritten);
        let is_removed = is_compacted && theirs.base_offset > ours.last_offset();
        if !is_same && !is_removed {
            return Err(MirrorProblem::Differs(ours.next_offset()));
        }
        self.divergence.take().map_or(Ok(is_same), Err)
    }

    /// Checks that a batch continues the log's offsets and leader epochs, and is not a compressed marker.
    /// `is_first` is true for the first batch of a log, which may begin before the requested offset if
    /// DeleteRecords has removed a part of it.
    fn check_order(&self, header: &BatchHeader, is_first: bool) -> Result<(), &'static str> {
        let base = header.base_offset;
        let lowest = if is_first { 0 } else { self.next_offset };
        // The source reads its high watermark before it reads the batches, so batches may lie beyond it. Only
        // a batch that follows a gap must not start above it.
        let highest = self.next_offset.max(self.source_end).min(MAX_OFFSET);
        if !(lowest..=highest).contains(&base)
            || header.last_offset_delta < 0
            || header.last_offset() < self.next_offset
        {
            Err("the offsets are out of order")
        } else if header.partition_leader_epoch < 0 {
            Err("it has no leader epoch, so replicas could not compare their logs")
        } else if !(self.last_epoch..=MAX_SOURCE_EPOCH).contains(&header.partition_leader_epoch) {
            Err("the leader epochs are out of order")
        } else if header.is_control() && header.compression() != Ok(Codec::None) {
            Err("a marker is compressed")
        } else {
            Ok(())
        }
    }
}

/// Returns the fork: the offset up to which both logs have the same leader epochs (KIP-279).
fn find_fork(local: &MirroredLog, source: &SourceLog) -> Result<Offset, MirrorProblem> {
    let theirs = source.epoch_end;
    let ours = local.epochs.end_of(theirs.epoch, local.end);
    if ours == EpochEnd::UNKNOWN || theirs.end_offset < 0 {
        return if source.end < local.end { Err(MirrorProblem::Differs(local.end)) } else { Ok(local.end) };
    }
    match ours.end_offset.min(theirs.end_offset) {
        fork if fork < local.start => Err(MirrorProblem::Differs(local.start)),
        fork if source.end < fork => {
            Err(MirrorProblem::Waiting("the source's high watermark is behind the mirrored log".to_owned()))
        }
        fork => Ok(fork),
    }
}

/// Checks that following the source's deletions cannot remove records that only this cluster ever had, as is
/// possible if the topic was writable here before it was mirrored.
///
/// A log forgets the epochs of its deleted records, so if `fork` is not after the source's log start offset,
/// the logs may have diverged anywhere before it.
fn check_comparable(
    params: &CursorParams,
    local: &MirroredLog,
    source: &SourceLog,
    fork: Offset,
) -> Result<(), MirrorProblem> {
    let epoch = local.last_epoch();
    // No mirrored batch with a later epoch follows the records from the time when the topic was writable
    // here.
    let may_be_own = params.start_epoch.is_some_and(|start| epoch <= start) && local.start < fork;
    // The source has deleted all records that the comparison of the epochs covers.
    let is_hidden = fork.max(source.epoch_end.end_offset) <= source.start;
    if params.follows_deletions && may_be_own && is_hidden && !params.may_skip(local.end) {
        return Err(MirrorProblem::Uncompared {
            fork: local.start,
            end: local.end,
            epoch,
            start: source.start,
        });
    }
    Ok(())
}

/// True if the local log may be replaced by an empty one that begins at the source's log start offset.
///
/// A blank log may always be replaced. Otherwise the question only arises if the source has deleted records
/// that were not copied yet. Such a gap is an error unless the operator has consented to skip it. With that
/// consent, the log is replaced if local retention follows the source's.
fn may_reset_log(
    params: &CursorParams,
    local: &MirroredLog,
    source: &SourceLog,
) -> Result<bool, MirrorProblem> {
    let is_blank = local.start == local.end && local.epochs.latest().is_none();
    if is_blank || source.start <= local.end {
        Ok(is_blank)
    } else if local.has_open_transactions && !params.follows_deletions {
        Err(MirrorProblem::TransactionMarkerLost(local.end))
    } else if params.may_skip(local.end + 1) {
        Ok(params.follows_deletions)
    } else {
        Err(MirrorProblem::Expired { end: local.end, start: source.start })
    }
}

#[cfg(test)]
mod tests;
