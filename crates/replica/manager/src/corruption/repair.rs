//! Repairs the corrupt replicas of one log directory.
//!
//! The directory's scrubber thread, which verifies checksums in the background, calls [`Repairs::run`]. A
//! repair has these steps:
//!
//! 1. A failed read or the scrubber reports a suspect segment. `inspect_segment` verifies the whole segment,
//!    and starts a repair if it confirms the corruption.
//! 2. `advance` asks the replica's [`Repair`] state machine for the next step, and carries it out. The first
//!    choice is to overwrite the corrupt batches with copies from other replicas or from remote storage.
//! 3. If that is impossible, as in a compacted log, the replica verifies the leader's log and then *resyncs*:
//!    it sets its own log aside and replicates the partition again.
//! 4. Finally the producer state is rebuilt, if corrupt batches had to be skipped when it was last built.
//!
//! To give up leadership, and during a resync, the state machine asks for the replica to be *ineligible*: the
//! broker reports it to the controller as offline, which removes it from the ISR and prevents its election.

mod sources;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, hash_map::Entry},
    sync::{Arc, atomic::Ordering},
};

use ottla_replica_core::{
    Event,
    repair::{Repair, ReplicaStatus, Step},
};
use ottla_storage::{CorruptRange, Log, Operation, StorageError};
use ottla_storage_core::RepairResult;
use ottla_types::{Millis, Offset, TopicPartitionId};

pub use self::sources::REPAIR_TAG;
pub(crate) use self::sources::RepairSources;
use crate::{Replica, components::Components, log_dirs::Dir, partition::IneligibleReason};

/// Time in ms for which failed reads of a segment do not cause another verification of the whole segment.
const INSPECTED_MS: i64 = 30_000;

/// Pause in ms of a repair whose disk hangs, or that must begin again.
const PAUSE_MS: i64 = 1_000;

/// The repairs in one log dir.
pub(crate) struct Repairs {
    components: Components,
    dir: Arc<Dir>,
    repairs: BTreeMap<TopicPartitionId, ReplicaRepair>,
    /// Segments that were verified as a whole, with the time.
    inspected: HashMap<(TopicPartitionId, Offset), Millis>,
}

/// The repair of one replica.
#[derive(Default)]
struct ReplicaRepair {
    machine: Repair,
    /// Corrupt ranges that were logged and are not repaired yet.
    corrupt_ranges: Vec<CorruptRange>,
    /// Corrupt ranges that were logged as having no healthy copy.
    without_healthy_copy: Vec<CorruptRange>,
    /// Base offsets of corrupt segments without an index. Only a resync can replace them.
    unindexed: BTreeSet<Offset>,
}

impl Repairs {
    pub(crate) fn new(components: Components, dir: Arc<Dir>) -> Self {
        Self { components, dir, repairs: BTreeMap::new(), inspected: HashMap::new() }
    }

    /// Does the work that is due. Returns the time in ms until the next work; `None` if no corruption is
    /// known.
    pub(crate) fn run(&mut self) -> Option<i64> {
        let registry = Arc::clone(&self.components.registry);
        let now = self.components.registry.clock.ticks();
        self.inspected.retain(|_, at| now.since(*at) < INSPECTED_MS);
        for (id, segment) in self.dir.take_suspects() {
            registry.by_id(id).inspect(|replica| self.inspect_segment(replica, segment, now));
        }
        let mut next: Option<Millis> = None;
        let mut repairs = std::mem::take(&mut self.repairs);
        self.dir.scrub_metrics.corrupt.store(repairs.len(), Ordering::Relaxed);
        repairs.retain(|id, repair| {
            let at = registry.by_id(*id).and_then(|replica| self.advance(&replica, repair));
            next = next.into_iter().chain(at).min();
            at.is_some()
        });
        self.dir.scrub_metrics.corrupt.store(repairs.len(), Ordering::Relaxed);
        self.repairs = repairs;
        next.map(|at| at.since(registry.clock.ticks()))
    }

    fn is_stopped(&self) -> bool {
        self.dir.threads.scrub.alarm.is_stopped()
    }

    /// Verifies a whole segment after a failed read, because corruption is seldom limited to one batch.
    /// Starts a repair if it finds any.
    fn inspect_segment(&mut self, replica: &Replica, segment: Offset, now: Millis) {
        let reader = Arc::clone(&replica.location().reader);
        if let Entry::Vacant(entry) = self.inspected.entry((replica.id(), segment)) {
            entry.insert(now);
            let end = reader.segments().iter().map(|next| next.base_offset).find(|base| *base > segment);
            let mut from = segment;
            let mut buffer = Vec::new();
            let end = end.unwrap_or_else(|| reader.log_end());
            while from < end && !self.is_stopped() {
                match reader.scrub(from, &mut buffer) {
                    Ok(scrubbed) => from = scrubbed.map_or(end, |scrubbed| scrubbed.next),
                    Err(error) => return self.start_unindexed_repair(replica, &error),
                }
            }
        }
        if !reader.corruption().is_empty() || replica.with(|state| state.producer_state_incomplete) {
            self.repairs.entry(replica.id()).or_default();
        }
    }

    /// Starts a repair for a segment that cannot be read at all, if `error` names one.
    fn start_unindexed_repair(&mut self, replica: &Replica, error: &StorageError) {
        let Some(segment) = error.unreadable_segment() else { return };
        if !replica.is_in_service() {
            return;
        }
        if self.repairs.entry(replica.id()).or_default().unindexed.insert(segment) {
            self.dir.scrub_metrics.found.add(1);
            tracing::error!(
                "{} is corrupt: {error}. The segment has no index, so none of its records can be read. The \
                 replica resyncs from a healthy leader if it can. Otherwise stop the broker, and restore or \
                 remove the file",
                replica.name
            );
        }
    }

    /// Carries out the next steps of a repair. Returns the time of the next step; `None` if the repair is
    /// over.
    fn advance(&self, replica: &Arc<Replica>, repair: &mut ReplicaRepair) -> Option<Millis> {
        let registry = &self.components.registry;
        while !self.is_stopped() {
            // Update the eligibility before reading the image. The state machine may discard the log because
            // the image shows the replica as ineligible, so no request to become eligible again may be sent
            // after that image was read.
            self.components.assignments.set_ineligible(
                replica,
                IneligibleReason::Repair,
                repair.machine.must_leave_isr(),
            );
            let now = registry.clock.ticks();
            let image = registry.image();
            if replica.is_offline() {
                // Wait for a disk that hangs, but end the repair if the directory has failed.
                return (!replica.location().dir.is_offline()).then(|| now.plus(PAUSE_MS));
            }
            self.log_changes(replica, repair);
            let partition = image.partition_by_id(replica.topic_id, replica.name.partition)?;
            let min_isr = replica.settings.load().min_insync_replicas;
            let has_corruption = !repair.corrupt_ranges.is_empty() || !repair.unindexed.is_empty();
            let status = ReplicaStatus::of(
                registry.node,
                partition,
                min_isr,
                replica.has_lost_records(),
                has_corruption,
            );
            let step = repair.machine.next(now, &status);
            self.components.assignments.set_ineligible(
                replica,
                IneligibleReason::Repair,
                repair.machine.must_leave_isr(),
            );
            let is_stopped = || self.is_stopped();
            let mut sources = RepairSources::new(&self.components, replica, &is_stopped);
            match step {
                Step::Wait(at) if at > now => {
                    self.log_unrepaired(replica, repair);
                    return Some(at);
                }
                Step::Wait(_) => {}
                Step::Copy => {
                    let copied = self.copy_corrupt_ranges(replica, repair, &mut sources);
                    repair.machine.on_copy_result(registry.clock.ticks(), copied);
                }
                Step::VerifySource(node) => {
                    let is_healthy = sources.is_healthy(node);
                    repair.machine.on_source_verified(registry.clock.ticks(), node, is_healthy);
                }
                Step::Resync => self.begin_resync(replica, repair),
                // Start over if reads have found more corruption in the meantime, or if the producer state
                // still cannot be rebuilt.
                Step::Done if !repair.corrupt_ranges.is_empty() || !replica.complete_producers() => {
                    repair.machine = Repair::default();
                    return Some(now.plus(PAUSE_MS));
                }
                Step::Done => return None,
            }
        }
        None
    }

    /// Tries to overwrite all corrupt ranges with copies from `sources`. Returns the worst result.
    fn copy_corrupt_ranges(
        &self,
        replica: &Replica,
        repair: &mut ReplicaRepair,
        sources: &mut RepairSources<'_>,
    ) -> RepairResult {
        let reader = Arc::clone(&replica.location().reader);
        // Copying cannot repair a segment without an index, so such a segment leads to a resync.
        let mut copy_all = || {
            replica.with(|state| state.log.as_mut().map_or(Ok(()), Log::restore_files))?;
            let worst =
                if repair.unindexed.is_empty() { RepairResult::All } else { RepairResult::ContentDiffers };
            reader.corruption().iter().try_fold(worst, |worst, corruption| {
                Ok::<_, StorageError>(
                    worst.max(reader.repair(corruption, &mut |offset, bytes| sources.copy(offset, bytes))?),
                )
            })
        };
        copy_all().unwrap_or_else(|error| {
            if error.is_corruption() && !matches!(error, StorageError::Io { op: Operation::Sync, .. }) {
                // A bad sector may refuse writes too, so resync, which puts the log into other sectors.
                return RepairResult::ContentDiffers;
            }
            replica.handle_storage_error(&error);
            RepairResult::NoCopy
        })
    }

    fn begin_resync(&self, replica: &Replica, repair: &mut ReplicaRepair) {
        tracing::warn!(
            "{} resyncs from its leader, because the corrupt batches cannot be repaired in place. This is \
             usual for compacted logs",
            replica.name
        );
        replica.on(Event::Resync);
        self.components.fetchers.reset_position(replica);
        if replica.location().reader.corruption().is_empty() {
            let repaired = std::mem::take(&mut repair.corrupt_ranges).len()
                + std::mem::take(&mut repair.unindexed).len();
            self.dir.scrub_metrics.repaired.add(repaired as u64);
        }
    }

    /// Logs and counts the corrupt ranges that have appeared or disappeared since the last call.
    fn log_changes(&self, replica: &Replica, repair: &mut ReplicaRepair) {
        let reader = Arc::clone(&replica.location().reader);
        let name = &replica.name;
        let current_ranges = reader.corruption();
        // Forget the segments that are no longer part of the log.
        repair.unindexed.retain(|base| reader.segments().iter().any(|segment| segment.base_offset == *base));
        for CorruptRange { offsets, .. } in
            repair.corrupt_ranges.extract_if(.., |range| !overlaps(range, &current_ranges))
        {
            let outcome = if offsets.end > reader.log_start() { "repaired" } else { "deleted the corrupt" };
            tracing::info!("{name}: {outcome} offsets {} to {}", offsets.start, offsets.end - 1);
            self.dir.scrub_metrics.repaired.add(1);
        }
        for corruption in current_ranges {
            if !overlaps(&corruption, &repair.corrupt_ranges) {
                let CorruptRange { segment, bytes, offsets } = &corruption;
                tracing::error!(
                    "{name} is corrupt: offsets {} to {} cannot be read from {} (bytes {} to {}). The \
                     broker copies them from another replica if it can. Check the disk",
                    offsets.start,
                    offsets.end - 1,
                    reader.segment_path(*segment).display(),
                    bytes.start,
                    bytes.end - 1
                );
                self.dir.scrub_metrics.found.add(1);
                repair.corrupt_ranges.push(corruption);
            }
        }
    }

    /// Tells the operator, once for each corrupt range, what to do if an attempt has failed to repair it.
    fn log_unrepaired(&self, replica: &Replica, repair: &mut ReplicaRepair) {
        let reader = Arc::clone(&replica.location().reader);
        if repair.machine.has_failed() {
            for corruption in reader.corruption() {
                if !overlaps(&corruption, &repair.without_healthy_copy) {
                    tracing::error!(
                        "{} has no healthy copy of offsets {} to {} in {}. Reads of them fail, and the repair is tried \
                         again. Start the other replicas, check the object store if the topic is tiered, or restore \
                         the file from a backup. To discard these records, stop the broker and run \
                         `ottla storage salvage {}`",
                        replica.name,
                        corruption.offsets.start,
                        corruption.offsets.end - 1,
                        reader.segment_path(corruption.segment).display(),
                        replica.location().dir.path().display()
                    );
                    repair.without_healthy_copy.push(corruption);
                }
            }
        }
    }
}

fn overlaps(corruption: &CorruptRange, others: &[CorruptRange]) -> bool {
    others.iter().any(|other| {
        other.offsets.start < corruption.offsets.end && corruption.offsets.start < other.offsets.end
    })
}
