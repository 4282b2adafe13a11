//! Checks of tiered storage. The oracle keeps its own list of remote segments, and compares their records
//! instead of relying on leader epochs.
//!
//! - Every record that a replica has offloaded is in a completely uploaded segment, unless a leader has
//!   deleted the record.
//! - The replica finds that segment, and never serves a different record in its place.
//! - A follower's log start offset never exceeds the highest one of any leader, except by offsets without
//!   records.
//! - An object is kept for the grace period after its deletion marker, or after the deletion notice of its
//!   topic.
//! - After the faults are healed, the leader can read all records from its log start offset on, and the
//!   bucket contains no garbage.
//!
//! The other checks treat the remote records of a replica like its local ones (see `log/tiers.rs`).

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::Image;
use ottla_tiered_core::{SegmentId, SegmentRecord, SegmentState};
use ottla_types::{Millis, NodeId, Offset, TopicId, TopicPartitionId};

use super::{Disks, Violation, partition::PartitionHistory, violation};
use crate::{
    env::Observation,
    log::{Batch, Log, RecordId},
    tiering::{DELETE_GRACE_MS, GRACE_MS, RemoteRequest, SegmentObject, TierCounts, TierEvent},
};

#[derive(Default)]
pub(crate) struct Tiers {
    partitions: BTreeMap<TopicPartitionId, Tier>,
    /// The time at which the first deletion marker of each segment was written.
    marked: BTreeMap<SegmentId, Millis>,
    /// The time at which the first deletion notice of each topic was written.
    noticed: BTreeMap<TopicId, Millis>,
    pub(crate) counts: TierCounts,
}

/// The remote part of one partition.
#[derive(Default)]
struct Tier {
    /// The highest log start offset of any leader. Deposed leaders count too, because they can still delete
    /// objects.
    deleted: Offset,
    states: BTreeMap<SegmentId, SegmentState>,
    /// The objects in the bucket. The flag is true if the upload completed after its grace period.
    objects: BTreeMap<SegmentId, (Arc<SegmentObject>, bool)>,
}

impl Tier {
    /// True if a completely uploaded segment has this record. A segment from an uncleanly elected leader may
    /// have a gap in its place. Records that the uploading leader had already deleted do not count, because
    /// the segment has no leader epochs for them.
    fn has(&self, offset: Offset, entry: RecordId) -> bool {
        self.objects.iter().any(|(id, (object, _))| {
            object.segment.epoch_of(offset).is_some()
                && self.states.get(id) == Some(&SegmentState::CopyFinished)
                && object.entry(offset).is_none_or(|copied| copied == entry)
        })
    }

    /// Describes the first remote record of `log` from `from` on that is in no uploaded segment, or has the
    /// wrong epoch.
    fn unreadable(&self, log: &Log, from: Offset) -> Option<String> {
        (log.remote_start()?.max(from)..log.local_start()).find_map(|offset| {
            let entry = log.entry(offset)?;
            let epoch = log.epochs().epoch_of(offset);
            if !self.has(offset, entry) {
                return Some(format!("no finished copy has {entry:?} at {offset}"));
            }
            (epoch != Some(entry.leader_epoch)).then(|| format!("{entry:?} at {offset} has epoch {epoch:?}"))
        })
    }

    /// Returns an offset that a new leader has wrongly dropped: it lies before the leader's log start and was
    /// never deleted, and its committed record is in remote storage.
    ///
    /// Retention may already have advanced the start of `log` in the same event, so only offsets below the
    /// leader's initial `high_watermark` are considered.
    fn given_up(&self, history: &PartitionHistory, log: &Log, high_watermark: Offset) -> Option<Offset> {
        let first = log.entry(log.start())?;
        let mut earlier = (0..log.start().min(high_watermark)).zip(&history.committed);
        earlier.find_map(|(offset, (entry, _))| {
            let fits = (0..=first.leader_epoch).contains(&entry.leader_epoch);
            (offset >= self.deleted.max(log.start()) && fits && self.has(offset, *entry)).then_some(offset)
        })
    }

    fn check_copies(&self, node: NodeId, tp: TopicPartitionId, log: &Log) -> Result<(), Violation> {
        match self.unreadable(log, self.deleted) {
            Some(what) => violation("offloaded-are-copied", format!("{tp:?}: for node {node}, {what}")),
            None => Ok(()),
        }
    }

    /// Returns an object that must be deleted. `log` is the leader's.
    ///
    /// The object of a failed upload may stay as long as it has a record that no completed upload of this log
    /// has. An upload that completes after the grace period may stay forever.
    fn garbage(&self, log: &Log) -> Option<&SegmentObject> {
        let is_replaced = |object: &SegmentObject| {
            (object.segment.offsets.start.max(log.start())..object.segment.offsets.end).all(|offset| {
                let shared = object.entry(offset).filter(|entry| log.entry(offset) == Some(*entry));
                shared.is_some_and(|entry| self.has(offset, entry))
            })
        };
        self.objects.iter().find_map(|(id, (object, is_late))| {
            let is_garbage = match self.states.get(id) {
                Some(SegmentState::CopyStarted) => is_replaced(object),
                Some(SegmentState::CopyFinished) => object.segment.offsets.end <= log.start(),
                Some(SegmentState::DeleteFinished) => !*is_late,
                Some(SegmentState::DeleteStarted) | None => true,
            };
            is_garbage.then_some(&**object)
        })
    }
}

impl Tiers {
    /// True if uploaded segments have the record of `log` at `offset`, but none of them is usable for `log`,
    /// because each also has a record at `lost` that `log` lacks.
    pub(crate) fn is_excluded(&self, tp: TopicPartitionId, log: &Log, offset: Offset, lost: Offset) -> bool {
        let (Some(tier), Some(entry)) = (self.partitions.get(&tp), log.entry(offset)) else { return false };
        let is_finished = |id| tier.states.get(id) == Some(&SegmentState::CopyFinished);
        let finished = tier.objects.iter().filter(|(id, _)| is_finished(*id)).map(|(_, (object, _))| object);
        let mut copies = finished.filter(|it| it.entry(offset) == Some(entry)).peekable();
        copies.peek().is_some()
            && copies.all(|it| it.entry(lost).is_some_and(|other| log.entry(lost) != Some(other)))
    }

    /// Checks an event that `node` has reported.
    pub(super) fn on(
        &mut self,
        node: NodeId,
        note: &Observation,
        histories: &BTreeMap<TopicPartitionId, PartitionHistory>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let (Observation::BecameLeader { tp, .. }
        | Observation::Deletes { tp, .. }
        | Observation::HighWatermark { tp, leads: false, .. }
        | Observation::Tiers { tp, .. }) = note
        else {
            return Ok(());
        };
        let Some(log) = disks.log(node, *tp) else { return Ok(()) };
        let tier = self.partitions.entry(*tp).or_default();
        let is_empty = |offset| histories.get(tp).is_some_and(|it| it.may_skip(offset));
        match note {
            Observation::BecameLeader { high_watermark, .. } => {
                if let Some(offset) =
                    histories.get(tp).and_then(|history| tier.given_up(history, log, *high_watermark))
                {
                    let what = format!("{tp:?}: node {node} leads without the copied record at {offset}");
                    return violation("resumed-keeps-log-start", what);
                }
                tier.deleted = tier.deleted.max(log.start());
            }
            Observation::Deletes { to, .. } => tier.deleted = tier.deleted.max(*to),
            Observation::Tiers { event, .. } => {
                return self.happened(node, *tp, event, log, histories.get(tp));
            }
            _ if !(tier.deleted..log.start()).all(is_empty) => {
                let start = log.start();
                let deleted = tier.deleted;
                let what = format!("{tp:?}: node {node} starts at {start}, and leaders at most at {deleted}");
                return violation("follower-keeps-log-start", what);
            }
            _ => {}
        }
        Ok(())
    }

    fn happened(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        event: &TierEvent,
        log: &Log,
        history: Option<&PartitionHistory>,
    ) -> Result<(), Violation> {
        let tier = self.partitions.entry(tp).or_default();
        match event {
            TierEvent::Offloaded => {
                self.counts.offloads += 1;
                tier.check_copies(node, tp, log)
            }
            TierEvent::StartedFromBucket(_) => {
                self.counts.starts += 1;
                tier.check_copies(node, tp, log)
            }
            TierEvent::Resumed(remote, _) => {
                self.counts.resumes += 1;
                if remote.start > tier.deleted {
                    return violation(
                        "resumed-keeps-log-start",
                        format!("{tp:?}: node {node} starts at {}", remote.start),
                    );
                }
                tier.check_copies(node, tp, log)
            }
            TierEvent::Served(batches) => {
                self.counts.reads += batches.len();
                batches.iter().try_for_each(|batch| check_served(node, tp, batch, log, history))
            }
            TierEvent::Missing(offset) if *offset >= tier.deleted && log.entry(*offset).is_some() => {
                violation("offloaded-are-found", format!("{tp:?}: node {node} finds no segment for {offset}"))
            }
            TierEvent::Missing(_) => Ok(()),
        }
    }

    /// Records a request to remote storage that took effect at the true time `at`, and checks that it does
    /// not delete a segment that a replica still needs.
    pub(crate) fn stored(
        &mut self,
        at: Millis,
        request: &RemoteRequest,
        image: &Image,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let tp = match request {
            RemoteRequest::Write(record) => record.partition(),
            RemoteRequest::Put(object) => object.segment.partition,
            RemoteRequest::Delete(tp, _) | RemoteRequest::Mark(tp, _) | RemoteRequest::Notice(tp, ..) => *tp,
        };
        self.check_grace(at, request, image)?;
        let tier = self.partitions.entry(tp).or_default();
        match request {
            RemoteRequest::Write(SegmentRecord::Added(segment)) => {
                tier.states.entry(segment.id).or_insert(SegmentState::CopyStarted);
                return Ok(());
            }
            RemoteRequest::Put(object) => {
                let is_late = at > object.segment.started.plus(GRACE_MS);
                tier.objects.insert(object.segment.id, (Arc::clone(object), is_late));
                return Ok(());
            }
            RemoteRequest::Write(SegmentRecord::Changed(change)) => {
                let state = tier.states.entry(change.id).or_insert(SegmentState::CopyStarted);
                match (*state, change.state) {
                    (SegmentState::CopyStarted, SegmentState::CopyFinished) => self.counts.copies += 1,
                    (SegmentState::CopyStarted, SegmentState::DeleteStarted) => self.counts.swept += 1,
                    (SegmentState::CopyFinished, SegmentState::DeleteStarted) => self.counts.expired += 1,
                    _ => {}
                }
                *state = change.state.max(*state);
                if change.state != SegmentState::DeleteStarted {
                    return Ok(());
                }
            }
            RemoteRequest::Delete(_, id) => drop(tier.objects.remove(id)),
            RemoteRequest::Mark(..) | RemoteRequest::Notice(..) => return Ok(()),
        }
        if self.noticed.contains_key(&tp.topic) {
            // Replicas that have not heard of the topic's deletion lose their remote records, too.
            tier.deleted = Offset::MAX;
        }
        let mut logs = disks.0.keys().filter_map(|node| Some((*node, disks.log(*node, tp)?)));
        logs.try_for_each(|(node, log)| tier.check_copies(node, tp, log))
    }

    /// Checks that only deleted topics get deletion notices, and that objects are kept for the grace period.
    fn check_grace(&mut self, at: Millis, request: &RemoteRequest, image: &Image) -> Result<(), Violation> {
        match request {
            RemoteRequest::Notice(tp, ..) if image.topic_by_id(tp.topic).is_some() => {
                return violation(
                    "deletions-have-evidence",
                    format!("{} exists, but gets a notice", tp.topic),
                );
            }
            RemoteRequest::Notice(tp, ..) => drop(self.noticed.entry(tp.topic).or_insert(at)),
            RemoteRequest::Mark(_, id) => drop(self.marked.entry(*id).or_insert(at)),
            RemoteRequest::Delete(tp, id) => {
                let since = self.marked.get(id).into_iter().chain(self.noticed.get(&tp.topic)).min();
                if since.is_none_or(|since| at.since(*since) < DELETE_GRACE_MS) {
                    return violation("deleted-objects-stay", format!("{tp:?}: {id:?} is deleted too early"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Describes a record that its leader cannot read, or an object that should have been deleted. Called
    /// after all faults are healed.
    pub(super) fn unfinished(&self, image: &Image, disks: &Disks<'_>) -> Option<String> {
        self.partitions.iter().find_map(|(tp, tier)| {
            let leader = image.partition_by_id(tp.topic, tp.partition)?.leader;
            let log = disks.log(leader, *tp)?;
            let garbage = || tier.garbage(log).map(|object| format!("the bucket keeps {:?}", object.segment));
            let what = tier.unreadable(log, 0).or_else(garbage)?;
            Some(format!("{tp:?}: leader {leader} starts at {}, and {what}", log.start()))
        })
    }
}

/// Checks that a batch from remote storage is the one that the replica's log had at those offsets. It may be
/// a synthetic marker instead only where an elected log had a gap.
fn check_served(
    node: NodeId,
    tp: TopicPartitionId,
    batch: &Batch,
    log: &Log,
    history: Option<&PartitionHistory>,
) -> Result<(), Violation> {
    let offset = batch.info.last_offset;
    let served = batch.entry(offset);
    let own = log.entry(offset);
    let is_from_gap = batch.is_placeholder() && history.is_some_and(|it| it.was_in_gap(offset));
    if own.is_some() && served != own && !is_from_gap {
        let what = format!("{tp:?}: node {node} serves {served:?} at {offset}; its log had {own:?}");
        return violation("remote-reads-keep-lineage", what);
    }
    Ok(())
}
