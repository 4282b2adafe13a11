//! Reconstructs the log of a partition from the segments found in the bucket. A restore of the cluster uses
//! this, and so does an elected replica that is behind the bucket or has lost its oldest local segments.
//!
//! Segments of different leaders can overlap, and after an unclean election they can hold different records
//! at the same offsets. The newest segment therefore ends the log. Its indexes list the leader epochs of the
//! whole log, and these decide which of the other segments belong to it.
//!
//! No records are downloaded. The result is a `RemotePrefix`: the log start, the leader epochs and the
//! producer state with which a replica continues after the remote records.

use std::ops::Range;

use ottla_storage_core::{
    LeaderEpochs, Lineage, ProducerTable, RemotePrefix,
    retention::{RetentionLimits, RetentionLog, RetentionSegment},
};
use ottla_types::{LeaderEpoch, Millis, Offset};

use crate::{Catalog, RemoteSegment, SegmentRecord, SegmentState};

/// The log of a tiered partition, as far as the bucket has it.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    /// All intact segments, including superseded and expired ones, which the new leader deletes.
    pub segments: Vec<RemoteSegment>,
    /// The remote part of the new log. Its local start is the end of the restored records.
    pub prefix: RemotePrefix,
    /// Offsets between the log start and the end that no segment has.
    pub gaps: Vec<Range<Offset>>,
    /// Offsets at the start of the log that no segment holds, although the backup does not record their
    /// deletion.
    pub absent: Range<Offset>,
    /// Bytes of the segments that have the log's records.
    pub bytes: u64,
    /// Greatest timestamp in these segments. `None` if there are none.
    pub newest_record: Option<Millis>,
    /// Greatest leader epoch in the segments.
    pub newest_epoch: LeaderEpoch,
    /// The log's segments, as retention sees them.
    stored: Vec<RetentionSegment>,
}

impl RecoveredLog {
    /// Sorts segments so that the last one ends the log. As after an unclean election, a higher leader epoch
    /// takes precedence over a higher end offset.
    pub fn sort(segments: &mut [RemoteSegment]) {
        segments.sort_by_key(|segment| {
            (segment.epochs.last().map(|(epoch, _)| *epoch), segment.offsets.end, segment.started)
        });
    }

    /// Returns the log that ends with the last of the sorted `segments`. `epochs` and `producers` are from
    /// that segment's indexes. `remote` is the range from the log start to the local log start as last known,
    /// from the cluster's backup or from the replica's own log.
    pub fn new(
        segments: Vec<RemoteSegment>,
        epochs: &[(LeaderEpoch, Offset)],
        producers: ProducerTable,
        remote: Range<Offset>,
    ) -> Self {
        // The epochs begin at the log start at the time of the upload, which may be more recent than the
        // backup.
        let log_start = epochs.first().map_or(remote.start, |(_, start)| remote.start.max(*start));
        let end = segments.last().map_or(0, |last| last.offsets.end).max(log_start);
        let prefix = RemotePrefix::empty_at(end);
        let mut recovered = Self { segments, prefix, absent: log_start..remote.end, ..Self::default() };
        if log_start >= end {
            return recovered;
        }
        let Some(last) = recovered.segments.last() else { return recovered };

        let mut epochs = LeaderEpochs::new(epochs.iter().chain(&last.epochs).copied());
        epochs.truncate_to(end);
        let mut lineage = Lineage { epochs, log_start, local_start: end, log_end: end };
        // A temporary catalog selects the segments whose epochs match, by the same rules as for reads.
        let mut catalog = Catalog::default();
        recovered.records().for_each(|record| catalog.apply(record));
        let ranges: Vec<_> = catalog.segments_of(last.partition).chain(&lineage, log_start).collect();

        // Missing segments at the beginning may have expired since the backup.
        recovered.absent.end = ranges.first().map_or(log_start, |first| first.offsets.start);
        let log_start = recovered.absent.end;
        let mut next = log_start;
        for range in &ranges {
            recovered.gaps.extend((next < range.offsets.start).then_some(next..range.offsets.start));
            let size = u64::from(range.segment.size);
            let newest = Millis(range.segment.max_timestamp);
            recovered.stored.push(RetentionSegment { base: range.offsets.start, size, newest });
            recovered.bytes += size;
            recovered.newest_record = recovered.newest_record.max(Some(newest));
            next = range.offsets.end;
        }
        recovered.gaps.extend((next < end).then_some(next..end));
        lineage.epochs.advance_start(log_start);
        recovered.prefix = RemotePrefix { log_start, local_start: end, epochs: lineage.epochs, producers };
        recovered
    }

    /// Returns the remote prefix for a replica that has lost its oldest local segments and keeps the rest of
    /// `log`. The prefix ends with the segment `last`, or within it if the local log begins there. `epochs`
    /// and `producers` are from that segment's indexes.
    ///
    /// The replica keeps its `log_start` even if the oldest segments are missing, because an operator may
    /// restore them. If they have expired, it moves the log start once it leads. The remote part begins later
    /// only if the leader that uploaded `last` had already deleted the earlier records.
    pub fn prefix_of(
        log: &Lineage,
        log_start: Offset,
        intact: &[RemoteSegment],
        last: &RemoteSegment,
        epochs: &[(LeaderEpoch, Offset)],
        producers: ProducerTable,
    ) -> RemotePrefix {
        let mut truncated = last.clone();
        truncated.offsets.end = last.offsets.end.min(log.local_start);
        truncated.epochs.retain(|(_, first)| *first < log.local_start);
        let segments =
            intact.iter().filter(|segment| segment.id != last.id).cloned().chain([truncated]).collect();
        let remote = log.log_start..log.local_start;
        let Self { mut prefix, absent, .. } = Self::new(segments, epochs, producers, remote);
        // `new` has moved the log start past the missing oldest segments. Move it back, together with the
        // leader epochs of those offsets.
        let kept_start = absent.start.max(log_start);
        if kept_start < prefix.log_start {
            let earlier = epochs.iter().filter(|(_, first)| *first < prefix.log_start);
            prefix.epochs = LeaderEpochs::new(earlier.chain(prefix.epochs.entries()).copied());
            prefix.epochs.advance_start(kept_start);
            prefix.log_start = kept_start;
        }
        prefix
    }

    /// Moves the log start back, as far as the segments reach without a gap, so that a restore test with
    /// `--with-deleted` can read deleted records whose objects still exist.
    #[must_use]
    pub fn with_deleted_records(self) -> Self {
        // The known epochs begin at the log start, so extend them backward with those of each older segment
        // that holds the preceding offset.
        let mut backwards: Vec<_> = self.prefix.epochs.entries().iter().rev().copied().collect();
        for segment in self.segments.iter().rev() {
            let (epoch, start) =
                backwards.last().copied().unwrap_or((LeaderEpoch::MAX, self.prefix.log_start));
            if segment.epoch_of(start - 1).is_some_and(|before| before <= epoch) {
                backwards.extend(segment.epochs.iter().rev().filter(|(_, first)| *first < start));
            }
        }
        let mut epochs: Vec<_> = backwards.into_iter().rev().collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        Self {
            newest_epoch: self.newest_epoch,
            ..Self::new(self.segments, &epochs, self.prefix.producers, 0..0)
        }
    }

    /// Returns the number of segments with records that a later leader has replaced.
    pub fn replaced(&self) -> usize {
        let RemotePrefix { log_start, local_start, .. } = self.prefix;
        let log =
            Lineage { epochs: self.prefix.epochs.clone(), log_start, local_start, log_end: local_start };
        self.segments
            .iter()
            .filter(|segment| segment.offsets.end > log_start.max(segment.shared_end(&log)))
            .count()
    }

    /// Returns the offsets that retention deletes at the wall clock `now`. They may be none.
    pub fn expiring(&self, limits: RetentionLimits, now: Millis) -> Range<Offset> {
        let RemotePrefix { log_start, local_start: end, .. } = self.prefix;
        // Retention expects an active segment at the end, so add an empty one that never expires.
        let active = RetentionSegment { base: end, size: 0, newest: Millis(i64::MAX) };
        let segments = [&self.stored[..], &[active]].concat();
        let log = RetentionLog { segments: &segments, log_start, log_end: end, high_watermark: end };
        log_start..log.expired(limits, now).map_or(log_start, |expired| expired.log_start)
    }

    /// Returns the records of `__remote_log_metadata` that describe the segments.
    pub fn records(&self) -> impl Iterator<Item = SegmentRecord> {
        self.segments.iter().flat_map(|segment| {
            let finished =
                SegmentRecord::change(segment, SegmentState::CopyFinished, segment.broker, segment.started);
            [SegmentRecord::Added(segment.clone()), finished]
        })
    }
}
