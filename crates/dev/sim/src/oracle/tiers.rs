//! Checks of tiered storage. The oracle keeps its own list of copies, and compares records instead of epochs.
//!
//! - Each remote record of each replica has a finished copy, unless a leader has deleted the record.
//! - A replica finds that copy, and serves no other record in its place.
//! - A follower's log start is never above the log starts of all leaders, except by offsets without records.
//! - An object stays for the grace period after its marker, or after the notice of its deleted topic.
//! - After healing, the leader can read all records from its log start on, and the bucket has no garbage.
//!
//! The other checks treat the remote records of a replica like its local ones (see `log/tiers.rs`).

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::Image;
use ottla_tiered_core::{Record, SegmentId, SegmentState};
use ottla_types::{Millis, NodeId, Offset, TopicId, TopicPartitionId};

use super::{Disks, Violation, partition::History, wrong};
use crate::{
    env::Note,
    log::{Batch, Entry, Log},
    tiering::{DELETE_GRACE_MS, GRACE_MS, Object, Request, TierCounts, TierEvent},
};

#[derive(Default)]
pub(crate) struct Tiers {
    partitions: BTreeMap<TopicPartitionId, Tier>,
    /// The time of the first marker of each segment.
    marked: BTreeMap<SegmentId, Millis>,
    /// The time of the first notice of each deleted topic.
    noticed: BTreeMap<TopicId, Millis>,
    pub(crate) counts: TierCounts,
}

/// The remote part of one partition.
#[derive(Default)]
struct Tier {
    /// The highest log start of all leaders. Replaced leaders count, because they can still delete objects.
    deleted: Offset,
    states: BTreeMap<SegmentId, SegmentState>,
    /// The objects in the bucket. The flag is true if the upload ended after the grace time.
    objects: BTreeMap<SegmentId, (Arc<Object>, bool)>,
}

impl Tier {
    /// True if a finished copy has this record. A copy from an unclean leader may have a gap in its place.
    /// A copy has no epochs for the records that its leader had deleted, and these do not count.
    fn has(&self, offset: Offset, entry: Entry) -> bool {
        self.objects.iter().any(|(id, (object, _))| {
            object.segment.epoch_of(offset).is_some()
                && self.states.get(id) == Some(&SegmentState::CopyFinished)
                && object.entry(offset).is_none_or(|copied| copied == entry)
        })
    }

    /// Describes the first remote record of `log` from `from` on that has no copy, or the wrong epoch.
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

    /// Returns an undeleted offset before a new leader's log, whose committed record is in the bucket.
    ///
    /// Retention may have changed `log` in the same event. It began at most at its first `high_watermark`.
    fn given_up(&self, history: &History, log: &Log, high_watermark: Offset) -> Option<Offset> {
        let first = log.entry(log.start())?;
        let mut earlier = (0..log.start().min(high_watermark)).zip(&history.committed);
        earlier.find_map(|(offset, (entry, _))| {
            let fits = (0..=first.leader_epoch).contains(&entry.leader_epoch);
            (offset >= self.deleted.max(log.start()) && fits && self.has(offset, *entry)).then_some(offset)
        })
    }

    fn check_copies(&self, node: NodeId, tp: TopicPartitionId, log: &Log) -> Result<(), Violation> {
        match self.unreadable(log, self.deleted) {
            Some(what) => wrong("offloaded-are-copied", format!("{tp:?}: for node {node}, {what}")),
            None => Ok(()),
        }
    }

    /// Returns an object that must be deleted. `log` is the leader's.
    ///
    /// A failed copy may stay while it has a record that no finished copy of this log has. An upload that
    /// ends after the grace time may stay for good.
    fn garbage(&self, log: &Log) -> Option<&Object> {
        let is_replaced = |object: &Object| {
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
    /// True if finished copies have the record of `log` at `offset`, but each of them also has a record at
    /// `lost` that `log` lacks.
    pub(crate) fn is_excluded(&self, tp: TopicPartitionId, log: &Log, offset: Offset, lost: Offset) -> bool {
        let (Some(tier), Some(entry)) = (self.partitions.get(&tp), log.entry(offset)) else { return false };
        let is_finished = |id| tier.states.get(id) == Some(&SegmentState::CopyFinished);
        let finished = tier.objects.iter().filter(|(id, _)| is_finished(*id)).map(|(_, (object, _))| object);
        let mut copies = finished.filter(|it| it.entry(offset) == Some(entry)).peekable();
        copies.peek().is_some()
            && copies.all(|it| it.entry(lost).is_some_and(|other| log.entry(lost) != Some(other)))
    }

    /// Checks a note of `node`.
    pub(super) fn on(
        &mut self,
        node: NodeId,
        note: &Note,
        histories: &BTreeMap<TopicPartitionId, History>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let (Note::Led { tp, .. }
        | Note::Deletes { tp, .. }
        | Note::HighWatermark { tp, leads: false, .. }
        | Note::Tiers { tp, .. }) = note
        else {
            return Ok(());
        };
        let Some(log) = disks.log(node, *tp) else { return Ok(()) };
        let tier = self.partitions.entry(*tp).or_default();
        let is_empty = |offset| histories.get(tp).is_some_and(|it| it.may_skip(offset));
        match note {
            Note::Led { high_watermark, .. } => {
                if let Some(offset) =
                    histories.get(tp).and_then(|history| tier.given_up(history, log, *high_watermark))
                {
                    let what = format!("{tp:?}: node {node} leads without the copied record at {offset}");
                    return wrong("resumed-keeps-log-start", what);
                }
                tier.deleted = tier.deleted.max(log.start());
            }
            Note::Deletes { to, .. } => tier.deleted = tier.deleted.max(*to),
            Note::Tiers { event, .. } => return self.happened(node, *tp, event, log, histories.get(tp)),
            _ if !(tier.deleted..log.start()).all(is_empty) => {
                let start = log.start();
                let deleted = tier.deleted;
                let what = format!("{tp:?}: node {node} starts at {start}, and leaders at most at {deleted}");
                return wrong("follower-keeps-log-start", what);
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
        history: Option<&History>,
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
                    return wrong(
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
                wrong("offloaded-are-found", format!("{tp:?}: node {node} finds no segment for {offset}"))
            }
            TierEvent::Missing(_) => Ok(()),
        }
    }

    /// Notes a request that has taken effect at the true time `at`. Checks that no replica needs a segment
    /// that the request deletes.
    pub(crate) fn stored(
        &mut self,
        at: Millis,
        request: &Request,
        image: &Image,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let tp = match request {
            Request::Write(record) => record.partition(),
            Request::Put(object) => object.segment.partition,
            Request::Delete(tp, _) | Request::Mark(tp, _) | Request::Notice(tp, ..) => *tp,
        };
        self.check_grace(at, request, image)?;
        let tier = self.partitions.entry(tp).or_default();
        match request {
            Request::Write(Record::Added(segment)) => {
                tier.states.entry(segment.id).or_insert(SegmentState::CopyStarted);
                return Ok(());
            }
            Request::Put(object) => {
                let is_late = at > object.segment.started.plus(GRACE_MS);
                tier.objects.insert(object.segment.id, (Arc::clone(object), is_late));
                return Ok(());
            }
            Request::Write(Record::Changed(change)) => {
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
            Request::Delete(_, id) => drop(tier.objects.remove(id)),
            Request::Mark(..) | Request::Notice(..) => return Ok(()),
        }
        if self.noticed.contains_key(&tp.topic) {
            // Replicas that have not heard of the topic's deletion lose their remote records, too.
            tier.deleted = Offset::MAX;
        }
        let mut logs = disks.0.keys().filter_map(|node| Some((*node, disks.log(*node, tp)?)));
        logs.try_for_each(|(node, log)| tier.check_copies(node, tp, log))
    }

    /// Checks that only deleted topics get notices, and that objects stay for the grace period.
    fn check_grace(&mut self, at: Millis, request: &Request, image: &Image) -> Result<(), Violation> {
        match request {
            Request::Notice(tp, ..) if image.topic_by_id(tp.topic).is_some() => {
                return wrong("deletions-have-evidence", format!("{} exists, but gets a notice", tp.topic));
            }
            Request::Notice(tp, ..) => drop(self.noticed.entry(tp.topic).or_insert(at)),
            Request::Mark(_, id) => drop(self.marked.entry(*id).or_insert(at)),
            Request::Delete(tp, id) => {
                let since = self.marked.get(id).into_iter().chain(self.noticed.get(&tp.topic)).min();
                if since.is_none_or(|since| at.since(*since) < DELETE_GRACE_MS) {
                    return wrong("deleted-objects-stay", format!("{tp:?}: {id:?} is deleted too early"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns a record that its leader cannot read, or garbage. Called after all faults are healed.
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

/// Checks that a batch from the bucket is the one that the replica's log had at its offsets. Only in the
/// gap of an elected log may it be the substitute for a marker.
fn check_served(
    node: NodeId,
    tp: TopicPartitionId,
    batch: &Batch,
    log: &Log,
    history: Option<&History>,
) -> Result<(), Violation> {
    let offset = batch.facts.last_offset;
    let served = batch.entry(offset);
    let own = log.entry(offset);
    let is_from_gap = batch.is_filler() && history.is_some_and(|it| it.was_in_gap(offset));
    if own.is_some() && served != own && !is_from_gap {
        let what = format!("{tp:?}: node {node} serves {served:?} at {offset}; its log had {own:?}");
        return wrong("remote-reads-keep-lineage", what);
    }
    Ok(())
}
