//! One partition on this broker: its log, its role, and the published offsets. Kafka's class is `Partition`.
//!
//! This file defines [`Replica`] and the state behind its lock. Each operation has its own file, which adds
//! methods to that type. Nothing here knows other replicas of this broker or starts a thread.
//!
//! The replication logic itself is in [`Partition`], the core, which does no I/O. After each change, the
//! replica publishes a view ([`PartitionView`]), which is a copy of the offsets and the leader that requests
//! can read without the state lock. `with` runs a closure under the replica's locks in order to change the
//! state, and `peek` runs one that only reads it.
//!
//! Some fields handle failures in ways that Kafka does not:
//!
//! - A *repair* replaces corrupt batches with copies from other replicas. If that is impossible, the replica
//!   *resyncs*: it discards its log and replicates it again from the leader.
//! - An *ineligible* replica has told the controller that its log is offline, which removes it from the ISR
//!   and prevents its election. [`IneligibleReason`] lists the causes.
//! - A disk is *stalled* once a write has taken over a second, and *hangs* once an operation has exceeded
//!   `ottla.log.dir.hang.timeout.ms`. The `_unless` variants of `with` and `peek` then stop waiting for the
//!   locks.
//!
//! "Sync" as a noun or verb means fsync here, and is unrelated to being in the ISR.
//!
//! | File | Job |
//! |---|---|
//! | `append` | writes batches from producers, coordinators, the leader and mirrors |
//! | `read`, `offset_query` | serve Fetch, ShareFetch and ListOffsets |
//! | `delete_records`, `retention` | advance the log start offset, on request or as segments expire |
//! | `events` | applies changes of leadership and ISR, truncates, and publishes the new offsets |
//! | `locks` | explains and takes the two locks |
//! | `wakeup`, `fetch_sessions` | notify waiting requests and fetch sessions of changes |
//! | `producers` | maintains producer snapshots and the aborted transactions |
//! | `remote` | connects the replica to tiered storage |
//! | `loss` | persists whether the replica has lost records |
//! | `topic_metrics` | counts the traffic of the topic |

pub(crate) mod append;
pub(crate) mod delete_records;
mod events;
pub(crate) mod fetch_sessions;
mod locks;
pub(crate) mod loss;
pub(crate) mod offset_query;
mod producers;
pub(crate) mod read;
pub(crate) mod remote;
pub(crate) mod retention;
mod topic_metrics;
mod wakeup;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering},
};

use arc_swap::{ArcSwap, Guard};
use ottla_config::{StateReservation, TopicConfig};
use ottla_metrics::Traffic;
use ottla_records::Batch;
use ottla_replica_core::{Partition, PartitionView, RemoteReplica, Role, WaitingAcks};
use ottla_storage::{Log, LogReader, ReadError, StorageError};
use ottla_storage_core::{EpochEnd, ProducerTable};
use ottla_types::{
    Clock, ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicId, TopicPartition, TopicPartitionId,
};
use parking_lot::Mutex;

pub(crate) use self::locks::Locked;
use self::{remote::RemoteHandle, wakeup::Waiters};
use crate::{
    DiskState,
    log_dirs::{Dir, deferred_work::SyncTarget, future_log::FutureLog},
    purgatory::pending_ack::{AckState, PendingAck},
};

/// DeleteRecords requests that wait until all replicas have deleted the records before an offset.
type WaitingDeletions = Vec<(Offset, Arc<AckState>)>;

/// The mutable state of a replica, behind its state lock.
pub(crate) struct ReplicaState {
    pub(crate) partition: Partition,
    /// `None` once the replica was removed from this broker. Readers that do not hold `writer_lock` also
    /// see `None` during an append.
    pub(crate) log: Option<Log>,
    /// The copy in another log directory that will replace the log (KIP-113).
    pub(crate) future: Option<Arc<FutureLog>>,
    /// `Some` while the log is being compacted. A move to another log directory sets the flag to abort the
    /// compaction, and begins to copy only afterward.
    pub(crate) cleaning: Option<Arc<AtomicBool>>,
    pub(crate) acks: WaitingAcks<Arc<AckState>>,
    pub(crate) deletions: WaitingDeletions,
    /// Bytes appended above the high watermark.
    pub(crate) uncommitted_bytes: usize,
    /// Bytes appended since followers were last woken.
    pub(crate) unannounced_bytes: usize,
    /// Records appended since the last sync for `flush.messages` or `flush.ms`.
    pub(crate) unsynced_records: i64,
    /// True while the log must be synced before its end is acknowledged or reported.
    pub(crate) needs_sync: bool,
    /// True while a reassignment is adding this replica, until the replica is in sync.
    pub(crate) is_adding_replica: bool,
    /// True if the metadata lists this replica in the ISR or ELR.
    pub(crate) is_eligible: bool,
    /// Bytes appended since the last producer snapshot.
    pub(crate) bytes_since_snapshot: usize,
    /// The memory that the producer state uses, as counted in the node's memory pool.
    pub(crate) producer_memory: StateReservation,
    /// True if the disk has too little free space for a resync. The error is logged only when this becomes
    /// true.
    pub(crate) lacks_resync_space: bool,
    /// True if the producer state is incomplete, because corrupt batches were skipped when it was rebuilt. It
    /// is rebuilt again after the repair.
    pub(crate) producer_state_incomplete: bool,
}

impl ReplicaState {
    pub(crate) fn count_appended(&mut self, bytes: usize) {
        self.uncommitted_bytes += bytes;
        self.unannounced_bytes += bytes;
        self.bytes_since_snapshot += bytes;
    }

    /// Fails all requests that wait for other replicas.
    pub(crate) fn fail_waiting(&mut self, code: ErrorCode) {
        let deletions = self.deletions.drain(..).map(|(_, deletion)| deletion);
        self.acks.take_all().chain(deletions).for_each(|request| request.complete_with(code));
    }
}

/// Reason why a replica leaves the ISR and marks itself ineligible for leadership.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IneligibleReason {
    /// The disk does not respond.
    Hang = 1,
    /// The repair of a corrupt log requires it.
    Repair = 2,
    /// The log has lost records.
    Loss = 4,
    /// The disk is full.
    Full = 8,
}

/// Location of a replica's log.
pub(crate) struct LogLocation {
    pub(crate) dir: Arc<Dir>,
    pub(crate) reader: Arc<LogReader>,
}

/// Makes the log cleaner keep a replica's tombstones until it is dropped.
pub struct TombstoneGuard {
    _counted: Arc<()>,
}

/// One partition on this broker.
pub struct Replica {
    pub(crate) name: TopicPartition,
    pub(crate) topic_id: TopicId,
    /// Counters of the topic on this broker.
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) remote: RemoteHandle,

    /// Replaced when the log moves to another directory, and only under the lock.
    location: ArcSwap<LogLocation>,
    pub(crate) settings: ArcSwap<TopicConfig>,
    waiters: Waiters,
    removed: AtomicBool,
    /// Bit set of the [`IneligibleReason`] reasons that currently apply.
    pub(crate) ineligible_reasons: AtomicU8,
    /// True if a corrupt batch may be a transaction marker that the producer state lacks. Reads with
    /// `read_committed` fail until it is repaired.
    pub(crate) may_lack_aborts: AtomicBool,
    /// Each [`TombstoneGuard`] has a clone of this.
    tombstone_guards: Arc<()>,
    /// See [`has_led_with_loss`](Self::has_led_with_loss).
    has_led_with_loss: AtomicBool,
    /// The log end offset after the last append with acks=0 or acks=1, whose producer did not wait for the
    /// followers.
    pub(crate) weakly_acked_end: AtomicI64,
    /// True if the high watermark changed since Kafka's checkpoint files were written.
    high_watermark_changed: AtomicBool,
    /// True while a sync of this replica is scheduled in the `upkeep_schedule` of its log directory.
    sync_planned: AtomicBool,
    /// The writer lock, which serializes changes to the log. Taken before `state`, see [`locks`].
    writer_lock: Mutex<()>,
    state: Mutex<ReplicaState>,
    /// The published view, which has its own lock so that reading it never waits for the disk.
    view: Mutex<PartitionView>,
}

impl Replica {
    pub(crate) fn new(
        topic_id: TopicId,
        traffic: Arc<Traffic>,
        (dir, log): (Arc<Dir>, Log),
        partition: Partition,
        settings: Arc<TopicConfig>,
        clock: Arc<dyn Clock>,
        remote: RemoteHandle,
    ) -> Arc<Self> {
        let view = PartitionView::of(&partition);
        let producer_state_incomplete = !log.reader().corruption().is_empty();
        let may_lack_aborts =
            AtomicBool::new(producer_state_incomplete && partition.producers().has_transactions());
        let mut producer_memory = dir.producer_memory.new_reservation();
        producer_memory.set(partition.producers().memory());
        Arc::new(Self {
            name: log.partition().clone(),
            topic_id,
            traffic,
            clock,
            remote,
            location: ArcSwap::from_pointee(LogLocation { dir, reader: log.reader() }),
            settings: ArcSwap::new(settings),
            waiters: Waiters::default(),
            removed: AtomicBool::new(false),
            ineligible_reasons: AtomicU8::new(0),
            may_lack_aborts,
            tombstone_guards: Arc::default(),
            has_led_with_loss: AtomicBool::new(false),
            weakly_acked_end: AtomicI64::new(0),
            high_watermark_changed: AtomicBool::new(false),
            sync_planned: AtomicBool::new(false),
            writer_lock: Mutex::new(()),
            state: Mutex::new(ReplicaState {
                partition,
                log: Some(log),
                future: None,
                cleaning: None,
                acks: WaitingAcks::default(),
                deletions: WaitingDeletions::default(),
                uncommitted_bytes: 0,
                unannounced_bytes: 0,
                unsynced_records: 0,
                needs_sync: false,
                is_adding_replica: false,
                is_eligible: false,
                bytes_since_snapshot: 0,
                producer_memory,
                lacks_resync_space: false,
                producer_state_incomplete,
            }),
            view: Mutex::new(view),
        })
    }

    /// Keeps the tombstones of a compacted log for a reader that may be slower than `delete.retention.ms`. A
    /// cleaning that has already begun can still remove tombstones, but only those whose older values are
    /// gone.
    #[must_use]
    pub fn keep_tombstones(&self) -> TombstoneGuard {
        TombstoneGuard { _counted: Arc::clone(&self.tombstone_guards) }
    }

    pub(crate) fn has_tombstone_guard(&self) -> bool {
        Arc::strong_count(&self.tombstone_guards) > 1
    }

    /// Returns the state of the log's disk.
    pub fn disk_state(&self) -> DiskState {
        self.location().dir.activity.state()
    }

    /// Handles a storage error of the log. A corrupt segment is scheduled for repair, and any other error is
    /// passed to [`Dir::fail`].
    pub(crate) fn handle_storage_error(&self, error: &StorageError) {
        let location = self.location();
        match error.unreadable_segment() {
            _ if location.reader.is_removed() => {}
            Some(segment) => location.dir.report_failed_read(self.id(), segment),
            None => location.dir.fail(error),
        }
    }

    /// Requests the repair of all known corruption in the log.
    pub(crate) fn report_corruption(&self) {
        let location = self.location();
        for corruption in location.reader.corruption() {
            location.dir.report_failed_read(self.id(), corruption.segment);
        }
    }

    /// Runs an operation on the log's disk, and [handles](Self::handle_storage_error) its error.
    #[must_use]
    pub(crate) fn on_disk<T>(&self, work: impl FnOnce() -> Result<T, StorageError>) -> Option<T> {
        let result = self.location().dir.activity.run_write(work);
        result.inspect_err(|error| self.handle_storage_error(error)).ok()
    }

    /// Returns the current location of the log.
    pub(crate) fn location(&self) -> Guard<Arc<LogLocation>> {
        self.location.load()
    }

    /// Returns the copy that will replace the log. `None` also if a stalled disk keeps the replica locked.
    pub(crate) fn future_log(&self) -> Option<Arc<FutureLog>> {
        self.with_unless(DiskState::Stalled, |state| state.future.clone())?
    }

    /// Changes the location of the log. The caller holds the lock.
    pub(crate) fn set_location(&self, location: LogLocation) {
        self.location.store(Arc::new(location));
    }

    /// Waits for a move that is being completed, and returns the location of the log.
    fn location_after_move(&self) -> Arc<LogLocation> {
        // A move holds the lock until the new location is stored.
        self.with(|_| ());
        self.location.load_full()
    }

    /// True if the log's directory has failed or its disk hangs.
    pub fn is_offline(&self) -> bool {
        let dir = &self.location().dir;
        dir.is_offline() || dir.hangs()
    }

    /// True if this replica leads, its disk hangs, and an error would not help producers, because they have
    /// nowhere else to write. Their batches should then wait for the disk.
    pub fn awaits_disk(&self) -> bool {
        let dir = &self.location().dir;
        let is_paused =
            dir.hangs() && !dir.is_offline() && !dir.activity.fails_producers.load(Ordering::Acquire);
        is_paused && self.view().is_leader
    }

    /// True if the replica has lost records that were on disk, and has not fetched them again yet.
    pub fn has_lost_records(&self) -> bool {
        self.view().has_loss
    }

    pub(crate) fn is_ineligible(&self) -> bool {
        self.ineligible_reasons.load(Ordering::Acquire) != 0
    }

    pub(crate) fn is_ineligible_for(&self, reason: IneligibleReason) -> bool {
        self.ineligible_reasons.load(Ordering::Acquire) & reason as u8 != 0
    }

    /// Returns the directory id to report to the controller for this replica, which is a special id while the
    /// replica is ineligible.
    pub(crate) fn reported_dir(&self) -> Option<uuid::Uuid> {
        let own = self.location().dir.id()?;
        Some(if self.is_ineligible() { ottla_metadata::directory::INELIGIBLE } else { own })
    }

    /// True if this broker still holds the replica and can read its log.
    pub(crate) fn is_in_service(&self) -> bool {
        !self.removed.load(Ordering::Acquire) && !self.is_offline()
    }

    /// Reads the log with `read`, and retries in the new location if the log has moved to another directory.
    /// If the disk fails, the directory goes offline.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`; `NOT_LEADER_OR_FOLLOWER` if the log was removed; `OFFSET_OUT_OF_RANGE`.
    pub(crate) fn read_log<T>(
        &self,
        mut read: impl FnMut(&Arc<LogReader>) -> Result<T, ReadError>,
    ) -> Result<T, ErrorCode> {
        loop {
            let location = self.location.load_full();
            let error = match location.dir.activity.run_read(|| read(&location.reader)) {
                Ok(value) => return Ok(value),
                Err(ReadError::OutOfRange { .. }) => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
                Err(ReadError::StorageError(error)) => error,
            };
            if !location.reader.is_removed() {
                self.handle_storage_error(&error);
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            // A move that fails in its last step restores the log in its old location.
            if Arc::ptr_eq(&location, &self.location_after_move()) && location.reader.is_removed() {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
    }

    /// Schedules a sync of the log, unless one is already scheduled.
    pub(crate) fn plan_sync(self: &Arc<Self>, at: Millis) {
        if !self.sync_planned.swap(true, Ordering::AcqRel) {
            self.location().dir.upkeep_schedule.plan_sync(at, self.id(), Arc::<Self>::downgrade(self));
        }
    }

    /// Asks the sync threads of the log directory to make all records of the log durable.
    pub fn request_sync(&self) -> PendingAck {
        let location = self.location();
        let end = location.reader.log_end();
        if location.reader.durable_end() >= end {
            return PendingAck::DONE;
        }
        let pending = AckState::new(1);
        location.dir.syncer.sync(Arc::clone(&location.reader), Arc::clone(&pending));
        PendingAck(Some(pending))
    }

    /// Stores the high watermark for Kafka's checkpoint files. False if it has not changed.
    pub(crate) fn store_high_watermark(&self) -> bool {
        let changed = self.high_watermark_changed.swap(false, Ordering::Relaxed);
        if changed {
            self.with(|state| {
                state.log.as_ref().map(|log| log.set_high_watermark(state.partition.high_watermark()))
            });
        }
        changed
    }

    /// Returns topic name and partition number.
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// Returns topic id and partition number.
    pub fn id(&self) -> TopicPartitionId {
        TopicPartitionId { topic: self.topic_id, partition: self.name.partition }
    }

    /// Returns the published offsets and the leader.
    pub fn view(&self) -> PartitionView {
        *self.view.lock()
    }

    /// Returns the topic's schema validation settings, if it has any.
    pub fn schema_validation(&self) -> Option<Arc<ottla_config::SchemaValidation>> {
        self.settings.load().schema_validation.clone()
    }

    /// Returns the topic's settings.
    pub fn settings(&self) -> Arc<TopicConfig> {
        self.settings.load_full()
    }

    /// Returns the size of all segments in bytes.
    pub fn size(&self) -> u64 {
        self.location().reader.size()
    }

    /// Returns the number of segments.
    pub fn segment_count(&self) -> usize {
        self.location().reader.segment_count()
    }

    /// Returns whole batches, from the one that holds `from` to the current end of the log.
    ///
    /// Coordinators load their state from these batches. They read beyond the high watermark, because a new
    /// leader does not know yet how much was acknowledged. Memory use is limited to the largest batch plus
    /// the reader's buffer.
    pub fn batches(self: &Arc<Self>, from: Offset) -> impl Iterator<Item = Result<Batch, ReadError>> + use<> {
        let end = self.view().log_end;
        let replica = Arc::clone(self);
        let mut location = self.location.load_full();
        let mut next = from;
        let mut batches = location.reader.batches_from(from);
        std::iter::from_fn(move || {
            loop {
                match batches.next()? {
                    Ok(batch) if batch.header.base_offset >= end => return None,
                    Ok(batch) => {
                        next = batch.header.next_offset();
                        return Some(Ok(batch));
                    }
                    Err(error) => {
                        // If the log has moved to another directory, continue there. Otherwise return the
                        // error.
                        let current = replica.location_after_move();
                        if !location.reader.is_removed() || Arc::ptr_eq(&current, &location) {
                            if let ReadError::StorageError(error) = &error
                                && error.unreadable_segment().is_some()
                            {
                                replica.handle_storage_error(error);
                            }
                            return Some(Err(error));
                        }
                        location = current;
                        batches = location.reader.batches_from(next);
                    }
                }
            }
        })
    }

    /// Checks whether a follower may fetch from this leader. `names_epoch` is true if its request has a
    /// leader epoch, which the caller has checked.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if another broker leads, or the follower has restarted since the request
    /// (KIP-903). `UNKNOWN_LEADER_EPOCH` if this broker does not know yet that the follower has a replica.
    pub fn check_follower(
        &self,
        broker: NodeId,
        broker_epoch: i64,
        names_epoch: bool,
    ) -> Result<(), ErrorCode> {
        // One Fetch request covers many partitions, and the others must not wait for this replica's disk.
        let check = |state: &ReplicaState| state.partition.check_follower(broker, broker_epoch, names_epoch);
        self.peek_unless(DiskState::Stalled, check).unwrap_or(Err(ErrorCode::KAFKA_STORAGE_ERROR))
    }

    /// Returns the in-sync followers, which consumers may read from (KIP-392). Empty on a follower.
    pub fn in_sync_followers(&self) -> Vec<RemoteReplica> {
        self.peek_unless(DiskState::Stalled, |state| {
            let isr = state.partition.isr();
            let followers = state.partition.followers().iter();
            followers.filter(|follower| isr.contains(&follower.broker)).copied().collect()
        })
        .unwrap_or_default()
    }

    /// True if this follower is in sync and has all records, and no ISR change is pending. Another fetch from
    /// the same offset would then change nothing.
    pub fn is_follower_caught_up(&self, broker: NodeId) -> bool {
        self.peek(|state| state.partition.is_follower_up_to_date(broker))
    }

    /// Returns the largest epoch up to `epoch`, and its end offset (OffsetForLeaderEpoch).
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> EpochEnd {
        self.peek(|state| state.partition.end_of_epoch(epoch))
    }

    /// Returns this leader's epoch, and calls `read` with the log's epochs and their first offsets.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, or `KAFKA_STORAGE_ERROR` while the disk hangs.
    pub fn leader_epochs<T>(
        &self,
        read: fn(&[(LeaderEpoch, Offset)]) -> T,
    ) -> Result<(LeaderEpoch, T), ErrorCode> {
        let result = self.peek_unless(DiskState::Hung, |state| match state.partition.role() {
            Role::Leader(epoch) => Ok((epoch, read(state.partition.epochs().entries()))),
            Role::Follower { .. } => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        });
        result.unwrap_or(Err(ErrorCode::KAFKA_STORAGE_ERROR))
    }

    /// Returns the state of the idempotent producers (DescribeProducers).
    pub fn producers(&self) -> ProducerTable {
        self.with(|state| state.partition.producers().clone())
    }
}

impl SyncTarget for Replica {
    fn sync(&self) {
        // Cleared first, so that a concurrent append schedules the next sync.
        self.sync_planned.store(false, Ordering::Release);
        let location = self.location();
        if location.dir.ok_or_fail(location.reader.sync_up_to(location.reader.log_end())).is_some() {
            // Appends and other syncs may have run in the meantime, so only the log knows how many records
            // remain unsynced.
            self.with(|state| {
                let reader = &self.location().reader;
                state.unsynced_records =
                    state.unsynced_records.min(reader.log_end() - reader.recovery_point());
            });
        }
    }
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica")
            .field("name", &self.name)
            .field("view", &self.view())
            .finish_non_exhaustive()
    }
}
