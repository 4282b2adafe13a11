//! Jobs that validate and append the partitions of a large Fetch response in parallel, so that a follower's
//! throughput is not limited to what the fetcher's own task can append (docs/adr/0055).
//!
//! The fetcher's task queues the partitions ([`FetcherDriver::hand_over`]) and starts up to [`max_jobs`]
//! jobs, each of which appends queued partitions until none is left. The jobs report their results to the
//! fetcher's core, the state machine that plans the next request.
//!
//! That request normally waits until the appends are done, because its fetch offsets acknowledge the records.
//! If enough other partitions are catching up to fill another response, however, it is sent without the
//! lagging partitions that are still being appended. The partitions that it does wait for are called
//! *awaited*, and go to the front of the queue.
//!
//! Each job records the log directory that it is using in a [`TaskDiskUse`], so that it can be abandoned and
//! replaced if that disk stalls.

use std::{collections::VecDeque, sync::Arc};

use ottla_net::blocking::TimeSlice;
use ottla_replica_core::fetcher::PartitionFetch;
use ottla_service::{spawn_job_on, yield_now};
use ottla_types::TopicPartitionId;
use tokio::runtime::Handle;

use super::FetcherDriver;
use crate::{
    Replica,
    replication::fetcher::{memory::ResponseBuffer, message::FetchedPartition, takeover::TaskDiskUse},
};

/// One partition of a response, which the core has accepted.
pub(super) struct Append {
    pub(super) replica: Arc<Replica>,
    /// The request that `fetched` answers.
    pub(super) sent: PartitionFetch,
    pub(super) fetched: FetchedPartition,
    pub(super) response: Arc<ResponseBuffer>,
}

impl Append {
    /// True if the replica's log start offset is higher than the one that the request reported.
    pub(super) fn moves_log_start(&self) -> bool {
        self.replica.view().log_start > self.sent.log_start
    }

    /// True if there are records, and no new log start offset must be synced after appending them. Only such
    /// partitions may be queued, because the jobs do not sync log start offsets.
    pub(super) fn has_only_records(&self) -> bool {
        !self.fetched.records.is_empty()
            && self.fetched.log_start <= self.sent.log_start
            && !self.moves_log_start()
    }
}

/// The running jobs and the partitions that wait for one. Jobs exist only while there is work.
#[derive(Default)]
pub(super) struct Appenders {
    /// Has at most the partitions of two responses.
    queue: VecDeque<Append>,
    running: Vec<Appender>,
}

struct Appender {
    disk_use: Arc<TaskDiskUse>,
    /// The partition that the job has taken last.
    partition: Option<TopicPartitionId>,
}

/// Returns the maximum number of jobs of one fetcher. One worker stays free for the sockets.
pub(super) fn max_jobs(runtime: &Handle) -> usize {
    runtime.metrics().num_workers().saturating_sub(1).max(1)
}

impl FetcherDriver {
    /// Queues a partition for the jobs. The caller must then call [`start_appenders`](Self::start_appenders).
    pub(super) fn hand_over(&self, append: Append) {
        let is_awaited = self.core.lock().hand_over(&append.fetched.key, append.sent.leader_epoch);
        let queue = &mut self.appenders.lock().queue;
        if is_awaited { queue.push_front(append) } else { queue.push_back(append) }
    }

    /// Starts jobs for the waiting partitions.
    pub(super) fn start_appenders(self: &Arc<Self>, runtime: &Handle) {
        let mut appenders = self.appenders.lock();
        let missing = max_jobs(runtime).saturating_sub(appenders.running.len()).min(appenders.queue.len());
        let disk_uses: Vec<_> =
            std::iter::repeat_with(|| Arc::new(TaskDiskUse::new())).take(missing).collect();
        appenders.running.extend(
            disk_uses.iter().map(|disk_use| Appender { disk_use: Arc::clone(disk_use), partition: None }),
        );
        drop(appenders);
        for disk_use in disk_uses {
            let fetcher = Arc::clone(self);
            spawn_job_on(runtime, async move { fetcher.run_appender(&disk_use).await });
        }
    }

    /// Abandons the jobs that are in a call to the disk of this log directory, and pauses their partitions.
    /// New jobs take over the rest of the queue.
    pub(super) fn replace_appenders_in(self: &Arc<Self>, dir: usize, runtime: &Handle) {
        let is_stuck = |appender: &mut Appender| appender.disk_use.replace_if_in(dir);
        let stuck: Vec<_> = self.appenders.lock().running.extract_if(.., is_stuck).collect();
        for key in stuck.into_iter().filter_map(|appender| appender.partition) {
            // `false`: after the backoff, fetch again without asking for the leader's offsets.
            self.core.lock().pause(&key, false, self.clock.ticks());
            self.wake();
        }
        self.start_appenders(runtime);
    }

    /// Appends queued partitions until none is left or the job is replaced. Wakes the fetcher's task once its
    /// next request no longer waits for an append.
    async fn run_appender(&self, disk_use: &Arc<TaskDiskUse>) {
        let mut slice = TimeSlice::begin();
        while let Some(append) = self.next_append(disk_use) {
            // The only error is that this job was replaced.
            if self.append(disk_use, &append, self.clock.ticks()).is_err() {
                return;
            }
            drop(append);
            let is_awaited = self.core.lock().awaits_appends();
            if is_awaited {
                slice.yield_if_over().await;
            } else {
                self.wake();
                // Tokio runs the woken fetcher task on this same worker, and only after this job has yielded.
                yield_now().await;
            }
        }
    }

    /// Returns the next partition for a job. The job must end after `None`.
    fn next_append(&self, disk_use: &Arc<TaskDiskUse>) -> Option<Append> {
        let mut appenders = self.appenders.lock();
        if self.is_stopped() {
            appenders.queue.clear();
        }
        // A job that is no longer listed has been replaced.
        let at = appenders.running.iter().position(|appender| Arc::ptr_eq(&appender.disk_use, disk_use))?;
        let next = appenders.queue.pop_front();
        match &next {
            Some(append) => appenders.running[at].partition = Some(append.fetched.key),
            None => drop(appenders.running.swap_remove(at)),
        }
        next
    }
}
