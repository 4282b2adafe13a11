//! Decides which remote segments make up the log of a partition.

use std::ops::Range;

use ottla_replica_core::{LeaderEpochs, Lineage, ProducerTable, RemoteHead};
use ottla_tiered_core::{Catalog, Record, RemoteSegment, SegmentState};
use ottla_types::{LeaderEpoch, Millis, Offset};

/// The log of a tiered partition, as far as the bucket has it.
#[derive(Debug, Default)]
pub(super) struct Chain {
    /// All intact segments, also replaced and expired ones. The new leader deletes those.
    pub(super) segments: Vec<RemoteSegment>,
    /// The remote part of the new log. Its local start is the end of the restored records.
    pub(super) head: RemoteHead,
    /// Offsets between the log start and the end that no segment has.
    pub(super) gaps: Vec<Range<Offset>>,
    /// Offsets at the beginning that no segment has, although the backup has not seen their deletion.
    pub(super) absent: Range<Offset>,
    /// Bytes of the segments that have the log's records.
    pub(super) bytes: u64,
    /// Greatest timestamp in these segments. `None` if there are none.
    pub(super) newest_record: Option<Millis>,
    /// Greatest leader epoch in segments and committed offsets.
    pub(super) newest_epoch: LeaderEpoch,
}

impl Chain {
    /// Sorts segments so that the last one ends the log. A later leader wins over a longer log, as after an
    /// unclean election.
    pub(super) fn sort(segments: &mut [RemoteSegment]) {
        segments
            .sort_by_key(|one| (one.epochs.last().map(|(epoch, _)| *epoch), one.offsets.end, one.started));
    }

    /// Returns the log that ends with the last of the sorted `segments`. `epochs` and `producers` are from
    /// that segment's indexes. `remote` has the log start and the local start in the backup.
    pub(super) fn new(
        segments: Vec<RemoteSegment>,
        epochs: &[(LeaderEpoch, Offset)],
        producers: ProducerTable,
        remote: Range<Offset>,
    ) -> Self {
        // The epochs begin at the log start at the time of the copy, which may be later than the backup.
        let log_start = epochs.first().map_or(remote.start, |(_, start)| remote.start.max(*start));
        let end = segments.last().map_or(0, |last| last.offsets.end).max(log_start);
        let head = RemoteHead { log_start: end, local_start: end, ..RemoteHead::default() };
        let mut chain = Self { segments, head, absent: log_start..remote.end, ..Self::default() };
        if log_start >= end {
            return chain;
        }
        let Some(last) = chain.segments.last() else { return chain };

        let mut epochs = LeaderEpochs::new(epochs.iter().chain(&last.epochs).copied());
        epochs.truncate_to(end);
        let mut lineage = Lineage { epochs, log_start, local_start: end, log_end: end };
        let mut catalog = Catalog::default();
        chain.records().for_each(|record| catalog.apply(record));
        let links: Vec<_> = catalog.of(last.partition).chain(&lineage, log_start).collect();

        // Missing segments at the beginning may have expired since the backup.
        chain.absent.end = links.first().map_or(log_start, |first| first.offsets.start);
        let log_start = chain.absent.end;
        let mut next = log_start;
        for link in &links {
            chain.gaps.extend((next < link.offsets.start).then_some(next..link.offsets.start));
            chain.bytes += u64::from(link.segment.size);
            chain.newest_record = chain.newest_record.max(Some(Millis(link.segment.max_timestamp)));
            next = link.offsets.end;
        }
        chain.gaps.extend((next < end).then_some(next..end));
        lineage.epochs.advance_start(log_start);
        chain.head = RemoteHead { log_start, local_start: end, epochs: lineage.epochs, producers };
        chain
    }

    /// Returns the records of `__remote_log_metadata` that describe the segments.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        self.segments.iter().flat_map(|segment| {
            let finished =
                Record::change(segment, SegmentState::CopyFinished, segment.broker, segment.started);
            [Record::Added(segment.clone()), finished]
        })
    }
}
