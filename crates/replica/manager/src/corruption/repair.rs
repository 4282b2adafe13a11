//! Repairs the corrupt replicas of one log directory. The rules are in `ottla_replica_core::repair`.

mod sources;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, hash_map::Entry},
    sync::{Arc, atomic::Ordering},
};

use ottla_replica_core::{
    Event,
    repair::{Facts, Repair, Step},
};
use ottla_storage::{Damage, Fault, Log};
use ottla_storage_core::Copied;
use ottla_types::{Millis, Offset, TopicPartitionId};

pub use self::sources::REPAIR_TAG;
pub(crate) use self::sources::Sources;
use crate::{Replica, log_dirs::Dir, partition::Withdrawal, parts::Parts};

/// Time in ms for which failed reads of a segment do not cause another verification of the whole segment.
const INSPECTED_MS: i64 = 30_000;

/// Pause in ms of a repair whose disk hangs, or that must begin again.
const PAUSE_MS: i64 = 1_000;

/// The repairs in one log dir.
pub(crate) struct Repairs {
    parts: Parts,
    dir: Arc<Dir>,
    cases: BTreeMap<TopicPartitionId, Case>,
    /// Segments that were verified as a whole, with the time.
    inspected: HashMap<(TopicPartitionId, Offset), Millis>,
}

/// The repair of one replica.
#[derive(Default)]
struct Case {
    repair: Repair,
    /// Corrupt ranges that were logged and are not repaired yet.
    found: Vec<Damage>,
    /// Corrupt ranges that were logged as having no healthy copy.
    hopeless: Vec<Damage>,
    /// Base offsets of corrupt segments without an index. Only a resync can replace them.
    unindexed: BTreeSet<Offset>,
}

impl Repairs {
    pub(crate) fn new(parts: Parts, dir: Arc<Dir>) -> Self {
        Self { parts, dir, cases: BTreeMap::new(), inspected: HashMap::new() }
    }

    /// Does the work that is due. Returns the time in ms until the next work; `None` if no corruption is
    /// known.
    pub(crate) fn run(&mut self) -> Option<i64> {
        let registry = Arc::clone(&self.parts.registry);
        let now = self.parts.registry.clock.ticks();
        self.inspected.retain(|_, at| now.since(*at) < INSPECTED_MS);
        for (id, segment) in self.dir.take_suspects() {
            registry.by_id(id).inspect(|replica| self.inspect(replica, segment, now));
        }
        let mut next: Option<Millis> = None;
        let mut cases = std::mem::take(&mut self.cases);
        self.dir.counts.damaged.store(cases.len(), Ordering::Relaxed);
        cases.retain(|id, case| {
            let at = registry.by_id(*id).and_then(|replica| self.advance(&replica, case));
            next = next.into_iter().chain(at).min();
            at.is_some()
        });
        self.dir.counts.damaged.store(cases.len(), Ordering::Relaxed);
        self.cases = cases;
        next.map(|at| at.since(registry.clock.ticks()))
    }

    fn is_stopped(&self) -> bool {
        self.dir.threads.scrub.alarm.is_stopped()
    }

    /// Verifies a whole segment after a failed read, because corruption is seldom limited to one batch.
    /// Starts a repair if it finds any.
    fn inspect(&mut self, replica: &Replica, segment: Offset, now: Millis) {
        let reader = Arc::clone(&replica.place().reader);
        if let Entry::Vacant(entry) = self.inspected.entry((replica.id(), segment)) {
            entry.insert(now);
            let end = reader.segments().iter().map(|next| next.base_offset).find(|base| *base > segment);
            let mut from = segment;
            let mut buffer = Vec::new();
            let end = end.unwrap_or_else(|| reader.log_end());
            while from < end && !self.is_stopped() {
                match reader.scrub(from, &mut buffer) {
                    Ok(scrubbed) => from = scrubbed.map_or(end, |scrubbed| scrubbed.next),
                    Err(fault) => return self.open_unindexed(replica, &fault),
                }
            }
        }
        if !reader.damage().is_empty() || replica.with(|owned| owned.lacks_producers) {
            self.cases.entry(replica.id()).or_default();
        }
    }

    fn open_unindexed(&mut self, replica: &Replica, fault: &Fault) {
        let Some(segment) = fault.unreadable_segment() else { return };
        if !replica.is_in_service() {
            return;
        }
        if self.cases.entry(replica.id()).or_default().unindexed.insert(segment) {
            self.dir.counts.found.add(1);
            tracing::error!(
                "{} is corrupt: {fault}. The segment has no index, so none of its records can be read. The \
                 replica resyncs from a healthy leader if it can. Otherwise stop the broker, and restore or \
                 remove the file",
                replica.name
            );
        }
    }

    /// Carries out the next steps of a repair. Returns the time of the next step; `None` if the repair is
    /// over.
    fn advance(&self, replica: &Arc<Replica>, case: &mut Case) -> Option<Millis> {
        let registry = &self.parts.registry;
        while !self.is_stopped() {
            // Update the eligibility before reading the image, so that no request to become eligible again is
            // sent after the image on which the next step is based.
            self.parts.assignments.set_withdrawn(replica, Withdrawal::Repair, case.repair.withdraws());
            let now = registry.clock.ticks();
            let image = registry.image();
            if replica.is_offline() {
                return (!replica.place().dir.is_offline()).then(|| now.plus(PAUSE_MS));
            }
            self.log_changes(replica, case);
            let partition = image.partition_by_id(replica.topic_id, replica.name.partition)?;
            let min_isr = replica.settings.load().min_insync_replicas;
            let has_damage = !case.found.is_empty() || !case.unindexed.is_empty();
            let facts = Facts::of(registry.node, partition, min_isr, replica.has_lost_records(), has_damage);
            let step = case.repair.next(now, &facts);
            self.parts.assignments.set_withdrawn(replica, Withdrawal::Repair, case.repair.withdraws());
            let is_stopped = || self.is_stopped();
            let mut sources = Sources::new(&self.parts, replica, &is_stopped);
            match step {
                Step::Wait(at) if at > now => {
                    self.log_hopeless(replica, case);
                    return Some(at);
                }
                Step::Wait(_) => {}
                Step::Copy => {
                    let copied = self.copy(replica, case, &mut sources);
                    case.repair.copied(registry.clock.ticks(), copied);
                }
                Step::ReadSource(node) => {
                    let is_healthy = sources.is_healthy(node);
                    case.repair.source_read(registry.clock.ticks(), node, is_healthy);
                }
                Step::StartOver => self.start_over(replica, case),
                // Reads may have found more corruption in the meantime.
                Step::Done if !case.found.is_empty() || !replica.complete_producers() => {
                    case.repair = Repair::default();
                    return Some(now.plus(PAUSE_MS));
                }
                Step::Done => return None,
            }
        }
        None
    }

    fn copy(&self, replica: &Replica, case: &mut Case, sources: &mut Sources<'_>) -> Copied {
        let reader = Arc::clone(&replica.place().reader);
        let mut copy_all = || {
            replica.with(|owned| owned.log.as_mut().map_or(Ok(()), Log::restore_files))?;
            let worst = if case.unindexed.is_empty() { Copied::All } else { Copied::OtherBytes };
            reader.damage().iter().try_fold(worst, |worst, damage| {
                Ok::<_, Fault>(
                    worst.max(reader.repair(damage, &mut |offset, bytes| sources.copy(offset, bytes))?),
                )
            })
        };
        copy_all().unwrap_or_else(|fault| {
            if fault.is_damage() && !matches!(fault, Fault::Io { op: "sync", .. }) {
                // A bad sector may refuse writes too, so resync, which puts the log into other sectors.
                return Copied::OtherBytes;
            }
            replica.fail(&fault);
            Copied::NoCopy
        })
    }

    fn start_over(&self, replica: &Replica, case: &mut Case) {
        tracing::warn!(
            "{} resyncs from its leader, because the corrupt batches cannot be repaired in place. This is \
             usual for compacted logs",
            replica.name
        );
        replica.on(Event::StartOver);
        self.parts.replication.moved(replica);
        if replica.place().reader.damage().is_empty() {
            let repaired = std::mem::take(&mut case.found).len() + std::mem::take(&mut case.unindexed).len();
            self.dir.counts.repaired.add(repaired as u64);
        }
    }

    /// Logs and counts the corrupt ranges that have appeared or disappeared since the last call.
    fn log_changes(&self, replica: &Replica, case: &mut Case) {
        let reader = Arc::clone(&replica.place().reader);
        let name = &replica.name;
        let known = reader.damage();
        case.unindexed.retain(|base| reader.segments().iter().any(|segment| segment.base_offset == *base));
        for Damage { offsets, .. } in case.found.extract_if(.., |found| !overlaps(found, &known)) {
            let outcome = if offsets.end > reader.log_start() { "repaired" } else { "deleted the corrupt" };
            tracing::info!("{name}: {outcome} offsets {} to {}", offsets.start, offsets.end - 1);
            self.dir.counts.repaired.add(1);
        }
        for damage in known {
            if !overlaps(&damage, &case.found) {
                let Damage { segment, bytes, offsets } = &damage;
                tracing::error!(
                    "{name} is corrupt: offsets {} to {} cannot be read from {} (bytes {} to {}). The \
                     broker copies them from another replica if it can. Check the disk",
                    offsets.start,
                    offsets.end - 1,
                    reader.segment_path(*segment).display(),
                    bytes.start,
                    bytes.end - 1
                );
                self.dir.counts.found.add(1);
                case.found.push(damage);
            }
        }
    }

    /// Tells the operator, once for each corrupt range, what to do if an attempt has failed to repair it.
    fn log_hopeless(&self, replica: &Replica, case: &mut Case) {
        let reader = Arc::clone(&replica.place().reader);
        if case.repair.has_failed() {
            for damage in reader.damage() {
                if !overlaps(&damage, &case.hopeless) {
                    tracing::error!(
                        "{} has no healthy copy of offsets {} to {} in {}. Reads of them fail, and the repair is tried \
                         again. Start the other replicas, check the object store if the topic is tiered, or restore \
                         the file from a backup. To discard these records, stop the broker and run \
                         `ottla storage salvage {}`",
                        replica.name,
                        damage.offsets.start,
                        damage.offsets.end - 1,
                        reader.segment_path(damage.segment).display(),
                        replica.place().dir.path().display()
                    );
                    case.hopeless.push(damage);
                }
            }
        }
    }
}

fn overlaps(damage: &Damage, others: &[Damage]) -> bool {
    others
        .iter()
        .any(|other| other.offsets.start < damage.offsets.end && damage.offsets.start < other.offsets.end)
}
