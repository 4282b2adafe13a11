//! Repairs corrupt replicas with the real [`Repair`]. Repairs have no timers, but advance after each event.
//!
//! Simulates `corruption/repair.rs` and `corruption/repair/sources.rs` of `ottla-replica-manager`.

use std::collections::BTreeMap;

use ottla_replica_core::{
    Event,
    repair::{Repair, ReplicaStatus, SourceResponse, SourceVerification, Step, is_candidate, sources},
};
use ottla_storage_core::RepairResult;
use ottla_types::{ErrorCode, NodeId, Offset, TopicPartitionId};

use super::{Broker, InFlightRequest, hosting::rules};
use crate::{
    InjectedBug,
    env::{Env, Observation},
    log::{Batch, Log},
    message::{FetchPartition, FetchedPartition, Message, Reader, short_name},
    replica::Replica,
};

/// The repair of one replica.
#[derive(Default)]
pub(super) struct ReplicaRepair {
    repair: Repair,
    /// The step in progress, and its outstanding Fetch.
    job: Option<(Job, InFlightRequest)>,
    response: Option<FetchedPartition>,
}

enum Job {
    /// Fetches intact copies of the corrupt batches. `results` is keyed by the last offset of each batch, and
    /// the last entry of `untried` is the one being fetched.
    Copy { results: BTreeMap<Offset, RepairResult>, untried: Vec<(NodeId, Offset)> },
    /// Reads the source's log to check that it is intact.
    Read { source: NodeId, read: SourceVerification },
}

impl ReplicaRepair {
    pub(super) fn must_leave_isr(&self, env: &Env<'_>) -> bool {
        self.repair.must_leave_isr() && !env.has_bug(InjectedBug::ResyncWhileInSync)
    }

    /// Stores the response if it belongs to this repair's Fetch, and ignores it otherwise.
    pub(super) fn fetched(&mut self, id: u64, partitions: &[FetchedPartition]) {
        if self.job.as_ref().is_some_and(|(_, asked)| asked.id == id) {
            self.response = partitions.first().cloned();
        }
    }

    /// Continues the job after a response or a timeout.
    fn resume(&mut self, env: &mut Env<'_>, replica: &Replica, log: &mut Log) {
        let is_due =
            |(_, asked): &mut (Job, InFlightRequest)| self.response.is_some() || asked.deadline <= env.now;
        let Some((mut job, _)) = self.job.take_if(is_due) else { return };
        let response = self.response.take().ok_or(ErrorCode::NETWORK_EXCEPTION);
        match (&mut job, response.and_then(|it| if it.error.is_ok() { Ok(it) } else { Err(it.error) })) {
            (Job::Copy { results, untried }, found) => {
                if let Some(((_, last), found)) = untried.pop().zip(found.ok()) {
                    if served(&found).has_compacted_away(last) {
                        // A later source may still have the batch.
                        results.insert(last, RepairResult::ContentDiffers);
                    } else if let Some(copy) = candidate(log, &found) {
                        let copied = log.repair(last, copy);
                        env.note(Observation::Repairs { copied });
                        results.insert(last, copied);
                        untried.retain(|(_, other)| *other != last);
                    }
                }
            }
            (Job::Read { source, read }, found) => {
                if let Some(is_healthy) = read.on_response(found.map(|it| served(&it))) {
                    return self.repair.on_source_verified(env.now, *source, is_healthy);
                }
            }
        }
        self.run(env, replica, job);
    }

    /// Sends the job's next Fetch, or passes its result to the core.
    fn run(&mut self, env: &mut Env<'_>, replica: &Replica, mut job: Job) {
        let own = &replica.partition;
        let (to, from) = match &mut job {
            Job::Copy { results, untried } => match untried.last() {
                Some(&(to, last)) => (to, last.max(own.local_start())),
                None => {
                    return self.repair.on_copy_result(
                        env.now,
                        results.values().copied().fold(RepairResult::All, Ord::max),
                    );
                }
            },
            Job::Read { source, read } => {
                (*source, read.offset(own.log_start()..own.local_start(), own.high_watermark()))
            }
        };
        let mut asked = FetchPartition::of_consumer(replica.tp, from);
        asked.position.leader_only = false;
        asked.repairs = true;
        let request = |id| Message::Fetch { id, reader: Reader::Consumer, partitions: vec![asked] };
        self.job = Some((job, InFlightRequest::send(env, to, request)));
    }
}

impl Broker {
    /// Completes, at random, some of the scrubs that reassignments are waiting for. Simulates
    /// `scrub/reassignments.rs` of `ottla-replica-manager`.
    pub(super) fn run_scrubs(&mut self, env: &mut Env<'_>) {
        for (replica, log) in self.each_replica() {
            let Some(leader_epoch) = replica.partition.awaited_scrub() else { continue };
            if env.rng.permille(100) {
                log.corruption.values_mut().for_each(|corruption| corruption.is_found = true);
                if log.corruption.is_empty() {
                    log.is_scrubbed = true;
                    replica.on(env, log, Event::Scrubbed { leader_epoch });
                }
            }
        }
    }

    /// Starts a repair for each replica with known corruption, and advances all repairs.
    pub(super) fn run_repairs(&mut self, env: &mut Env<'_>) {
        for (tp, _) in self.disk.logs.iter().filter(|(_, log)| log.found_corruption().next().is_some()) {
            self.repairs.entry(*tp).or_default();
        }
        for (tp, mut case) in std::mem::take(&mut self.repairs) {
            let had_to_leave_isr = case.repair.must_leave_isr();
            let goes_on = self.advance(env, tp, &mut case).is_some();
            if case.repair.must_leave_isr() != had_to_leave_isr {
                self.unreported.insert(tp);
            }
            self.repairs.extend(goes_on.then_some((tp, case)));
        }
    }

    /// Carries out the next step of a repair. Returns `None` if the repair is over.
    fn advance(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, case: &mut ReplicaRepair) -> Option<()> {
        let topic = self.image.topic_by_id(tp.topic)?;
        let log = self.disk.logs.get_mut(&tp)?;
        let partition = topic.partition(tp.partition)?;
        let replica = self.replicas.get(&tp)?;
        let had_to_leave_isr = case.repair.must_leave_isr();
        case.resume(env, replica, log);
        // If this event has moved the high watermark, the repair waits. The oracle checks that move against
        // the disk after the event, so the log must still contain the records.
        let has_advanced =
            |note: &Observation| matches!(note, Observation::HighWatermark { tp: moved, .. } if *moved == tp);
        if case.job.is_some() || env.notes.iter().any(has_advanced) {
            return Some(());
        }
        let min_isr = rules(&self.image, &topic.name).min_insync_replicas;
        let has_loss = replica.partition.loss().is_some();
        let mut status =
            ReplicaStatus::of(self.id, partition, min_isr, has_loss, log.found_corruption().next().is_some());
        status.is_ineligible |= env.has_bug(InjectedBug::ResyncWhileInSync) && had_to_leave_isr;
        let step = case.repair.next(env.now, &status);
        if !matches!(step, Step::Wait(_)) {
            env.trace_line(|| format!("repair of {}: {step:?}, {status:?}", short_name(tp)));
        }
        match step {
            Step::Wait(_) => {}
            Step::Copy => {
                let sources = sources(self.id, partition, &self.image);
                // Remote storage is the last resort.
                if case.repair.has_failed() {
                    self.repair_from_bucket(env, tp);
                }
                case.run(env, &self.replicas[&tp], copy_job(&sources, &self.disk.logs[&tp]));
            }
            Step::VerifySource(source) => {
                case.run(env, replica, Job::Read { source, read: SourceVerification::default() })
            }
            Step::Resync => {
                self.notify_replica(env, tp, Event::Resync);
                self.log_moved(env, tp);
            }
            Step::Done => return None,
        }
        Some(())
    }
}

fn served(found: &FetchedPartition) -> SourceResponse {
    let FetchedPartition { log_start, local_start, high_watermark, is_stale, .. } = *found;
    let last = found.batches.last().map(|it| it.info.last_offset);
    SourceResponse { log_start, local_start, high_watermark, is_stale, last }
}

/// Returns the first batch of a response, if it may replace one in `log`.
fn candidate<'a>(log: &Log, found: &'a FetchedPartition) -> Option<&'a Batch> {
    let first = found.batches.iter().find(|batch| !batch.is_removed());
    first.filter(|it| is_candidate(log.epochs(), it.info.last_offset, it.leader_epoch, found.high_watermark))
}

/// Returns a job that requests each corrupt batch from each source in turn.
fn copy_job(sources: &[NodeId], log: &Log) -> Job {
    let others = |last| sources.iter().rev().map(move |node| (*node, last));
    let results = log.found_corruption().map(|last| (last, RepairResult::NoCopy)).collect();
    Job::Copy { results, untried: log.found_corruption().flat_map(others).collect() }
}
