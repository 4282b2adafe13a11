//! Tiered storage with the real rules: leaders upload segments, expire them and clean up failed uploads, and
//! all replicas offload their local segments.
//!
//! Simulates the driver of `ottla-tiered-manager`, and the local retention of `ottla-replica-manager`. The
//! work has no timers, but advances after each event. A job continues even after its broker has lost
//! leadership.

mod sweep;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use ottla_replica_core::{Event, Partition};
use ottla_storage_core::{SegmentEndState, retention::RetentionLimits};
use ottla_tiered_core::{
    Catalog, CopyLag, LocalLog, PartitionSegments, RemoteSegment, SegmentId, SegmentRecord, SegmentState,
    sweep::{Expiry, Sweep, retirements},
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId, is_internal_topic};
use uuid::Uuid;

use super::{Broker, deletion::retention};
use crate::{
    InjectedBug,
    env::{Env, Observation},
    log::Log,
    replica::Replica,
    tiering::{GRACE_MS, RemoteReply, RemoteRequest, SegmentObject, TierEvent},
};

/// A broker's knowledge of remote segments, and its work on them. A crash loses all of it.
#[derive(Default)]
pub(super) struct Tiers {
    catalog: Catalog,
    /// Number of records in the catalog. `None` until the broker has read all records once.
    read: Option<usize>,
    next_read: Option<Millis>,
    next_plan: Millis,
    copies: BTreeMap<TopicPartitionId, Job>,
    deletions: BTreeMap<TopicPartitionId, Job>,
}

/// Requests that are sent one after the other, until one fails.
#[derive(Default)]
struct Job {
    requests: VecDeque<RemoteRequest>,
    reply: Option<RemoteReply>,
    /// The number of remote log metadata records when the job finished. The next job waits until the catalog
    /// has applied that many.
    written: Option<usize>,
}

impl Job {
    fn of(requests: Vec<RemoteRequest>) -> Self {
        Self { requests: requests.into(), ..Self::default() }
    }

    /// Sends the next request if the previous one has completed. Returns false once the job is finished.
    fn advance(&mut self, env: &mut Env<'_>, read: usize) -> bool {
        match self.reply {
            Some(reply) if reply.at > env.remote.now => return true,
            Some(reply) if !reply.is_ok => return false,
            _ => {}
        }
        let Some(request) = self.requests.pop_front() else {
            return *self.written.get_or_insert(env.remote.records.len()) > read;
        };
        self.reply = Some(env.remote.request(env.rng, request));
        true
    }
}

impl Tiers {
    /// Returns the remote segments of a partition. `None` while they are not known yet.
    pub(super) fn segments(&self, tp: TopicPartitionId) -> Option<&PartitionSegments> {
        self.read.map(|_| self.catalog.segments_of(tp))
    }

    /// Applies new records to the catalog. Occasionally the next read is delayed, so that the catalog lags
    /// for longer than the grace period.
    fn follow_records(&mut self, env: &mut Env<'_>) {
        if *self.next_read.get_or_insert_with(|| env.now.plus(env.rng.between(0, 300))) > env.now {
            return;
        }
        for record in &env.remote.records[self.read.unwrap_or(0)..] {
            self.catalog.apply(record.clone());
            if let SegmentRecord::Added(segment) = record
                && env.has_bug(InjectedBug::TrustStartedCopy)
            {
                self.catalog.apply(change(env, segment, SegmentState::CopyFinished));
            }
        }
        self.read = Some(env.remote.records.len());
        let stalls = !env.remote.is_calm && env.rng.permille(15);
        let pause = if stalls { env.rng.between(200, 2_000) } else { env.rng.between(5, 50) };
        self.next_read = Some(env.now.plus(pause));
    }
}

impl Broker {
    /// Advances the catalog and the running jobs. At longer intervals, it also plans the uploads, offloads
    /// and deletions of each tiered replica.
    pub(super) fn run_tiers(&mut self, env: &mut Env<'_>) {
        self.tiers.follow_records(env);
        if !env.hangs && self.tiers.read == Some(env.remote.records.len()) {
            for tp in self.replicas.keys().copied().collect::<Vec<_>>() {
                self.activate_pending_leader(env, tp);
            }
        }
        let tiers = &mut self.tiers;
        let Some(read) = tiers.read else { return };
        tiers.copies.retain(|_, job| job.advance(env, read));
        tiers.deletions.retain(|_, job| job.advance(env, read));
        if env.hangs || tiers.next_plan > env.now {
            return;
        }
        tiers.next_plan = env.now.plus(env.rng.between(30, 120));
        tiers.sweep_topics(env, &self.image);
        for (&tp, replica) in &mut self.replicas {
            let topic = self.image.topic_by_id(tp.topic).filter(|topic| !is_internal_topic(&topic.name));
            let (Some(topic), Some(log)) = (topic, self.disk.logs.get_mut(&tp)) else { continue };
            let segments = tiers.catalog.segments_of(tp);
            offload(env, segments, replica, log);
            if replica.partition.leads().is_none() {
                continue;
            }
            let lineage = replica.partition.lineage();
            let files = log.stored_files();
            let last_stable_offset = replica.partition.last_stable_offset();
            let local = LocalLog { lineage: &lineage, segments: &files, last_stable_offset };
            if let Some(base) = segments.next_copy(&local, CopyLag::default(), env.wall) {
                let end = local.segments_from(base)[1].base;
                if log.verify_range(base..end) {
                    let copy = || copy_job(env, (&topic.name, tp), &replica.partition, log, (base, end));
                    tiers.copies.entry(tp).or_insert_with(copy);
                }
            }
            let limits = retention(&self.image, tp.topic).unwrap_or(RetentionLimits::NONE);
            let (start, requests) = expire(env, segments, &local, replica.partition.leader_epoch(), limits);
            if start > lineage.log_start {
                replica.delete_before(env, log, start);
            }
            if !requests.is_empty() && replica.partition.log_start() >= start {
                tiers.deletions.entry(tp).or_insert_with(|| Job::of(requests));
            }
        }
    }
}

/// Deletes local segments that have been uploaded and synced. `local.retention.bytes` is drawn at random on
/// every call.
fn offload(env: &mut Env<'_>, segments: &PartitionSegments, replica: &mut Replica, log: &mut Log) {
    if env.rng.permille(300) {
        log.sync_rolled();
    }
    let lineage = replica.partition.lineage();
    let copied_end = if env.has_bug(InjectedBug::IgnoreLineage) {
        let finished = segments.all().filter(|(_, state)| *state == SegmentState::CopyFinished);
        finished.map(|(segment, _)| segment.offsets.end).fold(lineage.local_start, Offset::max)
    } else {
        segments.verified_end(&lineage, segments.copied_end(&lineage), &|_| true, 1).0
    };
    let files = log.stored_files();
    let stored = replica.partition.stored_log(&files);
    let limits = RetentionLimits { ms: -1, bytes: env.rng.between(0, 16) };
    let Some(expired) = stored.offloaded(limits, env.wall, copied_end.min(log.recovery_point())) else {
        return;
    };
    if expired.roll {
        log.roll();
    }
    if expired.log_start > lineage.local_start {
        log.offload(lineage.log_start, expired.log_start);
        replica.on(env, log, Event::Offloaded { to: expired.log_start });
        env.note(Observation::Tiers { tp: replica.tp, event: TierEvent::Offloaded });
    }
}

/// Returns the job that uploads the segment from `base` to `end`.
fn copy_job(
    env: &mut Env<'_>,
    (topic, tp): (&Arc<str>, TopicPartitionId),
    partition: &Partition,
    log: &Log,
    (base, end): (Offset, Offset),
) -> Job {
    let aborted = partition.producers().aborted(base, end).collect();
    let state = SegmentEndState::of(partition.epochs(), partition.producers(), end, aborted);
    let segment = RemoteSegment {
        id: SegmentId(Uuid::from_u64_pair(env.rng.next(), env.id())),
        topic: Arc::clone(topic),
        partition: tp,
        offsets: base..end,
        max_timestamp: env.wall.0,
        size: u32::try_from(end - base).expect("few"),
        epochs: state.epochs_from(base),
        has_no_aborts: state.aborted.is_empty(),
        custom: None,
        broker: env.node,
        // Use the object store's clock, because the nodes' wall clocks differ by more than the simulation's
        // grace period.
        started: env.remote.now,
    };
    let added = SegmentRecord::Added(segment.clone());
    let finished = change(env, &segment, SegmentState::CopyFinished);
    let whole_log = log.read(0, end, usize::MAX);
    let SegmentEndState { epochs, producers, aborted } = state;
    let object = SegmentObject {
        segment,
        batches: log.read(base, end, usize::MAX),
        whole_log,
        epochs,
        producers,
        aborted,
    };
    Job::of(vec![
        RemoteRequest::Write(added),
        RemoteRequest::Put(Arc::new(object)),
        RemoteRequest::Write(finished),
    ])
}

/// Returns a leader's next log start offset, and the requests that then delete expired segments and failed
/// uploads.
fn expire(
    env: &Env<'_>,
    segments: &PartitionSegments,
    log: &LocalLog<'_>,
    leader_epoch: LeaderEpoch,
    limits: RetentionLimits,
) -> (Offset, Vec<RemoteRequest>) {
    let abandoned_before =
        if env.has_bug(InjectedBug::NeverSweep) { Millis(0) } else { env.remote.now.plus(-GRACE_MS) };
    let sweep = Sweep { segments, leader_epoch, abandoned_before, is_intact: &|_| false };
    let Expiry { log_start, mut obsolete } = sweep.expiry(log, limits, env.wall);
    if env.has_bug(InjectedBug::SweepUncovered) {
        obsolete.extend(segments.copying().filter(|segment| segment.started < abandoned_before));
    }
    let mut records = retirements(&obsolete, log_start, env.wall);
    records.extend(obsolete.iter().map(|segment| change(env, segment, SegmentState::DeleteStarted)));
    let mut requests = sweep::started_deletions(env, segments);
    requests.extend(records.into_iter().map(RemoteRequest::Write));
    (log_start, requests)
}

fn change(env: &Env<'_>, segment: &RemoteSegment, state: SegmentState) -> SegmentRecord {
    SegmentRecord::change(segment, state, env.node, env.wall)
}
