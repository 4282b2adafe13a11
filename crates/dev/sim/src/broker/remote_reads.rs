//! Reads from remote storage: records for consumers, and the state of a log's remote prefix for followers.
//!
//! Simulates `reader.rs` of `ottla-tiered-manager`, without a cache.

use std::ops::Range;

use ottla_replica_core::{Event, Partition};
use ottla_storage_core::{AbortedTransaction, Lineage, RemotePrefix};
use ottla_tiered_core::{PartitionSegments, SegmentRange};
use ottla_types::{ErrorCode, Offset, TopicPartitionId};

use super::Broker;
use crate::{
    InjectedBug,
    env::{Env, Observation},
    message::{FetchedPartition, Reader},
    tiering::{LocalStart, TierEvent},
};

impl Broker {
    /// Adds remote batches to a consumer's response if `from` is before the local log start. Adds nothing
    /// while the simulated download is still in progress.
    pub(super) fn read_remote(
        &self,
        env: &mut Env<'_>,
        (reader, mut from): (Reader, Offset),
        response: &mut FetchedPartition,
    ) -> Result<(), ErrorCode> {
        let tp = response.tp;
        let partition = &self.replicas[&response.tp].partition;
        let is_due = from < partition.local_start() && env.rng.permille(600);
        let Some(segments) = self.tiers.segments(tp) else { return Ok(()) };
        if !is_due {
            return Ok(());
        }
        let lineage = partition.lineage();
        let bound = self.replicas[&tp].bound(env, reader);
        if reader == Reader::Committed {
            response.aborted = aborted(env, segments, partition, from..bound)?;
        }
        // The log of a leader from an unclean election can have gaps, and so can its remote segments.
        while from < lineage.local_start {
            let Some(found) = find(env, segments, &lineage, from) else {
                env.note(Observation::Tiers { tp, event: TierEvent::Missing(from) });
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            };
            let object = env.remote.get(env.rng, found.segment.id)?;
            let end = found.offsets.end.min(lineage.local_start);
            let wanted = from..end.min(bound);
            let batches = object.batches.iter().filter(|batch| wanted.contains(&batch.info.last_offset));
            response.batches = batches.take(4).cloned().collect();
            if !response.batches.is_empty() {
                if reader == Reader::Committed && end == found.segment.offsets.end {
                    object.producers.complete_aborted(end, wanted.end, &mut response.aborted);
                }
                env.note(Observation::Tiers { tp, event: TierEvent::Served(response.batches.clone()) });
                return Ok(());
            }
            from = end;
        }
        response.batches = self.disk.logs[&tp].read(from, bound, 4);
        Ok(())
    }

    /// Repairs the known corrupt batches that also exist in remote storage.
    pub(super) fn repair_from_bucket(&mut self, env: &mut Env<'_>, tp: TopicPartitionId) -> Option<()> {
        let segments = self.tiers.segments(tp)?;
        let mut lineage = self.replicas.get(&tp)?.partition.lineage();
        lineage.local_start = segments.copied_end(&lineage);
        let log = self.disk.logs.get_mut(&tp)?;
        for last in log.found_corruption().filter(|last| *last < lineage.local_start).collect::<Vec<_>>() {
            let object = env.remote.get(env.rng, find(env, segments, &lineage, last)?.segment.id).ok()?;
            let copy = object.batches.iter().find(|batch| batch.info.last_offset == last)?;
            env.note(Observation::Repairs { copied: log.repair(last, copy) });
        }
        Some(())
    }

    /// Makes a follower continue at its leader's local log start. Returns `None` if the state of the remote
    /// prefix cannot be read yet.
    pub(super) fn start_from_bucket(
        &mut self,
        env: &mut Env<'_>,
        log_start: Offset,
        LocalStart { tp, offset, epoch, earlier }: LocalStart,
    ) -> Option<()> {
        let segment = self.tiers.segments(tp)?.find_in_epoch(epoch, offset - 1)?;
        let object = env.remote.get(env.rng, segment.id).ok()?;
        let producers = object.producers.at_local_start(offset, &object.aborted);
        let head = RemotePrefix { log_start, local_start: offset, epochs: object.epochs.clone(), producers };
        let (replica, log) = self.replica(tp)?;
        replica.on(env, log, Event::MovedToRemote(Box::new(head)));
        if log.local_start() == offset {
            log.set_remote_batches(earlier);
            env.note(Observation::Tiers { tp, event: TierEvent::StartedFromBucket(offset) });
        }
        Some(())
    }
}

fn find(
    env: &Env<'_>,
    segments: &PartitionSegments,
    lineage: &Lineage,
    offset: Offset,
) -> Option<SegmentRange> {
    if !env.has_bug(InjectedBug::IgnoreLineage) {
        return segments.find(lineage, offset);
    }
    let segment = segments.finished().find(|segment| segment.offsets.contains(&offset))?;
    Some(SegmentRange { offsets: offset..segment.offsets.end, segment })
}

/// Returns the aborted transactions that end in or after `offsets`. This reads later segments too, because
/// they contain the abort markers.
fn aborted(
    env: &mut Env<'_>,
    segments: &PartitionSegments,
    partition: &Partition,
    offsets: Range<Offset>,
) -> Result<Vec<AbortedTransaction>, ErrorCode> {
    let lineage = partition.lineage();
    let mut all = Vec::new();
    let chain = segments.chain(&lineage, offsets.start);
    for found in chain.take_while(|found| found.offsets.start < lineage.local_start) {
        if !found.segment.has_no_aborts {
            let object = env.remote.get(env.rng, found.segment.id)?;
            all.extend(object.aborted.iter().copied().filter(|one| found.offsets.contains(&one.last_offset)));
        }
    }
    all.extend(partition.producers().aborted(offsets.start, offsets.end));
    Ok(all)
}
