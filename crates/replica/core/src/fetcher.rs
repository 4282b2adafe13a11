//! Decides what one replica fetcher requests from its leader next.
//!
//! A fetcher replicates partitions from one leader, like Kafka's `ReplicaFetcherThread`. Mirrors of other
//! clusters use the same logic. This module does no I/O: the fetcher's task calls [`FetcherCore::next`],
//! performs the returned [`Step`], and reports the results and the time. For a Fetch response, it calls
//! `on_response`, then `check` for each partition, then applies the records and reports the log's new
//! position.
//!
//! The leader takes a fetch offset as the follower's acknowledgement of all earlier records. Therefore a
//! request never has an offset beyond the appended records, and it contains only the partitions that are
//! `Ready`:
//!
//! | Stage | Entered when | Left when |
//! |---|---|---|
//! | `Ready` | the partition is assigned, or another stage ends | one of the events below occurs |
//! | `Appending` | another task gets its records to append | that task reports the result |
//! | `OutOfRange` | the leader's local log lacks the fetch offset | the log is adjusted after ListOffsets |
//! | `Paused` | an error occurs, or the replication quota is used up | the pause is over |
//! | `Failed` | its disk has failed | it is assigned again |
//!
//! Two mechanisms avoid idle time:
//!
//! - The leader may hold a Fetch until it has records (a long poll). If a partition that is missing from that
//!   request becomes ready, the fetcher *interrupts* the poll and sends a new request.
//! - The next request normally waits for all appends. If enough other partitions have a backlog to fill
//!   another response, the fetcher *fetches ahead* instead, leaving out the lagging partitions that are still
//!   being appended.

mod backlog;
mod results;
mod session;

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{Backoff, LeaderEpoch, Millis, Offset, TopicPartitionId};

use backlog::Backlog;
pub use backlog::FetchLimits;
use session::Session;
pub use session::{PartitionFetch, SessionRequest};

/// Initial backoff after an error, in ms. It doubles with each further error, up to
/// `replica.fetch.backoff.ms`.
const FIRST_BACKOFF_MS: i64 = 10;
/// Minimum time between two interrupted long polls, in ms.
const INTERRUPT_MS: i64 = 50;
/// Pause of a throttled partition, in ms.
const THROTTLE_MS: i64 = 100;
/// Number of errors in a row after which a partition no longer interrupts long polls.
const MAX_INTERRUPTING_FAILURES: u32 = 6;
/// Minimum size in bytes of a response whose appends are handed to other tasks. For a smaller response,
/// waking those tasks costs more than it saves.
const MIN_PARALLEL_APPEND_BYTES: usize = 1 << 20;

/// The log start offset that a replica sends in its Fetch if it has lost records, and may have to resync
/// (discard its log and replicate it again). An Ottla leader then keeps it out of the ISR. Kafka treats the
/// value like -1, an unknown log start.
pub(crate) const START_BEFORE_RESYNC: Offset = -2;

/// End and start of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// Offset of the first record.
    pub log_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
    /// Epoch of the last record; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// True if the replica may have to discard its log when the leader responds. It must not join the ISR
    /// before that is decided.
    pub must_resync: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The next request contains the partition.
    Ready,
    /// Another task appends the partition's records.
    Appending,
    /// The log end is outside the leader's local log, so the start and end of the leader's log must be
    /// requested first.
    OutOfRange,
    /// The partition pauses until this time.
    Paused(Millis, PauseReason),
    /// The partition is not fetched until it is assigned again.
    Failed,
}

/// Reason why a partition pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PauseReason {
    /// An error.
    Error,
    /// An error, and the log end is still not in the leader's log.
    OutOfRange,
    /// The replication quota is used up.
    Throttled,
}

#[derive(Clone, Debug)]
struct FetchedPartition {
    leader_epoch: LeaderEpoch,
    /// The position that requests report. DeleteRecords is acknowledged once all replicas have reported the
    /// new log start, so the log start advances here only after it has been synced to disk.
    position: LogPosition,
    stage: Stage,
    /// Errors since the last progress.
    failures: u32,
    /// Records below the leader's high watermark that the replica lacks; -1 before the first response.
    lag: i64,
}

impl FetchedPartition {
    /// Adopts `position`, but does not advance the log start. Returns the previous position.
    fn move_to(&mut self, position: LogPosition) -> LogPosition {
        let log_start = position.log_start.min(self.position.log_start);
        std::mem::replace(&mut self.position, LogPosition { log_start, ..position })
    }

    fn fetch_params(&self) -> Option<PartitionFetch> {
        (self.stage == Stage::Ready).then_some(PartitionFetch {
            leader_epoch: self.leader_epoch,
            offset: self.position.log_end,
            last_epoch: self.position.last_epoch,
            log_start: if self.position.must_resync { START_BEFORE_RESYNC } else { self.position.log_start },
        })
    }
}

/// The next step of a fetcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for a new partition, for the end of the awaited appends, or until this time.
    Wait(Option<Millis>),
    /// Request the start and end of the leader's logs of these partitions.
    ListOffsets(Vec<(TopicPartitionId, LeaderEpoch)>),
    /// Sync the logs of these partitions, and wait for it. Report each failure with
    /// [`FetcherCore::pause`], after which the log is synced again before it is fetched.
    Sync(Vec<TopicPartitionId>),
    /// Fetch.
    Fetch(SessionRequest),
}

/// State of one fetcher. All its partitions have the same leader.
#[derive(Debug)]
pub struct FetcherCore {
    partitions: BTreeMap<TopicPartitionId, FetchedPartition>,
    session: Session,
    /// Number of partitions in [`Stage::Ready`].
    ready: usize,
    out_of_range: BTreeSet<TopicPartitionId>,
    paused: BTreeSet<(Millis, TopicPartitionId)>,
    /// Partitions that must be synced before a request reports their position. `None` if requests may report
    /// unsynced records.
    unsynced: Option<BTreeSet<TopicPartitionId>>,
    limits: FetchLimits,
    backlog: Backlog,
    /// Partitions in [`Stage::Appending`] that the next request waits for.
    awaited_appends: BTreeSet<TopicPartitionId>,
    /// Partitions in [`Stage::Appending`] that the next request leaves out.
    unawaited_appends: BTreeSet<TopicPartitionId>,
    backoff: Backoff,
    /// No request goes to the leader before this time.
    wait_until: Option<Millis>,
    /// Failed requests in a row.
    failures: u32,
    /// True if a partition that is missing from the current request has become ready, and justifies
    /// interrupting the long poll.
    wants_interrupt: bool,
    last_interrupt: Millis,
    last_request: Millis,
    last_response: Millis,
}

impl FetcherCore {
    /// Creates a fetcher without partitions. Pauses after errors last at most `backoff_max_ms`.
    pub fn new(backoff_max_ms: i64) -> Self {
        Self {
            partitions: BTreeMap::new(),
            session: Session::default(),
            ready: 0,
            out_of_range: BTreeSet::new(),
            paused: BTreeSet::new(),
            unsynced: None,
            limits: FetchLimits::KAFKA,
            backlog: Backlog::default(),
            awaited_appends: BTreeSet::new(),
            unawaited_appends: BTreeSet::new(),
            backoff: Backoff::from_millis(FIRST_BACKOFF_MS, backoff_max_ms.max(1)),
            wait_until: None,
            failures: 0,
            wants_interrupt: false,
            last_interrupt: Millis(i64::MIN / 2),
            last_request: Millis(i64::MIN / 2),
            last_response: Millis(i64::MIN / 2),
        }
    }

    /// If `always` is true, requests report only records that are synced to disk. This matters because the
    /// leader counts a record as replicated as soon as a request reports it.
    #[must_use]
    pub fn with_sync(self, always: bool) -> Self {
        Self { unsynced: always.then(BTreeSet::new), ..self }
    }

    /// Sets the limits of later requests.
    pub fn set_limits(&mut self, limits: FetchLimits) {
        self.limits = limits;
    }

    /// True if the fetcher follows no partition.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Follows a partition from `position` on. Replaces its earlier state.
    pub fn assign(&mut self, key: TopicPartitionId, leader_epoch: LeaderEpoch, position: LogPosition) {
        self.remove(&key);
        // `Failed` is in none of the per-stage indexes, so `set_stage` has nothing to remove.
        let stage = Stage::Failed;
        self.partitions.insert(key, FetchedPartition { leader_epoch, position, stage, failures: 0, lag: -1 });
        self.set_stage(key, Stage::Ready);
    }

    fn mark_unsynced(&mut self, key: TopicPartitionId) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.insert(key);
        }
    }

    /// Stops following a partition.
    pub fn remove(&mut self, key: &TopicPartitionId) {
        if self.partitions.contains_key(key) {
            self.set_stage(*key, Stage::Failed);
            self.partitions.remove(key);
            self.backlog.forget(key);
        }
    }

    /// Starts a new session, because the leader has restarted or has another address.
    pub fn reconnect(&mut self) {
        self.session = Session::default();
        self.wait_until = None;
        self.failures = 0;
    }

    /// Moves a partition to `stage`, and updates the per-stage indexes and the fetch session. Entering
    /// [`Stage::Failed`] removes the partition from all indexes.
    fn set_stage(&mut self, key: TopicPartitionId, stage: Stage) {
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        match partition.stage {
            Stage::Ready => self.ready -= 1,
            Stage::Appending => {
                self.awaited_appends.remove(&key);
                self.unawaited_appends.remove(&key);
            }
            Stage::OutOfRange => {
                self.out_of_range.remove(&key);
            }
            Stage::Paused(until, _) => {
                self.paused.remove(&(until, key));
            }
            Stage::Failed => {}
        }
        // A partition whose throttling ends waits for the next request instead of interrupting the current
        // one. So does a partition whose append has finished, because a request that leaves it out is
        // answered without waiting.
        let waits_for_next_request =
            matches!(partition.stage, Stage::Paused(_, PauseReason::Throttled) | Stage::Appending);
        partition.stage = stage;
        match stage {
            Stage::Ready => {
                self.ready += 1;
                self.wants_interrupt |=
                    partition.failures < MAX_INTERRUPTING_FAILURES && !waits_for_next_request;
                self.mark_unsynced(key);
            }
            Stage::OutOfRange => {
                self.out_of_range.insert(key);
                self.wants_interrupt |= partition.failures < MAX_INTERRUPTING_FAILURES;
            }
            Stage::Paused(until, _) => {
                self.paused.insert((until, key));
            }
            Stage::Appending | Stage::Failed => {}
        }
        self.session.touch(key);
    }

    /// Ends the pauses that are over.
    fn end_expired_pauses(&mut self, now: Millis) {
        while let Some(&(until, key)) = self.paused.first()
            && until <= now
        {
            let out_of_range =
                matches!(self.partitions[&key].stage, Stage::Paused(_, PauseReason::OutOfRange));
            self.set_stage(key, if out_of_range { Stage::OutOfRange } else { Stage::Ready });
        }
    }

    /// Pauses throttled partitions that are not caught up (KIP-73). The caller repeats this before every
    /// [`next`](Self::next) while the quota is used up.
    pub fn throttle(&mut self, now: Millis, is_throttled: impl Fn(&TopicPartitionId) -> bool) {
        self.end_expired_pauses(now);
        let lagging = self
            .partitions
            .iter()
            .filter(|(_, partition)| partition.stage == Stage::Ready && partition.lag != 0);
        let throttled: Vec<_> = lagging.map(|(key, _)| *key).filter(|key| is_throttled(key)).collect();
        for key in throttled {
            self.set_stage(key, Stage::Paused(now.plus(THROTTLE_MS), PauseReason::Throttled));
        }
    }

    /// Records by how many records a replica lags behind the leader's high watermark.
    pub fn set_lag(&mut self, key: &TopicPartitionId, lag: i64) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.lag = lag;
        }
    }

    /// Returns the largest lag of a replica, in records.
    pub fn max_lag(&self) -> i64 {
        self.partitions.values().map(|partition| partition.lag).fold(0, i64::max)
    }

    /// Returns the time of the leader's last response, or a time long ago. `None` without any partition.
    pub fn last_response(&self) -> Option<Millis> {
        (!self.is_empty()).then_some(self.last_response)
    }

    /// Returns the next step.
    pub fn next(&mut self, now: Millis) -> Step {
        if let Some(until) = self.wait_until {
            if now < until {
                return Step::Wait(Some(until));
            }
            self.wait_until = None;
        }
        self.end_expired_pauses(now);
        if self.awaits_appends() {
            return Step::Wait(None);
        }
        self.wants_interrupt = false;
        if !self.out_of_range.is_empty() {
            let keys = self.out_of_range.iter().map(|key| (*key, self.partitions[key].leader_epoch));
            return Step::ListOffsets(keys.collect());
        }
        if let Some(unsynced) = self.unsynced.as_mut().filter(|unsynced| !unsynced.is_empty()) {
            return Step::Sync(std::mem::take(unsynced).into_iter().collect());
        }
        // There is nothing to fetch until the first pause ends or a partition is assigned.
        if self.ready == 0 {
            self.session.reset();
            return Step::Wait(self.paused.first().map(|(until, _)| *until));
        }
        self.last_request = now;
        Step::Fetch(self.request())
    }

    /// Builds the next Fetch request from the ready partitions.
    fn request(&mut self) -> SessionRequest {
        let all =
            self.partitions.iter().filter_map(|(key, partition)| Some((*key, partition.fetch_params()?)));
        let partitions = &self.partitions;
        let request = self.session.next(all, |key| partitions.get(key)?.fetch_params());
        let limit = |(key, _): &(_, _)| self.backlog.max_bytes(&self.limits, key);
        let partition_max_bytes = request.partitions.iter().map(limit).collect();
        let is_ahead = !self.unawaited_appends.is_empty();
        // The following request waits for these appends, so that at most two responses are in memory.
        self.awaited_appends.append(&mut self.unawaited_appends);
        SessionRequest { partition_max_bytes, max_bytes: self.limits.response_limit(), is_ahead, ..request }
    }

    /// Records how many bytes a response had for each partition with records. Returns true if the caller
    /// should pass them to other tasks for appending, after calling [`hand_over`](Self::hand_over).
    pub fn record_response_sizes(
        &mut self,
        sizes: &[(TopicPartitionId, usize)],
        is_throttled: impl Fn(&TopicPartitionId) -> bool,
    ) -> bool {
        self.backlog.record_response(
            &self.limits,
            sizes,
            self.last_response.since(self.last_request),
            is_throttled,
        );
        let is_large = sizes.iter().map(|(_, bytes)| bytes).sum::<usize>() >= MIN_PARALLEL_APPEND_BYTES;
        is_large && (self.fetches_ahead() || self.limits.appenders.min(sizes.len()) > 1)
    }

    /// True if the next request can be sent while the lagging partitions of the latest response are still
    /// being appended. This is never the case if requests need a sync, so that all partitions of a response
    /// can share one sync.
    fn fetches_ahead(&self) -> bool {
        self.unsynced.is_none() && self.backlog.fills_another_response(&self.limits)
    }

    /// Records that another task is appending a partition's records. That task reports the result through the
    /// same methods as the fetcher itself. Returns true if the next request waits for this append.
    pub fn hand_over(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch) -> bool {
        if self.partition_in_epoch(key, leader_epoch).is_none() {
            return false;
        }
        self.set_stage(*key, Stage::Appending);
        // Only the append of a lagging partition is not awaited, and only while fetching ahead.
        let is_awaited = !(self.fetches_ahead() && self.backlog.contains(key));
        (if is_awaited { &mut self.awaited_appends } else { &mut self.unawaited_appends }).insert(*key);
        is_awaited
    }

    /// True if the next request must wait for an append.
    pub fn awaits_appends(&self) -> bool {
        !self.awaited_appends.is_empty()
    }

    /// Returns the time at which the current long poll may be interrupted in order to add a partition. `None`
    /// if no partition is waiting to be added.
    pub fn interrupt_at(&mut self, now: Millis) -> Option<Millis> {
        self.end_expired_pauses(now);
        let earliest = self.last_interrupt.plus(INTERRUPT_MS).max(now);
        if self.wants_interrupt {
            return Some(earliest);
        }
        self.paused.first().map(|(until, _)| earliest.max(*until))
    }

    /// True if a partition that is missing from the current long poll justifies interrupting it.
    pub fn wants_interrupt(&self) -> bool {
        self.wants_interrupt
    }
}

#[cfg(test)]
mod backlog_tests;
#[cfg(test)]
mod tests;
