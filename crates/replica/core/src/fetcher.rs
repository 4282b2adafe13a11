//! Decides what one fetcher requests from its leader next. Pure: events and time are arguments.
//!
//! A fetch offset is the follower's acknowledgement. So a request never has an offset beyond the appended
//! records, and leaves out partitions that are being appended.

mod backlog;
mod session;

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{Backoff, ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId};

use backlog::Backlog;
pub use backlog::Limits;
use session::Session;
pub use session::{PartitionFetch, SessionRequest};

/// First pause after an error, in ms. It doubles with each further error, up to `replica.fetch.backoff.ms`.
const FIRST_BACKOFF_MS: i64 = 10;
/// Minimum time between two interrupted long polls, in ms.
const INTERRUPT_MS: i64 = 50;
/// Pause of a throttled partition, in ms.
const THROTTLE_MS: i64 = 100;
/// Number of errors in a row after which a partition no longer interrupts long polls.
const MAX_INTERRUPTING_FAILURES: u32 = 6;
/// Minimum bytes of a response that other tasks append. For fewer, waking them costs more than it gains.
const HANDED_OVER_MIN: usize = 1 << 20;

/// The log start in the Fetch of a replica that may have to refill. Kafka treats it like -1, an unknown
/// start.
pub(crate) const START_BEFORE_REFILL: Offset = -2;

/// End and start of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Offset of the first record.
    pub log_start: Offset,
    /// Offset of the next record.
    pub log_end: Offset,
    /// Epoch of the last record; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// True if the replica may give up its log when the leader answers. It must not join the ISR before.
    pub must_refill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The next request contains the partition.
    Ready,
    /// Another task appends the partition's records.
    Appending,
    /// The log end is not in the leader's local log. The range of the leader's log must be requested first.
    OutOfRange,
    /// The partition pauses until this time.
    Paused(Millis, Pause),
    /// The partition is not fetched until it is assigned again.
    Failed,
}

/// Reason why a partition pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    /// An error.
    Error,
    /// An error, and the log end is still not in the leader's log.
    OutOfRange,
    /// The replication quota is used up.
    Throttled,
}

#[derive(Clone, Debug)]
struct Partition {
    leader_epoch: LeaderEpoch,
    /// The position that requests report. The leader relies on its log start, so that one grows only after a
    /// sync.
    position: Position,
    stage: Stage,
    /// Errors since the last progress.
    failures: u32,
    /// Records below the leader's high watermark that the replica lacks; -1 before the first response.
    lag: i64,
}

impl Partition {
    /// Takes over a position, except for a higher log start. Returns the position before.
    fn move_to(&mut self, position: Position) -> Position {
        let log_start = position.log_start.min(self.position.log_start);
        std::mem::replace(&mut self.position, Position { log_start, ..position })
    }

    fn fetch(&self) -> Option<PartitionFetch> {
        (self.stage == Stage::Ready).then_some(PartitionFetch {
            leader_epoch: self.leader_epoch,
            offset: self.position.log_end,
            last_epoch: self.position.last_epoch,
            log_start: if self.position.must_refill { START_BEFORE_REFILL } else { self.position.log_start },
        })
    }
}

/// The next step of a fetcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for a new partition, for the end of the awaited appends, or until this time.
    Wait(Option<Millis>),
    /// Request the start and end of the leader's logs of these partitions.
    Locate(Vec<(TopicPartitionId, LeaderEpoch)>),
    /// Sync the logs of these partitions, and wait for it. Report each failure with [`Core::sync_failed`].
    Sync(Vec<TopicPartitionId>),
    /// Fetch.
    Fetch(SessionRequest),
}

/// Decision about a partition of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Ignore the partition: its data is for an earlier assignment, or the core handles its error.
    Ignore,
    /// Apply the partition's data, which answers this fetch.
    Apply(PartitionFetch),
}

/// State of one fetcher. All its partitions have the same leader.
#[derive(Debug)]
pub struct Core {
    partitions: BTreeMap<TopicPartitionId, Partition>,
    session: Session,
    /// Number of partitions in [`Stage::Ready`].
    ready: usize,
    out_of_range: BTreeSet<TopicPartitionId>,
    paused: BTreeSet<(Millis, TopicPartitionId)>,
    /// Partitions whose position may not be on disk. `None` if requests may report such positions.
    unsynced: Option<BTreeSet<TopicPartitionId>>,
    limits: Limits,
    backlog: Backlog,
    /// Partitions in [`Stage::Appending`] that the next request waits for.
    awaited: BTreeSet<TopicPartitionId>,
    /// Partitions in [`Stage::Appending`] that the next request leaves out.
    passed_over: BTreeSet<TopicPartitionId>,
    backoff: Backoff,
    /// No request goes to the leader before this time.
    wait_until: Option<Millis>,
    /// Failed requests in a row.
    failures: u32,
    /// True if the current request lacks a partition that is worth an interruption.
    left_out: bool,
    interrupted: Millis,
    last_request: Millis,
    last_response: Millis,
}

impl Core {
    /// Creates a fetcher without partitions. Pauses after errors last at most `backoff_max_ms`.
    pub fn new(backoff_max_ms: i64) -> Self {
        Self {
            partitions: BTreeMap::new(),
            session: Session::default(),
            ready: 0,
            out_of_range: BTreeSet::new(),
            paused: BTreeSet::new(),
            unsynced: None,
            limits: Limits::KAFKA,
            backlog: Backlog::default(),
            awaited: BTreeSet::new(),
            passed_over: BTreeSet::new(),
            backoff: Backoff::from_millis(FIRST_BACKOFF_MS, backoff_max_ms.max(1)),
            wait_until: None,
            failures: 0,
            left_out: false,
            interrupted: Millis(i64::MIN / 2),
            last_request: Millis(i64::MIN / 2),
            last_response: Millis(i64::MIN / 2),
        }
    }

    /// Lets requests report only records that are on disk, if `always` is true. The leader counts a record as
    /// replicated once a request reports it.
    #[must_use]
    pub fn syncing(self, always: bool) -> Self {
        Self { unsynced: always.then(BTreeSet::new), ..self }
    }

    /// Sets the limits of later requests.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// True if the fetcher follows no partition.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Follows a partition from `position` on. Replaces its earlier state.
    pub fn assign(&mut self, key: TopicPartitionId, leader_epoch: LeaderEpoch, position: Position) {
        self.remove(&key);
        let stage = Stage::Failed;
        self.partitions.insert(key, Partition { leader_epoch, position, stage, failures: 0, lag: -1 });
        self.enter(key, Stage::Ready);
    }

    fn needs_sync(&mut self, key: TopicPartitionId) {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.insert(key);
        }
    }

    /// Pauses a partition whose log could not be synced. The sync is repeated after the pause.
    pub fn sync_failed(&mut self, key: &TopicPartitionId, now: Millis) {
        self.pause(key, false, now);
    }

    /// Stops following a partition.
    pub fn remove(&mut self, key: &TopicPartitionId) {
        if self.partitions.contains_key(key) {
            self.enter(*key, Stage::Failed);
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

    fn enter(&mut self, key: TopicPartitionId, stage: Stage) {
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        match partition.stage {
            Stage::Ready => self.ready -= 1,
            Stage::Appending => {
                self.awaited.remove(&key);
                self.passed_over.remove(&key);
            }
            Stage::OutOfRange => {
                self.out_of_range.remove(&key);
            }
            Stage::Paused(until, _) => {
                self.paused.remove(&(until, key));
            }
            Stage::Failed => {}
        }
        // A throttled partition waits for the next request instead of interrupting the current one. So does
        // an appended one, because the leader answers that request at once.
        let patient = matches!(partition.stage, Stage::Paused(_, Pause::Throttled) | Stage::Appending);
        partition.stage = stage;
        match stage {
            Stage::Ready => {
                self.ready += 1;
                self.left_out |= partition.failures < MAX_INTERRUPTING_FAILURES && !patient;
                self.needs_sync(key);
            }
            Stage::OutOfRange => {
                self.out_of_range.insert(key);
                self.left_out |= partition.failures < MAX_INTERRUPTING_FAILURES;
            }
            Stage::Paused(until, _) => {
                self.paused.insert((until, key));
            }
            Stage::Appending | Stage::Failed => {}
        }
        self.session.touch(key);
    }

    /// Ends the pauses that are over.
    fn resume(&mut self, now: Millis) {
        while let Some(&(until, key)) = self.paused.first()
            && until <= now
        {
            let out_of_range = matches!(self.partitions[&key].stage, Stage::Paused(_, Pause::OutOfRange));
            self.enter(key, if out_of_range { Stage::OutOfRange } else { Stage::Ready });
        }
    }

    /// Pauses throttled partitions that are not caught up (KIP-73). The caller repeats this before every
    /// [`next`](Self::next) while the quota is used up.
    pub fn throttle(&mut self, now: Millis, is_throttled: impl Fn(&TopicPartitionId) -> bool) {
        self.resume(now);
        let lagging = self.partitions.iter().filter(|(_, one)| one.stage == Stage::Ready && one.lag != 0);
        let throttled: Vec<_> = lagging.map(|(key, _)| *key).filter(|key| is_throttled(key)).collect();
        for key in throttled {
            self.enter(key, Stage::Paused(now.plus(THROTTLE_MS), Pause::Throttled));
        }
    }

    /// Notes how many records below the leader's high watermark a replica lacks.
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
        self.resume(now);
        if self.awaits_appends() {
            return Step::Wait(None);
        }
        self.left_out = false;
        if !self.out_of_range.is_empty() {
            let keys = self.out_of_range.iter().map(|key| (*key, self.partitions[key].leader_epoch));
            return Step::Locate(keys.collect());
        }
        if let Some(unsynced) = self.unsynced.as_mut().filter(|unsynced| !unsynced.is_empty()) {
            return Step::Sync(std::mem::take(unsynced).into_iter().collect());
        }
        if self.ready == 0 {
            self.session.reset();
            return Step::Wait(self.paused.first().map(|(until, _)| *until));
        }
        self.last_request = now;
        Step::Fetch(self.request())
    }

    fn request(&mut self) -> SessionRequest {
        let all = self.partitions.iter().filter_map(|(key, partition)| Some((*key, partition.fetch()?)));
        let partitions = &self.partitions;
        let request = self.session.next(all, |key| partitions.get(key)?.fetch());
        let limit = |(key, _): &(_, _)| self.backlog.max_bytes(&self.limits, key);
        let partition_max_bytes = request.partitions.iter().map(limit).collect();
        let is_ahead = !self.passed_over.is_empty();
        // The following request waits for these appends, so that at most two responses are in memory.
        self.awaited.append(&mut self.passed_over);
        SessionRequest { partition_max_bytes, max_bytes: self.limits.response(), is_ahead, ..request }
    }

    /// Notes the bytes of each partition with records in a response. Returns true if other tasks should
    /// append them, after [`hand_over`](Self::hand_over).
    pub fn received(
        &mut self,
        sizes: &[(TopicPartitionId, usize)],
        is_throttled: impl Fn(&TopicPartitionId) -> bool,
    ) -> bool {
        self.backlog.note(&self.limits, sizes, self.last_response.since(self.last_request), is_throttled);
        let is_large = sizes.iter().map(|(_, bytes)| bytes).sum::<usize>() >= HANDED_OVER_MIN;
        is_large && (self.fetches_ahead() || self.limits.appenders.min(sizes.len()) > 1)
    }

    /// True if the next request need not wait until the backlogs in the latest response are appended. If
    /// requests need a sync, they wait, so that all partitions of a response share that sync.
    fn fetches_ahead(&self) -> bool {
        self.unsynced.is_none() && self.backlog.fills_another_response(&self.limits)
    }

    /// Notes that another task appends a partition's records. That task reports the result in the usual way.
    /// Returns true if the next request waits for it.
    pub fn hand_over(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch) -> bool {
        if self.in_epoch(key, leader_epoch).is_none() {
            return false;
        }
        self.enter(*key, Stage::Appending);
        let is_awaited = !(self.fetches_ahead() && self.backlog.contains(key));
        (if is_awaited { &mut self.awaited } else { &mut self.passed_over }).insert(*key);
        is_awaited
    }

    /// True if the next request must wait for an append.
    pub fn awaits_appends(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns the time at which the current long poll may be interrupted for another partition. `None` if
    /// there is none.
    pub fn interrupt_at(&mut self, now: Millis) -> Option<Millis> {
        self.resume(now);
        let earliest = self.interrupted.plus(INTERRUPT_MS).max(now);
        if self.left_out {
            return Some(earliest);
        }
        self.paused.first().map(|(until, _)| earliest.max(*until))
    }

    /// True if the current long poll lacks a partition that is worth an interruption.
    pub fn is_left_out(&self) -> bool {
        self.left_out
    }

    /// Notes that the current long poll was interrupted.
    pub fn interrupted(&mut self, now: Millis) {
        self.interrupted = now;
        self.session.reset();
    }

    /// Notes that the leader sent no valid response. The next request waits.
    pub fn unanswered(&mut self, now: Millis) {
        self.session.reset();
        self.back_off(now);
    }

    fn back_off(&mut self, now: Millis) {
        self.wait_until = Some(now.plus(self.backoff.wait_ms(self.failures)));
        self.failures = self.failures.saturating_add(1);
    }

    /// Processes the session fields of a response. False if its partitions must be ignored.
    pub fn answered(&mut self, now: Millis, error: ErrorCode, session_id: i32) -> bool {
        self.last_response = now;
        if !self.session.is_in_flight() {
            return false;
        }
        let valid = self.session.answered(error, session_id);
        if valid {
            self.failures = 0;
        } else {
            // One error is normal: the leader has ended the session. So only a second error in a row delays
            // the next request.
            if self.failures > 0 {
                self.back_off(now);
            }
            self.failures = self.failures.max(1);
        }
        valid
    }

    /// Decides about a partition of a response, and handles its error.
    pub fn check(&mut self, key: &TopicPartitionId, error: ErrorCode, now: Millis) -> Verdict {
        let Some(partition) = self.partitions.get(key) else { return Verdict::Ignore };
        let sent = self.session.remembered(key).copied();
        let Some(sent) = sent.filter(|sent| partition.fetch() == Some(*sent)) else {
            self.session.ask_again(*key);
            return Verdict::Ignore;
        };
        let is_outside =
            matches!(error, ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
        match error {
            ErrorCode::NONE => return Verdict::Apply(sent),
            _ if is_outside && partition.failures == 0 => self.enter(*key, Stage::OutOfRange),
            _ => self.pause(key, is_outside, now),
        }
        Verdict::Ignore
    }

    /// Pauses a partition after an error.
    pub fn pause(&mut self, key: &TopicPartitionId, out_of_range: bool, now: Millis) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.failures = partition.failures.saturating_add(1);
        let failures = partition.failures - 1;
        let until = now.plus(self.backoff.wait_ms(failures));
        let reason = if out_of_range { Pause::OutOfRange } else { Pause::Error };
        self.session.ask_again(*key);
        self.enter(*key, Stage::Paused(until, reason));
    }

    /// Pauses a partition whose response could not be applied, or only in part. Earlier failures are
    /// forgotten only if the log has grown. Otherwise the same error would always look like the first one.
    pub fn stuck(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
        position: Position,
        now: Millis,
    ) {
        let Some(partition) = self.in_epoch(key, leader_epoch) else { return };
        if position.log_end > partition.position.log_end {
            partition.failures = 0;
        }
        partition.move_to(position);
        self.pause(key, false, now);
    }

    /// Stops fetching a partition until it is assigned again, because its disk has failed.
    pub fn failed(&mut self, key: &TopicPartitionId) {
        self.enter(*key, Stage::Failed);
    }

    /// Notes the replica's position after it has applied a response from this leader epoch.
    pub fn progressed(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch, position: Position) {
        let Some(partition) = self.in_epoch(key, leader_epoch) else { return };
        partition.failures = 0;
        let before = partition.move_to(position);
        if partition.stage != Stage::Ready {
            self.enter(*key, Stage::Ready);
        } else if before != partition.position {
            self.session.touch(*key);
            self.needs_sync(*key);
        }
        if position.log_end < before.log_end {
            self.session.ask_again(*key);
        }
    }

    /// Notes the position after a response that has told it to truncate. True if the log has changed.
    pub fn corrected(
        &mut self,
        key: &TopicPartitionId,
        sent: &PartitionFetch,
        to: Position,
        now: Millis,
    ) -> bool {
        let has_moved = to.log_end != sent.offset;
        if has_moved {
            self.progressed(key, sent.leader_epoch, to);
        } else {
            // An immediate retry would get the same response.
            self.stuck(key, sent.leader_epoch, to, now);
        }
        has_moved
    }

    /// Notes that the replica's log start is on disk, so that requests may report it.
    pub fn log_start_synced(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch, start: Offset) {
        let Some(partition) = self.in_epoch(key, leader_epoch) else { return };
        partition.position.log_start = start;
        self.session.touch(*key);
    }

    /// Notes the position after the log was brought into the leader's range. If the position is the same as
    /// before, the partition pauses.
    pub fn located(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
        position: Position,
        now: Millis,
    ) {
        let Some(partition) = self.in_epoch(key, leader_epoch) else { return };
        if partition.stage != Stage::OutOfRange {
            return;
        }
        if partition.position == position {
            return self.pause(key, false, now);
        }
        partition.position = position;
        self.enter(*key, Stage::Ready);
    }

    /// Finds a partition, unless it is followed in another leader epoch by now.
    fn in_epoch(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch) -> Option<&mut Partition> {
        self.partitions.get_mut(key).filter(|partition| partition.leader_epoch == leader_epoch)
    }
}

#[cfg(test)]
mod backlog_tests;
#[cfg(test)]
mod tests;
