//! Copies batches for a mirror: fetches them from one broker of the source cluster, like a consumer with
//! `read_uncommitted`, and appends them to the partitions that this broker leads.
//!
//! The module `routes` starts one [`Fetcher`] per connection to the source, and sends it its partitions as
//! [`Jobs`]. Because the source's log may have been truncated or replaced after any error, a partition is
//! fetched only while it has a [`Cursor`]: a fetch position that results from comparing both logs, and that
//! validates the next batches. A partition without one is *unaligned*. Each iteration of [`Fetcher::run`]
//! does this:
//!
//! 1. It applies new jobs. New or changed partitions are unaligned.
//! 2. It asks the controller for the changes that partitions wait for: a higher leader epoch, which must stay
//!    above the epochs of the copied batches, or a record that a tombstone may be missing.
//! 3. It compares the logs of the unaligned partitions whose backoff has expired, and creates their cursors
//!    (module `align`).
//! 4. It sends one Fetch request and appends the batches. Any error drops the partition's cursor, so that the
//!    partition is unaligned again.
//!
//! [`FetcherCore`], which followers use too, manages the fetch session and divides the size of a response
//! among the partitions. It knows only the partitions with a cursor. The [`MirrorLink`] is the state that all
//! tasks of the mirror share on this broker.

mod align;
mod message;
pub(crate) mod trial;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ottla_client::Address;
use ottla_codec::messages::{FetchResponse, fetch_response::PartitionData};
use ottla_config::MemoryPool;
use ottla_mirror_core::{
    AcceptedBatches, Cursor, CursorParams, MirrorProblem, ReplicationWindow, SourceOffsets,
};
use ottla_mirror_state::MirrorChange;
use ottla_net::{
    blocking::block_in_place_if,
    peer::{Peer, PeerError},
};
use ottla_replica_core::fetcher::{FetchLimits, FetcherCore, LogPosition, SessionRequest, Step};
use ottla_replica_manager::{FrameRef, LogEnd, MirrorWriteError, Replica};
use ottla_types::{Backoff, ErrorCode, LeaderEpoch, Millis, NodeId, TopicId, TopicPartitionId, millis};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::warn;

use self::message::TopicIdMap;
use crate::{
    link::{LedPartition, MirrorLink},
    source::Source,
};

/// Backoff before the logs of a partition are compared again.
const RETRY: Backoff = Backoff::from_millis(50, 3_000);
/// Milliseconds between two progress updates for the partitions without new data.
const UPKEEP_MS: i64 = 1_000;
/// Maximum fetch wait in milliseconds while a partition is waiting for its followers to catch up.
const FOLLOWER_WAIT_MS: i64 = 100;
/// Pause in milliseconds after a response without records, because a misbehaving source may respond without
/// waiting.
const IDLE_MS: i32 = 10;
/// Maximum throttle time in milliseconds that is accepted from the source's quota.
const MAX_THROTTLE_MS: i32 = 60_000;
/// Response size in bytes from which the appends run as blocking work, off the async worker thread.
const LONG_RESPONSE: usize = 1 << 20;
/// Upper bound for the bytes of a response that describe one partition and its topic.
const PARTITION_OVERHEAD: usize = 320;

/// A partition to copy.
#[derive(Clone)]
pub(crate) struct PartitionToMirror {
    pub(crate) led: Arc<LedPartition>,
    pub(crate) params: CursorParams,
    pub(crate) source_id: TopicId,
    /// Epoch of the source's leader. It is sent with each fetch, so that every election at the source causes
    /// an error and thus a new cursor.
    pub(crate) source_epoch: LeaderEpoch,
}

impl PartialEq for PartitionToMirror {
    fn eq(&self, other: &Self) -> bool {
        // `complete_at` (the stored time at which the log was last caught up) is ignored. It advances when
        // this leader reports a later time, which is no reason to compare the logs again.
        let params = |job: &Self| CursorParams { complete_at: None, ..job.params };
        let identity = |job: &Self| (Arc::as_ptr(&job.led), params(job), job.source_id, job.source_epoch);
        identity(self) == identity(other)
    }
}

/// The work of one fetcher.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Jobs {
    pub(crate) partitions: Vec<PartitionToMirror>,
    /// Number of the mirror's fetchers on this broker, which share the memory for responses.
    pub(crate) fetchers: usize,
    /// Number of those fetchers that connect to the same source broker, which share
    /// `fetch.response.max.bytes`.
    pub(crate) fetchers_of_leader: usize,
}

struct PartitionState {
    job: PartitionToMirror,
    cursor: Option<Cursor>,
    backoff: Backoff,
    window: ReplicationWindow,
}

impl PartitionState {
    fn must_wait(&self) -> bool {
        let LedPartition { replica, progress, .. } = &*self.job.led;
        replica.awaits_followers(self.window.required)
            || self.cursor.as_ref().is_some_and(|it| it.is_held(&progress.lock()))
    }
}

/// Copies partitions over one connection to their leader at the source.
pub(crate) struct Fetcher {
    link: Arc<MirrorLink>,
    source: Arc<Source>,
    leader: NodeId,
    peer: Peer,
    core: FetcherCore,
    entries: HashMap<TopicPartitionId, PartitionState>,
    topic_ids: TopicIdMap,
    /// The partitions without a cursor, each with the time at which its logs are compared next.
    unaligned: HashMap<TopicPartitionId, Millis>,
    /// The partitions that are not fetched until their local followers have caught up, because too many of
    /// their bytes are uncommitted, and the position topics that have reached their limit.
    awaiting_followers: HashSet<TopicPartitionId>,
    /// The changes of the metadata that partitions wait for.
    changes: Vec<MirrorChange>,
    next_upkeep: Millis,
    /// The wall-clock time at which the source wrote its last response. It is not the time of arrival,
    /// because a response can lie in a buffer for as long as this process is paused.
    answered_at: Millis,
}

fn position(cursor: &Cursor) -> LogPosition {
    let log_end = cursor.fetch_offset();
    LogPosition { log_start: -1, log_end, last_epoch: -1, must_resync: false }
}

/// Applies what a cursor has accepted to a log that ends at `end`.
fn write(
    replica: &Arc<Replica>,
    mut end: LogEnd,
    accepted: &AcceptedBatches,
    frame: &FrameRef,
) -> Result<(), MirrorWriteError> {
    let mut batches = &accepted.batches[..];
    if let (Some(skipped), None, Some(first)) = (&accepted.skipped, accepted.start, batches.first()) {
        end = replica.abort_in_gap(end, skipped.end.max(first.header.base_offset))?;
        // The empty batch that ends a gap is not needed if the markers have filled it.
        if end.offset > first.header.base_offset {
            batches = &[];
        }
    }
    replica.append_mirrored(end, accepted.start, batches, frame)
}

impl Fetcher {
    pub(crate) fn new(
        link: Arc<MirrorLink>,
        source: Arc<Source>,
        leader: NodeId,
        (host, port): &Address,
    ) -> Self {
        Self {
            peer: source.fetchers.separate(None, host, *port),
            link,
            source,
            leader,
            core: FetcherCore::new(UPKEEP_MS),
            entries: HashMap::new(),
            topic_ids: TopicIdMap::default(),
            unaligned: HashMap::new(),
            awaiting_followers: HashSet::new(),
            changes: Vec::new(),
            next_upkeep: Millis(0),
            answered_at: Millis(0),
        }
    }

    fn now(&self) -> Millis {
        self.link.context.clock.ticks()
    }

    /// Compares logs and fetches in a loop. `jobs` delivers the partitions to copy.
    pub(crate) async fn run(mut self, mut jobs: watch::Receiver<Jobs>) {
        loop {
            if jobs.has_changed().unwrap_or(false) {
                let jobs = jobs.borrow_and_update().clone();
                self.replace_jobs(jobs);
            }
            Box::pin(self.request_changes()).await;
            let has_compared_logs = Box::pin(self.align_due()).await;
            let now = self.now();
            self.awaiting_followers
                .retain(|key| self.entries.get(key).is_some_and(PartitionState::must_wait));
            let mut until = self
                .unaligned
                .values()
                .copied()
                .fold(now.plus(self.source.settings.wait_ms.into()), Millis::min);
            if !self.awaiting_followers.is_empty() {
                self.core.throttle(now, |key| self.awaiting_followers.contains(key));
                until = until.min(now.plus(FOLLOWER_WAIT_MS));
            }
            // The wait ends after the configured fetch wait, or when the next comparison of logs or the next
            // check of the followers is due.
            let wait_ms = until.since(now).max(0) as i32;
            match self.core.next(now) {
                Step::Fetch(request) => {
                    // If logs have just been compared, request an immediate response for their new cursors.
                    Box::pin(self.fetch(&request, if has_compared_logs { 0 } else { wait_ms })).await
                }
                _ => {
                    let wait = millis(FOLLOWER_WAIT_MS.min(wait_ms.into()));
                    // There is nothing to fetch, so wait for new jobs. The fetcher ends if their sender is
                    // gone.
                    if let Ok(Err(_)) = timeout(wait, jobs.clone().changed()).await {
                        return;
                    }
                }
            }
        }
    }

    /// Replaces the jobs. Unchanged ones keep their cursors.
    fn replace_jobs(&mut self, jobs: Jobs) {
        let now = self.now();
        let mut former = std::mem::take(&mut self.entries);
        self.topic_ids = TopicIdMap::from_partitions(&jobs.partitions);
        for job in jobs.partitions {
            let key = job.led.replica.id();
            let entry = former.remove(&key).filter(|old| old.job == job).unwrap_or_else(|| {
                job.led.progress.lock().problem.get_or_insert(MirrorProblem::Unchecked);
                self.core.remove(&key);
                self.unaligned.insert(key, now);
                PartitionState { job, cursor: None, backoff: RETRY, window: ReplicationWindow::default() }
            });
            self.entries.insert(key, entry);
        }
        for key in former.keys() {
            self.core.remove(key);
            self.unaligned.remove(key);
        }
        // Start a new fetch session. Removing partitions from the old session would require their topic names
        // or ids, which `topic_ids` no longer has.
        self.core.on_interrupted(now);
        let settings = &self.source.settings;
        let memory = self.link.context.replicas.config().memory.of(MemoryPool::Followers);
        self.core.set_limits(FetchLimits {
            partition_bytes: settings.partition_bytes,
            may_raise: true,
            response_bytes: settings.response_bytes.div_ceil(jobs.fetchers_of_leader.max(1)),
            // The fetchers share the memory pool equally. With a throttle, they share at most one second's
            // worth of bytes.
            memory_bytes: (memory.min(settings.rate.unwrap_or(usize::MAX)) / jobs.fetchers.max(1)).max(1),
            appenders: 1,
        });
    }

    /// Sends one Fetch request, appends the records, and then pauses if a quota or the throttle requires it.
    async fn fetch(&mut self, request: &SessionRequest, wait_ms: i32) {
        let due_at = self.link.context.clock.wall().plus(wait_ms.into());
        let topic_ids = &self.topic_ids;
        let result = self
            .peer
            .request(topic_ids.versions(), |version| topic_ids.request(version, request, wait_ms))
            .await;
        let now = self.now();
        let response = match result {
            Ok((_, it)) if self.core.on_response(now, ErrorCode(it.error_code), it.session_id) => it,
            Ok((_, it)) => return self.fail_all(&MirrorProblem::of_code(ErrorCode(it.error_code))),
            Err(error) => {
                self.core.request_failed(now);
                let (host, port) = self.peer.address();
                let remedy =
                    if matches!(error, PeerError::TooLong(..)) { ". Raise ottla.memory.bytes" } else { "" };
                let text = format!("cannot fetch from {host}:{port}: {error}{remedy}");
                return self.fail_all(&MirrorProblem::Waiting(text));
            }
        };
        self.answered_at = due_at.min(self.link.context.clock.wall());
        let throttle_ms = response.throttle_time_ms.clamp(0, MAX_THROTTLE_MS);
        let bytes = self.append_response(response);
        // `upkeep` assumes that an omitted partition has no new data, which is not true of a throttled
        // response.
        if throttle_ms == 0 && self.next_upkeep <= now {
            self.next_upkeep = now.plus(UPKEEP_MS);
            self.upkeep();
        }
        let pause =
            millis(throttle_ms.max(if bytes == 0 { IDLE_MS } else { 0 })).max(self.charge_throttle(bytes));
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }

    /// Returns the pause that `mirror.replication.throttled.rate` demands after a response.
    fn charge_throttle(&self, bytes: usize) -> Duration {
        let Some(rate) = self.source.settings.rate else { return Duration::ZERO };
        let now = self.link.context.clock.monotonic();
        let mut until = self.link.throttled_until.lock();
        *until = now.max(*until) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        *until - now
    }

    /// Appends the records of a response, and returns their total size in bytes.
    fn append_response(&mut self, response: FetchResponse) -> usize {
        let partitions = self.topic_ids.partitions(response);
        let sizes = partitions.iter().filter_map(|(key, data)| Some((*key, data.records.as_ref()?.len())));
        let sizes: Vec<_> = sizes.filter(|(_, bytes)| *bytes > 0).collect();
        // No partition is throttled individually, because the mirror's throttle pauses the whole fetcher.
        self.core.record_response_sizes(&sizes, |_| false);
        let bytes = sizes.iter().map(|(_, bytes)| bytes).sum();
        let frame = FrameRef::new(bytes + PARTITION_OVERHEAD * partitions.len());
        block_in_place_if(bytes >= LONG_RESPONSE, || {
            for (key, data) in partitions {
                let is_first = sizes.first().is_some_and(|(first, _)| *first == key);
                if let Err(problem) = self.append(key, data, is_first, &frame) {
                    self.fail_partition(key, problem);
                }
            }
        });
        bytes
    }

    /// Validates and appends one partition of a response. `is_first` is true for the first partition with
    /// records, which must contain a complete batch. After an error, the caller must drop the cursor.
    fn append(
        &mut self,
        key: TopicPartitionId,
        data: PartitionData,
        is_first: bool,
        frame: &FrameRef,
    ) -> Result<(), MirrorProblem> {
        // The core only decides whether the response is outdated. The partition's error code is handled
        // below.
        let is_current = self.core.check(&key, ErrorCode::NONE, self.now()).is_some();
        let (true, Some(PartitionState { job, cursor: Some(cursor), backoff, window })) =
            (is_current, self.entries.get_mut(&key))
        else {
            return Ok(());
        };
        if data.error_code != 0 {
            return Err(MirrorProblem::of_code(ErrorCode(data.error_code)));
        }
        let LedPartition { replica, progress, .. } = &*job.led;
        let wall = self.answered_at;
        let expected_end = LogEnd { leader_epoch: job.params.leader_epoch, offset: cursor.log_end() };
        let records = data.records.unwrap_or_default();
        let source = SourceOffsets {
            start: data.log_start_offset,
            stable: data.last_stable_offset,
            end: data.high_watermark,
        };
        let accepted = cursor.accept(&records, source, &mut progress.lock(), wall);
        if accepted.start.is_some() || !accepted.batches.is_empty() {
            write(replica, expected_end, &accepted, frame)
                .map_err(|error| MirrorProblem::Waiting(error.to_string()))?;
            if let Some(skipped) = &accepted.skipped {
                self.link.skipped_records.add(skipped.end.abs_diff(skipped.start));
                warn!(
                    "The mirror {} skips the offsets {} to {} of {}, which the source has deleted before they \
                     were copied",
                    self.link.name,
                    skipped.start,
                    skipped.end - 1,
                    replica.name()
                );
            }
            let bytes: usize = accepted.batches.iter().map(|batch| batch.bytes.len()).sum();
            self.link.copied_bytes.add(bytes as u64);
            backoff.reset();
            window.record_append(bytes, cursor.log_end());
            if replica.awaits_followers(window.required) {
                self.awaiting_followers.insert(key);
            }
        }
        if cursor.is_held(&progress.lock()) {
            self.awaiting_followers.insert(key);
        }
        // A rejected batch is reported only now, after the valid batches before it were appended.
        accepted.problem.map_or(Ok(()), Err)?;
        if is_first {
            cursor.check_first(&records)?;
        }
        cursor.confirm(&mut progress.lock(), wall);
        self.core.record_progress(&key, job.source_epoch, position(cursor));
        Ok(())
    }

    /// Records that the partitions which incremental fetch responses omit are still up to date, so that their
    /// lag stays known.
    fn upkeep(&self) {
        for (key, PartitionState { job, cursor, .. }) in &self.entries {
            if let (Some(cursor), false) = (cursor, self.awaiting_followers.contains(key)) {
                cursor.confirm(&mut job.led.progress.lock(), self.answered_at);
            }
        }
    }

    /// Drops all cursors, because the source may have restarted with different logs.
    fn fail_all(&mut self, problem: &MirrorProblem) {
        let aligned = self.entries.iter().filter(|(_, entry)| entry.cursor.is_some());
        for key in aligned.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.fail_partition(key, problem.clone());
        }
    }
}
