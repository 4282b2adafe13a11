//! Schedules the upload, expiry and scrub jobs of the tiered partitions that this broker leads.
//!
//! One task does this for all partitions, so each pass reads only the offsets and roles that the replicas
//! have published (`Replica::view`). A partition is evaluated in full after a segment roll, an election or
//! the end of a job, and otherwise every `remote.log.manager.task.interval.ms`.

mod tracked;

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use ottla_metadata::Image;
use ottla_net::blocking::TimeSlice;
use ottla_types::{Millis, Offset, TopicPartitionId, WarnEachMinute, millis};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use self::tracked::{JobKind, Stage, TrackedPartition, Work};
use crate::{
    copy, expiry,
    reader::Reader,
    repair::scrub,
    shared::{JobContext, Leadership},
};

/// Longest time between two passes in ms, and thus the longest delay before a roll is noticed.
const TICK_MS: i64 = 1000;

/// Shortest time between two passes, so that events in quick succession share a pass.
const PAUSE: Duration = Duration::from_millis(5);

/// How long a shutdown waits for jobs that use the disk. After that, the logs are closed anyway.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Time in ms for which an upload may be continuously due before a warning is logged.
const LAGGING_MS: i64 = 10 * 60_000;

/// The outcome of a job. An error states the reason and the remedy.
type JobOutcome = (TopicPartitionId, JobKind, Result<(), String>);

/// The jobs of one kind.
#[derive(Default)]
struct JobQueue {
    /// Partitions that are waiting for a free job slot, each at most once. First-in, first-out order keeps a
    /// busy partition from starving the others.
    waiting: VecDeque<TopicPartitionId>,
    running: usize,
    failure_warning: WarnEachMinute,
}

struct Driver {
    shared: Arc<JobContext>,
    /// The image that `tracked` was made from.
    image: Arc<Image>,
    /// The tiered replicas, and formerly tiered or removed ones that still have jobs.
    tracked: HashMap<TopicPartitionId, TrackedPartition>,
    /// Indexed by [`JobKind`].
    queues: [JobQueue; JobKind::ALL.len()],
    jobs: JoinSet<JobOutcome>,
    lag_warning: WarnEachMinute,
}

/// Runs until the broker stops. Keeps the reader alive until then.
pub(crate) async fn run(shared: Arc<JobContext>, reader: Arc<Reader>) {
    let mut images = shared.image.watch();
    let mut driver = Driver {
        shared: Arc::clone(&shared),
        image: Arc::new(Image::new()),
        tracked: HashMap::new(),
        queues: Default::default(),
        jobs: JoinSet::new(),
        lag_warning: WarnEachMinute::default(),
    };
    let mut next_upkeep = Millis(0);
    loop {
        let now = shared.clock.ticks();
        if now >= next_upkeep {
            next_upkeep = last_tick(now, TICK_MS).plus(TICK_MS);
            reader.upkeep();
            driver.report(now);
        }
        let next = driver.pass(now).min(next_upkeep);
        let done = tokio::select! {
            biased;
            () = shared.stopped() => break,
            Some(Ok(done)) = driver.jobs.join_next() => Some(done),
            _ = images.changed() => None,
            () = sleep(millis(next.since(now))) => None,
        };
        sleep(PAUSE).await;
        done.into_iter().for_each(|done| driver.finish_job(done));
        while let Some(Ok(done)) = driver.jobs.try_join_next() {
            driver.finish_job(done);
        }
    }
    let _ = timeout(SHUTDOWN_TIMEOUT, async { while driver.jobs.join_next().await.is_some() {} }).await;
}

impl Driver {
    /// Evaluates the partitions that are due, and starts jobs. Returns the time of the next pass.
    fn pass(&mut self, now: Millis) -> Millis {
        self.follow_image();
        let Self { shared, tracked, queues, .. } = self;
        let mut next = now.plus(TICK_MS);
        let mut unready = 0;
        // The time slice limits how long this loop over all partitions occupies the runtime's worker.
        TimeSlice::begin().for_each(tracked.iter_mut(), |(id, partition)| {
            let is_tiered = partition.is_hosted && partition.replica.tiering().is_some();
            // `with_segments` returns `None` until the partition's catalog has been read to its end.
            let is_ready = is_tiered && shared.metadata.with_segments(*id, |_| ()).is_some();
            unready += i64::from(is_tiered && !is_ready);
            let leads = partition.replica.view().is_leader && !shared.replicas.is_self_fenced();
            if !is_ready || !leads || shared.owner.is_restore_test() {
                return partition.clear_leader_state(shared);
            }
            for kind in partition.evaluate_if_due(shared, now) {
                queues[kind as usize].waiting.push_back(*id);
            }
            next = next.min(partition.next_check);
        });
        tracked.retain(|_, partition| partition.is_hosted || partition.has_jobs());
        shared.counts.unready_partitions.set(unready);
        if unready > 0 {
            shared.metadata.want_topic();
        }
        let config = shared.replicas.config();
        self.start_jobs(JobKind::Copy, config.remote.copiers);
        self.start_jobs(JobKind::Expiry, config.remote.expirers);
        self.start_jobs(JobKind::Scrub, config.remote.expirers);
        next_tick(next, config.remote.task_interval_ms)
    }

    /// Updates the set of tiered replicas if the image has changed.
    fn follow_image(&mut self) {
        let image = self.shared.image.get();
        if Arc::ptr_eq(&image, &self.image) {
            return;
        }
        let has_new_configs = !Arc::ptr_eq(&image.configs, &self.image.configs);
        self.tracked.values_mut().for_each(|partition| partition.is_hosted = false);
        // These are all topics with replicas on this broker.
        for topic in self.shared.replicas.traffic().0 {
            // All replicas of a topic have the same settings.
            for replica in topic.replicas().take_while(|replica| replica.tiering().is_some()) {
                let partition = self
                    .tracked
                    .entry(replica.id())
                    .or_insert_with(|| TrackedPartition::new(Arc::clone(replica)));
                partition.replica = Arc::clone(replica);
                partition.is_hosted = true;
                if has_new_configs {
                    partition.next_check = Millis(0);
                }
            }
        }
        self.shared.counts.forget_deleted(|name| image.topic(name).is_some());
        self.image = image;
    }

    /// Starts queued jobs of one kind until `limit` of them are running.
    fn start_jobs(&mut self, kind: JobKind, limit: usize) {
        let queue = &mut self.queues[kind as usize];
        while queue.running < limit.max(1)
            && let Some(id) = queue.waiting.pop_front()
        {
            let Some(partition) = self.tracked.get_mut(&id) else { continue };
            let job = &mut partition.jobs[kind as usize];
            let Stage::Queued(epoch, work) = job.stage else { continue };
            job.stage = Stage::Running;
            queue.running += 1;
            let shared = Arc::clone(&self.shared);
            let replica = Arc::clone(&partition.replica);
            let leadership = Leadership { shared, replica, epoch, needs_uploads: kind == JobKind::Copy };
            self.jobs.spawn(async move { (id, kind, run_job(&leadership, work).await) });
        }
    }

    /// Records the end of a job, with a backoff if it has failed, and makes its partition due for evaluation.
    fn finish_job(&mut self, (id, kind, result): JobOutcome) {
        let queue = &mut self.queues[kind as usize];
        let now = self.shared.clock.ticks();
        queue.running -= 1;
        let Some(partition) = self.tracked.get_mut(&id) else { return };
        partition.next_check = now;
        let job = &mut partition.jobs[kind as usize];
        job.stage = Stage::Idle;
        let Err(reason) = result else {
            job.failures = 0;
            return;
        };
        job.failures = job.failures.saturating_add(1);
        job.not_before = now.plus(self.shared.backoff_ms(job.failures));
        let name = partition.replica.name();
        let counts = self.shared.counts.for_topic(&name.topic);
        match kind {
            JobKind::Copy => counts.copy_errors.add(1),
            JobKind::Expiry => counts.delete_errors.add(1),
            JobKind::Scrub => {}
        }
        if queue.failure_warning.warns(now) {
            warn!("{} has failed for {name}, and will be retried: {reason}", kind.name());
        }
    }

    /// Warns about a lagging upload, and logs when earlier problems have ended.
    fn report(&mut self, now: Millis) {
        let missing: usize = self.shared.scrubs.lock().values().map(|schedule| schedule.missing()).sum();
        self.shared.counts.missing_segments.set(missing as i64);
        for kind in JobKind::ALL {
            let fails = self.tracked.values().any(|partition| partition.jobs[kind as usize].failures > 0);
            if !fails && self.queues[kind as usize].failure_warning.resolve() {
                info!("{} works again", kind.name());
            }
        }
        let behind = self
            .tracked
            .values()
            .filter_map(|partition| Some((now.since(partition.behind_since?), partition)));
        match behind.filter(|(ms, _)| *ms >= LAGGING_MS).max_by_key(|(ms, _)| *ms) {
            Some((ms, partition)) if self.lag_warning.warns(now) => warn!(
                "Uploads of {} to the bucket have lagged for {} minutes, so its disk may fill up. {}",
                partition.replica.name(),
                ms / 60_000,
                lag_remedy(partition.unstable_from())
            ),
            None if self.lag_warning.resolve() => info!("Uploads to the bucket are no longer lagging"),
            _ => {}
        }
    }
}

/// Rounds a time down to a tick. All partitions are aligned to the same ticks, because each pass visits them
/// all.
fn last_tick(at: Millis, interval_ms: i64) -> Millis {
    at.plus(-at.0.rem_euclid(interval_ms.clamp(1, TICK_MS)))
}

/// Rounds a time up to a tick.
fn next_tick(at: Millis, interval_ms: i64) -> Millis {
    last_tick(at.plus(interval_ms.clamp(1, TICK_MS) - 1), interval_ms)
}

/// Returns the remedy for a lagging upload. `unstable_from` is the last stable offset, if the upload is
/// waiting for it to advance.
fn lag_remedy(unstable_from: Option<Offset>) -> String {
    match unstable_from {
        Some(offset) => format!(
            "They wait for the open transaction at offset {offset}, or for the in-sync replicas. \
             Find the producer with kafka-transactions describe-producers, and end its transaction"
        ),
        None => "Check the store, remote.log.manager.copier.thread.pool.size and \
                 remote.log.manager.copy.max.bytes.per.second"
            .to_owned(),
    }
}

/// Runs a job. Losing the leadership does not count as a failure.
async fn run_job(leadership: &Leadership, work: Work) -> Result<(), String> {
    if !leadership.is_current() {
        return Ok(());
    }
    let result = match work {
        Work::Roll(base) => copy::roll(leadership, base),
        Work::Copy(base) => Box::pin(copy::copy(leadership, base, copy::Purpose::Next)).await,
        Work::Scrub => leadership.run_while_current(Box::pin(scrub::scrub(leadership))).await,
        Work::Expire => Box::pin(expiry::expire(leadership)).await,
    };
    if leadership.is_current() { result } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_ticks_when_times_differ() {
        assert_eq!([2001, 2500, 3000].map(|at| next_tick(Millis(at), 30_000)), [Millis(3000); 3]);
        assert_eq!([200, 299].map(|at| last_tick(Millis(at), 100)), [Millis(200); 2]);
    }

    #[test]
    fn names_transaction_when_copy_waits_for_it() {
        assert!(lag_remedy(Some(17)).contains("transaction at offset 17"));
        assert!(!lag_remedy(None).contains("transaction"));
    }
}
