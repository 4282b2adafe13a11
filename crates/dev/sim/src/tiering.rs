//! Simulated remote storage: the bucket, `__remote_log_metadata`, and the events that the oracle checks.
//!
//! Brokers access the bucket and that log directly instead of through the simulated network, so a deposed
//! leader can still upload and delete while it is isolated. A request may be slow, fail, or take effect after
//! its sender has timed out. Each segment is stored as one object.

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage_core::{AbortedTransaction, LeaderEpochs, ProducerTable};
use ottla_tiered_core::{
    RemoteSegment, SegmentId, SegmentRecord,
    sweep::{Notice, NoticeKind, Notices},
};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicId, TopicPartitionId};

use crate::{
    log::{Batch, RecordId},
    message::short_name,
    rng::Rng,
};

/// The age in ms at which an unfinished upload counts as failed. Some requests take effect later than that.
pub(crate) const GRACE_MS: i64 = 800;
/// Time in ms for which deleted objects stay in the bucket.
pub(crate) const DELETE_GRACE_MS: i64 = 300;
/// A broker's timeout in ms for a request, after which it treats the request as failed.
const TIMEOUT_MS: i64 = 200;
/// The longest time in ms that a request can take to have an effect.
const LATEST_MS: i64 = 1_500;

/// An uploaded segment.
#[derive(Debug)]
pub(crate) struct SegmentObject {
    pub(crate) segment: RemoteSegment,
    pub(crate) batches: Vec<Batch>,
    /// All batches of the log up to the segment's end. Only the oracle reads them.
    pub(crate) whole_log: Vec<Batch>,
    /// Leader epochs from the log start to the segment's end.
    pub(crate) epochs: LeaderEpochs,
    /// Producers at the segment's end.
    pub(crate) producers: ProducerTable,
    /// Aborted transactions whose markers are in the segment.
    pub(crate) aborted: Vec<AbortedTransaction>,
}

impl SegmentObject {
    pub(crate) fn entry(&self, offset: Offset) -> Option<RecordId> {
        self.batches.iter().find_map(|batch| batch.entry(offset))
    }
}

/// A request that changes remote storage.
#[derive(Clone, Debug)]
pub(crate) enum RemoteRequest {
    /// Appends to `__remote_log_metadata`.
    Write(SegmentRecord),
    Put(Arc<SegmentObject>),
    Delete(TopicPartitionId, SegmentId),
    /// Writes the deletion marker of a segment.
    Mark(TopicPartitionId, SegmentId),
    /// Writes a notice that the partition's topic was deleted or purged.
    Notice(TopicPartitionId, NoticeKind, LeaderEpoch),
}

impl RemoteRequest {
    /// Returns a short description for the trace.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Write(SegmentRecord::Added(RemoteSegment {
                id,
                partition,
                offsets,
                epochs,
                broker,
                ..
            })) => {
                format!(
                    "{id:?} of {}: {broker} copies {offsets:?}, epochs {epochs:?}",
                    short_name(*partition)
                )
            }
            Self::Write(SegmentRecord::Changed(it)) => {
                format!("{:?}: {} writes {:?}", it.id, it.broker, it.state)
            }
            Self::Put(object) => format!("{:?} is uploaded", object.segment.id),
            Self::Mark(_, id) => format!("{id:?} is marked"),
            Self::Notice(tp, kind, _) => format!("{} is {}", tp.topic, kind.extension()),
            Self::Delete(_, id) => format!("{id:?} is deleted"),
        }
    }
}

/// The result of a request, as its sender sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteReply {
    /// The true time at which the sender learns the result.
    pub(crate) at: Millis,
    /// True if the request has taken effect. If false, it may still take effect later.
    pub(crate) is_ok: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RemoteStorage {
    /// The true time.
    pub(crate) now: Millis,
    /// True once all faults are healed.
    pub(crate) is_calm: bool,
    /// The records of `__remote_log_metadata`.
    pub(crate) records: Vec<SegmentRecord>,
    objects: BTreeMap<SegmentId, Arc<SegmentObject>>,
    /// The time at which the deletion marker of each segment was written.
    pub(crate) markers: BTreeMap<SegmentId, Millis>,
    pub(crate) notices: BTreeMap<TopicId, Notices>,
    /// Requests with the times at which they take effect.
    pending: Vec<(Millis, RemoteRequest)>,
    /// All requests fail before this time.
    down_until: Millis,
}

impl RemoteStorage {
    /// Accepts a request, and decides at random whether and when it takes effect.
    pub(crate) fn request(&mut self, rng: &mut Rng, request: RemoteRequest) -> RemoteReply {
        let timeout = RemoteReply { at: self.now.plus(TIMEOUT_MS), is_ok: false };
        let delay = match if self.is_calm { u64::MAX } else { rng.below(200) } {
            0 => {
                self.down_until = self.now.plus(rng.between(200, 1_500));
                return timeout;
            }
            1..=8 => return timeout,
            9..=20 => rng.between(TIMEOUT_MS, LATEST_MS),
            21..=40 => rng.between(20, TIMEOUT_MS),
            _ => rng.between(1, 20),
        };
        if self.now < self.down_until {
            return timeout;
        }
        let at = self.now.plus(delay);
        self.pending.push((at, request));
        if delay < TIMEOUT_MS { RemoteReply { at, is_ok: true } } else { timeout }
    }

    /// Downloads an object. Fails if the object is missing, during an outage, and sometimes at random.
    pub(crate) fn get(&self, rng: &mut Rng, id: SegmentId) -> Result<Arc<SegmentObject>, ErrorCode> {
        let fails = self.now < self.down_until || (!self.is_calm && rng.permille(20));
        let object = if fails { None } else { self.objects.get(&id) };
        object.cloned().ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// Moves to the true time `now`. Returns the requests that have taken effect, in order.
    pub(crate) fn advance(&mut self, now: Millis) -> Vec<(Millis, RemoteRequest)> {
        self.now = now;
        let mut due: Vec<_> = self.pending.extract_if(.., |(at, _)| *at <= now).collect();
        due.sort_by_key(|(at, _)| *at);
        for (at, request) in &due {
            match request {
                RemoteRequest::Write(record) => self.records.push(record.clone()),
                RemoteRequest::Put(object) => {
                    drop(self.objects.insert(object.segment.id, Arc::clone(object)))
                }
                RemoteRequest::Delete(_, id) => {
                    self.objects.remove(id);
                    self.markers.remove(id);
                }
                RemoteRequest::Mark(_, id) => drop(self.markers.insert(*id, *at)),
                RemoteRequest::Notice(tp, kind, epoch) => {
                    let notices = self.notices.entry(tp.topic).or_default();
                    let notice =
                        if *kind == NoticeKind::Deleted { &mut notices.deleted } else { &mut notices.purged };
                    *notice = Some(Notice { epoch: *epoch, at: *at });
                }
            }
        }
        due
    }
}

/// The local log start of a leader that has remote records (ListOffsets -4).
#[derive(Clone, Debug)]
pub(crate) struct LocalStart {
    pub(crate) tp: TopicPartitionId,
    pub(crate) offset: Offset,
    /// The epoch of the record before the offset.
    pub(crate) epoch: LeaderEpoch,
    /// The leader's batches before the offset. Only the oracle reads them.
    pub(crate) earlier: Vec<Batch>,
}

/// An action of a replica that involves remote storage, as reported to the oracle.
#[derive(Clone, Debug)]
pub(crate) enum TierEvent {
    /// The replica has deleted local segments, and relies on remote storage for their records.
    Offloaded,
    /// The replica has skipped the remote records, and started its local log at this offset.
    StartedFromBucket(Offset),
    /// The replica was elected with a log that is behind remote storage, and resumes after the last remote
    /// segment. The fields are the remote offsets, and the producers in that segment's snapshot.
    Resumed(std::ops::Range<Offset>, Vec<i64>),
    /// The replica has read these batches from remote storage for a consumer.
    Served(Vec<Batch>),
    /// The replica has found no remote segment for this offset.
    Missing(Offset),
}

/// How often each kind of checked tiered storage event occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierCounts {
    /// Completed uploads.
    pub copies: usize,
    /// Advances of a local log start offset.
    pub offloads: usize,
    /// Batches that consumers got from the bucket.
    pub reads: usize,
    /// Followers that skipped the remote records when they started their log.
    pub starts: usize,
    /// Leaders that resumed after the end of remote storage.
    pub resumes: usize,
    /// Completely uploaded segments that were deleted.
    pub expired: usize,
    /// Unfinished uploads that were deleted.
    pub swept: usize,
}
