//! Watches the share partitions from which no worker has fetched since this broker leads them (ADR 0063).
//!
//! The survey only reads. A load would fix the start of a new group, and would mark its state as used.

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
use ottla_share_state::{LogHistory, ShareKey, StoredState, UNKNOWN_START};
use ottla_types::{Backoff, ErrorCode, SHARE_STATE_TOPIC};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use crate::{Deliveries, status::Progress};
use groups::GroupFinder;

/// Time between two rounds. So a reset or a deletion shows after this time.
const INTERVAL: Duration = Duration::from_secs(60);
/// Shortest time between two rounds. Changes of leaders within that time share a round.
const PAUSE: Duration = Duration::from_secs(1);
/// Time until an incomplete round is repeated.
const BACKOFF: Backoff = Backoff::from_millis(500, 15_000);
/// Number of share partitions whose state is read at a time. The others follow.
const AT_ONCE: usize = 64;
/// Number of known share partitions from which failed loads add no more. Clients can name any group.
const MAX_FAILURES: usize = 4_096;
/// Maximum number of stored batches that an async worker counts itself.
const FEW_BATCHES: usize = 1_000;

#[derive(Default)]
pub(crate) struct Survey {
    task: OnceLock<Task>,
    /// Signals new metadata, new keys in `doubted`, and a lack of memory.
    pub(crate) changed: Notify,
    pub(crate) found: Mutex<BTreeMap<ShareKey, Result<Progress, ErrorCode>>>,
    /// Share partitions whose state is read before the next round.
    doubted: Mutex<BTreeSet<ShareKey>>,
    /// The leaderships of the last round in which all group coordinators have answered.
    complete_for: Mutex<Option<u64>>,
}

impl Survey {
    /// Leaves a share partition to its loaded queue.
    pub(crate) fn forget(&self, key: &ShareKey) {
        lock(&self.found).remove(key);
    }

    /// Takes over a share partition whose queue was closed.
    pub(crate) fn take_over(&self, key: &ShareKey) {
        lock(&self.doubted).insert(key.clone());
        self.changed.notify_one();
    }

    pub(crate) fn note_failure(&self, key: &ShareKey, code: ErrorCode) {
        let mut found = lock(&self.found);
        if found.len() < MAX_FAILURES || found.contains_key(key) {
            found.insert(key.clone(), Err(code));
        }
    }

    pub(crate) fn stop(&self) {
        self.task.get().inspect(|task| task.stop());
    }
}

impl Deliveries {
    /// Tells the survey of new metadata. It starts when the cluster has had its first share group.
    pub(crate) fn wake_survey(self: &Arc<Self>) {
        if self.parts.replicas.image().topic(SHARE_STATE_TOPIC).is_some() {
            let start = || Task::start_on(&self.parts.runtime, "share-survey", self.clone().run_survey());
            self.survey.task.get_or_init(start);
            self.survey.changed.notify_one();
        }
    }

    async fn run_survey(self: Arc<Self>) {
        let finder = GroupFinder::new(&self);
        let mut backoff = BACKOFF;
        let mut next_round = Instant::now();
        let mut seen = None;
        loop {
            sleep(PAUSE).await;
            if self.is_short_of_memory() {
                block_in_place(|| self.drop_deserted());
            }
            let mut keys = std::mem::take(&mut *lock(&self.survey.doubted));
            let leaderships = block_in_place(|| self.leaderships());
            let is_due = Instant::now() >= next_round;
            if is_due {
                next_round = Instant::now() + INTERVAL;
            }
            let is_round = seen.replace(leaderships) != Some(leaderships) || is_due;
            let has_all = !is_round || self.add_keys(&finder, is_due, &mut keys).await;
            let mut is_settled = has_all;
            let mut looks = stream::iter(keys).map(|key| self.look_at(key)).buffer_unordered(AT_ONCE);
            while let Some(is_done) = looks.next().await {
                is_settled &= is_done;
                yield_now().await;
            }
            if is_round && has_all {
                *lock(&self.survey.complete_for) = seen;
            }
            if !is_settled {
                next_round = next_round.min(Instant::now() + backoff.next_wait());
            } else if is_due {
                backoff.reset();
            }
            block_in_place(|| self.drop_unused());
            timeout_at(next_round, self.survey.changed.notified()).await.ok();
        }
    }

    /// Adds the share partitions that are new or lost, and the known ones if `renews`. Returns false if some
    /// may be missing.
    async fn add_keys(&self, finder: &GroupFinder<'_>, renews: bool, keys: &mut BTreeSet<ShareKey>) -> bool {
        let mut listed = BTreeSet::new();
        let has_all = finder.add_keys(&mut listed).await;
        block_in_place(|| {
            let known: BTreeSet<_> = lock(&self.survey.found).keys().cloned().collect();
            keys.extend(listed.symmetric_difference(&known).cloned());
            if renews {
                keys.extend(known);
            }
        });
        has_all
    }

    /// True if [`statuses`](Self::statuses) may lack share partitions, because leaders have just changed.
    #[must_use]
    pub fn may_lack_queues(&self) -> bool {
        let complete_for = *lock(&self.survey.complete_for);
        self.survey.task.get().is_some() && complete_for != Some(block_in_place(|| self.leaderships()))
    }

    /// Returns a number that changes when this broker wins or loses a partition.
    fn leaderships(&self) -> u64 {
        let mut all = 0;
        self.parts.replicas.each(|replica| {
            let view = replica.view();
            if view.is_leader {
                let mut hasher = DefaultHasher::new();
                (replica.id(), view.leader_epoch).hash(&mut hasher);
                all ^= hasher.finish();
            }
        });
        all
    }

    /// Renews the facts of one share partition. Returns false if that must be repeated soon.
    async fn look_at(self: &Arc<Self>, key: ShareKey) -> bool {
        let is_wanted = self.leader(key.partition).is_ok() && self.queue(&key.group, key.partition).is_none();
        let found = if is_wanted { self.stored_progress(&key).await.transpose() } else { None };
        let Some(found) = found else {
            self.survey.forget(&key);
            return true;
        };
        let has_letters = found.as_ref().is_ok_and(|progress| progress.numbers.archiving > 0);
        let is_settled = found.is_ok() && !has_letters;
        lock(&self.survey.found).insert(key.clone(), found);
        if has_letters {
            // Dead letters need no worker, but only a loaded queue writes them.
            self.slot(&key.group, key.partition);
        }
        is_settled
    }

    /// Reads the stored state. `None` if there is none, or if the group has not begun.
    async fn stored_progress(&self, key: &ShareKey) -> Result<Option<Progress>, ErrorCode> {
        let store = &self.parts.state_store;
        let summary = store.summary(key).await.map_err(|error| error.code)?;
        if summary.start == UNKNOWN_START {
            return Ok(None);
        }
        // A read in the stored leader epoch changes nothing. A reset fences it, but leaves no batches.
        let stored = match store.read(key, summary.leader_epoch.max(0), LogHistory::default()).await {
            Err(error) if error.code == ErrorCode::FENCED_LEADER_EPOCH => {
                StoredState { state_epoch: summary.state_epoch, start: summary.start, batches: Vec::new() }
            }
            read => read.map_err(|error| error.code)?,
        };
        let settings = Arc::new(self.settings(&key.group));
        let oldest = lock(&self.survey.found).get(key).and_then(|known| known.as_ref().ok()?.oldest);
        let log_start = self.leader(key.partition)?.view().log_start;
        block_in_place_if(stored.batches.len() > FEW_BATCHES, || {
            let mut core = SharePartition::load(&stored, summary.start, summary.leader_epoch, settings);
            core.follow_log_start(log_start);
            Ok(Some(Progress { oldest, ..Progress::of(&core) }))
        })
    }

    /// Frees the waiting records of groups without workers. They would keep the memory from working groups.
    fn drop_deserted(&self) {
        for queue in self.all_queues() {
            if !lock(&self.sessions).has_group(&queue.key.group) {
                queue.free_memory();
            }
        }
    }

    /// Frees old unpacked batches, and the counts of groups that have left this broker.
    fn drop_unused(&self) {
        lock(&self.unpacked).shrink(self.parts.clock.ticks(), usize::MAX);
        let of_topic = |key: &ShareKey| (key.group.clone(), key.partition.topic);
        let mut used: BTreeSet<_> = lock(&self.survey.found).keys().map(of_topic).collect();
        for (group, slots) in self.slots.read().iter() {
            used.extend(slots.keys().map(|partition| (group.clone(), partition.topic)));
        }
        used.extend(lock(&self.survey.doubted).iter().map(of_topic));
        lock(&self.letters).retain(|key, _| used.contains(&of_topic(key)));
    }
}
