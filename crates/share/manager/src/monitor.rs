//! Monitors the share partitions that this broker leads but has not loaded (ADR 0063).
//!
//! A share partition is loaded into memory by its first fetch, so the backlog of a group without consumers
//! would be missing from the metrics and the console. A background task therefore keeps a *status* for each
//! unloaded share partition: its offsets and record counts, or the error that prevents reading them. Each
//! iteration of the task does the following:
//!
//! 1. If memory is short, it unloads the idle share partitions of groups without sessions.
//! 2. Once a minute, and whenever this broker's leaderships have changed, it runs a *round*: it asks all
//!    group coordinators which share groups use the partitions that this broker leads.
//! 3. It reads the persisted state from the share coordinator, for the share partitions that have appeared,
//!    disappeared or been unloaded, and after the periodic round for all others too.
//! 4. It drops cache entries and counters that are no longer used.
//!
//! The task does not simply load the share partitions, because a load would set the start offset of a new
//! group and mark its state as used. It loads one only if dead letters are pending.

mod groups;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, stream};
use ottla_net::blocking::{block_in_place, block_in_place_if, lock};
use ottla_service::{Task, yield_now};
use ottla_share_core::delivery::SharePartition;
use ottla_share_state::{LeaderEpochHistory, ShareKey, StoredState, UNKNOWN_START};
use ottla_types::{Backoff, ErrorCode, SHARE_STATE_TOPIC};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use crate::{Deliveries, status::QueueProgress};
use groups::GroupFinder;

/// Time between two rounds, and therefore the time until an offset reset or a deletion becomes visible.
const INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two rounds, so that leader changes in quick succession are handled together.
const PAUSE: Duration = Duration::from_secs(1);
/// Time until an incomplete round is repeated.
const BACKOFF: Backoff = Backoff::from_millis(500, 15_000);
/// Number of share partitions whose state is read concurrently.
const AT_ONCE: usize = 64;
/// Once this many share partitions are tracked, failed loads add no more, because clients can name arbitrary
/// groups.
const MAX_FAILURES: usize = 4_096;
/// Maximum number of state batches that are processed without `block_in_place`.
const FEW_BATCHES: usize = 1_000;

#[derive(Default)]
pub(crate) struct UnloadedMonitor {
    task: OnceLock<Task>,
    /// Signals new metadata, new keys in `needs_refresh`, and a lack of memory.
    pub(crate) changed: Notify,
    pub(crate) statuses: Mutex<BTreeMap<ShareKey, Result<QueueProgress, ErrorCode>>>,
    /// Share partitions whose state must be read without waiting for the next round.
    needs_refresh: Mutex<BTreeSet<ShareKey>>,
    /// The hash of this broker's leaderships in the last round in which all group coordinators responded.
    complete_for: Mutex<Option<u64>>,
}

impl UnloadedMonitor {
    /// Stops monitoring a share partition, for example because it has been loaded.
    pub(crate) fn forget(&self, key: &ShareKey) {
        lock(&self.statuses).remove(key);
    }

    /// Starts monitoring a share partition that was unloaded.
    pub(crate) fn take_over(&self, key: &ShareKey) {
        lock(&self.needs_refresh).insert(key.clone());
        self.changed.notify_one();
    }

    pub(crate) fn record_failure(&self, key: &ShareKey, code: ErrorCode) {
        let mut statuses = lock(&self.statuses);
        if statuses.len() < MAX_FAILURES || statuses.contains_key(key) {
            statuses.insert(key.clone(), Err(code));
        }
    }

    pub(crate) fn stop(&self) {
        self.task.get().inspect(|task| task.stop());
    }
}

impl Deliveries {
    /// Notifies the monitoring task of new metadata. The task is started once `__share_group_state` exists.
    pub(crate) fn wake_monitor(self: &Arc<Self>) {
        if self.dependencies.replicas.image().topic(SHARE_STATE_TOPIC).is_some() {
            let start =
                || Task::start_on(&self.dependencies.runtime, "share-stats", self.clone().run_monitor());
            self.monitor.task.get_or_init(start);
            self.monitor.changed.notify_one();
        }
    }

    /// The monitoring task. Each iteration frees memory if that is scarce, runs a round if one is due, and
    /// refreshes the statuses that need it. After a failure, the next round comes early.
    async fn run_monitor(self: Arc<Self>) {
        let finder = GroupFinder::new(&self);
        let mut backoff = BACKOFF;
        let mut next_round = Instant::now();
        let mut last_leaderships = None;
        loop {
            sleep(PAUSE).await;
            if self.is_short_of_memory() {
                block_in_place(|| self.unload_idle_partitions());
            }
            let mut keys = std::mem::take(&mut *lock(&self.monitor.needs_refresh));
            let leaderships = block_in_place(|| self.leadership_hash());
            let is_due = Instant::now() >= next_round;
            if is_due {
                next_round = Instant::now() + INTERVAL;
            }
            // A round runs if the leaderships differ from those of the last iteration, or if its time has
            // come.
            let is_round = last_leaderships.replace(leaderships) != Some(leaderships) || is_due;
            let is_listing_complete = !is_round || self.add_keys(&finder, is_due, &mut keys).await;
            // This becomes false if anything must be retried before the next periodic round.
            let mut is_settled = is_listing_complete;
            let mut refreshes =
                stream::iter(keys).map(|key| self.refresh_status(key)).buffer_unordered(AT_ONCE);
            while let Some(is_done) = refreshes.next().await {
                is_settled &= is_done;
                yield_now().await;
            }
            if is_round && is_listing_complete {
                *lock(&self.monitor.complete_for) = last_leaderships;
            }
            if !is_settled {
                next_round = next_round.min(Instant::now() + backoff.next_wait());
            } else if is_due {
                backoff.reset();
            }
            block_in_place(|| self.drop_unused());
            timeout_at(next_round, self.monitor.changed.notified()).await.ok();
        }
    }

    /// Adds the share partitions that have appeared or disappeared to `keys`, and also all known ones if
    /// `refresh_all` is set. Returns false if some may be missing.
    async fn add_keys(
        &self,
        finder: &GroupFinder<'_>,
        refresh_all: bool,
        keys: &mut BTreeSet<ShareKey>,
    ) -> bool {
        let mut listed = BTreeSet::new();
        let is_listing_complete = finder.add_keys(&mut listed).await;
        block_in_place(|| {
            let monitored: BTreeSet<_> = lock(&self.monitor.statuses).keys().cloned().collect();
            keys.extend(listed.symmetric_difference(&monitored).cloned());
            if refresh_all {
                keys.extend(monitored);
            }
        });
        is_listing_complete
    }

    /// True if [`statuses`](Self::statuses) may lack share partitions, because leaders have just changed.
    #[must_use]
    pub fn may_lack_queues(&self) -> bool {
        let complete_for = *lock(&self.monitor.complete_for);
        self.monitor.task.get().is_some() && complete_for != Some(block_in_place(|| self.leadership_hash()))
    }

    /// Returns a hash that changes whenever this broker gains or loses the leadership of a partition.
    fn leadership_hash(&self) -> u64 {
        let mut all = 0;
        self.dependencies.replicas.each(|replica| {
            let view = replica.view();
            if view.is_leader {
                let mut hasher = DefaultHasher::new();
                (replica.id(), view.leader_epoch).hash(&mut hasher);
                all ^= hasher.finish();
            }
        });
        all
    }

    /// Refreshes the status of one share partition. Returns false if that must be retried soon.
    async fn refresh_status(self: &Arc<Self>, key: ShareKey) -> bool {
        let should_monitor =
            self.leader(key.partition).is_ok() && self.loaded_partition(&key.group, key.partition).is_none();
        let status = if should_monitor { self.stored_progress(&key).await.transpose() } else { None };
        // The share partition is loaded, has another leader, or has no start offset, so it needs no status.
        let Some(status) = status else {
            self.monitor.forget(&key);
            return true;
        };
        let has_letters = status.as_ref().is_ok_and(|progress| progress.stats.archiving > 0);
        let is_settled = status.is_ok() && !has_letters;
        lock(&self.monitor.statuses).insert(key.clone(), status);
        if has_letters {
            // Dead letters must be written even without consumers, but only a loaded share partition writes
            // them, so start a load.
            self.slot(&key.group, key.partition);
        }
        is_settled
    }

    /// Reads the progress from the persisted state. Returns `None` if there is no state or no start offset
    /// yet.
    async fn stored_progress(&self, key: &ShareKey) -> Result<Option<QueueProgress>, ErrorCode> {
        let store = &self.dependencies.state_store;
        let summary = store.summary(key).await.map_err(|error| error.code)?;
        if summary.start == UNKNOWN_START {
            return Ok(None);
        }
        // A read normally fences earlier leaders, but one with the persisted leader epoch has no side
        // effects. After an offset reset the share coordinator rejects it as fenced, but then the state has
        // no batches and the summary is enough.
        let stored = match store.read(key, summary.leader_epoch.max(0), LeaderEpochHistory::default()).await {
            Err(error) if error.code == ErrorCode::FENCED_LEADER_EPOCH => {
                StoredState { state_epoch: summary.state_epoch, start: summary.start, batches: Vec::new() }
            }
            read => read.map_err(|error| error.code)?,
        };
        let settings = Arc::new(self.settings(&key.group));
        let oldest = lock(&self.monitor.statuses).get(key).and_then(|status| status.as_ref().ok()?.oldest);
        let log_start = self.leader(key.partition)?.view().log_start;
        block_in_place_if(stored.batches.len() > FEW_BATCHES, || {
            let mut core = SharePartition::load(&stored, summary.start, summary.leader_epoch, settings);
            core.follow_log_start(log_start);
            Ok(Some(QueueProgress { oldest, ..QueueProgress::of(&core) }))
        })
    }

    /// Unloads the idle share partitions of groups without sessions, whose waiting records would otherwise
    /// keep memory from active groups.
    fn unload_idle_partitions(&self) {
        for loaded in self.all_loaded() {
            if !lock(&self.sessions).has_group(&loaded.key.group) {
                loaded.free_memory();
            }
        }
    }

    /// Evicts old unpacked batches, and drops the dead-letter counts of groups that no longer use the topic
    /// on this broker.
    fn drop_unused(&self) {
        // Without a size limit, only the batches that have been idle for too long are evicted.
        lock(&self.unpacked_cache).shrink(self.dependencies.clock.ticks(), usize::MAX);
        let group_and_topic = |key: &ShareKey| (key.group.clone(), key.partition.topic);
        let mut used: BTreeSet<_> = lock(&self.monitor.statuses).keys().map(group_and_topic).collect();
        for (group, slots) in self.slots.read().iter() {
            used.extend(slots.keys().map(|partition| (group.clone(), partition.topic)));
        }
        used.extend(lock(&self.monitor.needs_refresh).iter().map(group_and_topic));
        lock(&self.dead_letter_counts).retain(|key, _| used.contains(&group_and_topic(key)));
    }
}
