//! Tracks which log directories are online, and chooses the directory for a new replica.
//!
//! A directory that fails takes only its own replicas out of service, and the broker continues to run as long
//! as one directory works. A replica whose log may be in an offline directory is not recreated elsewhere
//! (KIP-112, KIP-858).

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use ottla_config::{AcksAllFsync, BrokerConfig};
use ottla_metadata::directory;
use ottla_metrics::Counter;
use ottla_service::{Alarm, BackgroundThread};
use ottla_storage::{Log, LogConfig, LogDir, StorageError};
use ottla_types::{Clock, ErrorCode, Offset, TopicId, TopicPartition, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    deferred_work::{StoreRetryFlag, SyncTarget, UpkeepSchedule},
    free_space::DiskSpace,
    hang_detection::{DiskActivity, DiskState},
    resync_requests,
    slow_calls::DiskCall,
    syncer::Syncer,
};
use crate::{ReplicaOptions, producer_state::ProducerMemory, settings::is_cordoned};

/// A log directory with its threads.
pub(crate) struct Dir {
    /// Position among the opened log dirs.
    pub(crate) number: usize,
    pub(crate) storage: LogDir,
    pub(crate) syncer: Syncer,
    pub(crate) acks_all_fsync: AcksAllFsync,
    /// Work that appends leave to the upkeep thread, which runs the directory's periodic jobs.
    pub(crate) upkeep_schedule: UpkeepSchedule<dyn SyncTarget>,
    pub(crate) activity: DiskActivity,
    pub(crate) threads: Threads,
    pub(crate) scrub_metrics: ScrubMetrics,
    /// The memory budget for producer state, which all directories share.
    pub(crate) producer_memory: ProducerMemory,
    pub(crate) resyncs: resync_requests::ResyncNotifications,
    pub(crate) store_retry: StoreRetryFlag,
    /// Set if a full disk or another transient error keeps an elected replica from salvaging its log.
    pub(crate) salvage_retry: StoreRetryFlag,
    /// Replicas whose reads have failed, with the base offset of the segment.
    suspects: Mutex<BTreeSet<(TopicPartitionId, Offset)>>,
    /// Leaders whose reassignment waits for a scrub.
    pub(crate) scrub_requests: Mutex<BTreeSet<TopicPartitionId>>,
    health: Arc<Health>,
}

/// The threads of one directory. They block on its disk, so they must not serve other directories.
#[derive(Default)]
pub(crate) struct Threads {
    pub(crate) upkeep: BackgroundThread,
    pub(crate) flusher: BackgroundThread,
    pub(crate) scrub: BackgroundThread,
    pub(crate) retention: BackgroundThread,
    probe: BackgroundThread,
}

impl Threads {
    pub(crate) fn stop(&self) {
        [&self.upkeep, &self.flusher, &self.scrub, &self.retention, &self.probe]
            .into_iter()
            .for_each(BackgroundThread::stop);
    }
}

/// Metrics of scrubbing and repairs. See [`DirStatus`](crate::DirStatus).
#[derive(Default)]
pub(crate) struct ScrubMetrics {
    pub(crate) scrubbed: Counter,
    pub(crate) passes: Counter,
    /// The progress of the current scrub pass from 0 to 1, as the bits of an `f64`.
    pub(crate) progress: AtomicU64,
    pub(crate) found: Counter,
    pub(crate) repaired: Counter,
    pub(crate) corrupt: AtomicUsize,
}

/// The state of a directory that is shared with its sync thread.
struct Health {
    offline: AtomicBool,
    /// True once the failure was reported by [`Dirs::take_failed`].
    reported: AtomicBool,
    space: DiskSpace,
    path: PathBuf,
    watchdog: Arc<Alarm>,
    upkeep: Arc<Alarm>,
}

impl Dir {
    /// Starts the directory's sync thread. `alarm` wakes the watchdog when the directory fails.
    pub(crate) fn open(
        number: usize,
        storage: LogDir,
        options: &ReplicaOptions,
        clock: Arc<dyn Clock>,
        alarm: &Arc<Alarm>,
    ) -> Result<Self, StorageError> {
        let path = storage.path().to_path_buf();
        let threads = Threads::default();
        let health = Arc::new(Health {
            offline: AtomicBool::new(false),
            reported: AtomicBool::new(false),
            space: DiskSpace::default(),
            path: path.clone(),
            watchdog: Arc::clone(alarm),
            upkeep: Arc::clone(&threads.upkeep.alarm),
        });
        let shared = Arc::clone(&health);
        let activity = DiskActivity::default();
        let slow = Arc::clone(&activity.slow);
        let syncer =
            Syncer::start(&format!("log-sync-{number}"), &storage, slow, move |error| shared.fail(error))
                .map_err(|source| StorageError::Io {
                    op: "start the sync thread for".into(),
                    path,
                    source,
                })?;
        Ok(Self {
            number,
            storage,
            syncer,
            acks_all_fsync: options.config.dirs.acks_all_fsync,
            upkeep_schedule: UpkeepSchedule::new(Arc::clone(&threads.upkeep.alarm), options.checkpoint_bytes),
            activity,
            threads,
            scrub_metrics: ScrubMetrics::default(),
            producer_memory: ProducerMemory::new(options, clock),
            resyncs: Default::default(),
            store_retry: Default::default(),
            salvage_retry: Default::default(),
            suspects: Mutex::default(),
            scrub_requests: Mutex::default(),
            health,
        })
    }

    /// True from the hang of the disk until its replicas are in service again.
    pub(crate) fn hangs(&self) -> bool {
        self.activity.state() > DiskState::Stalled
    }

    /// Begins a probe of the disk (a small write and sync on a separate thread), and returns its number.
    /// `None` if no thread can be started.
    pub(crate) fn probe(self: &Arc<Self>) -> Option<u64> {
        let dir = Arc::clone(self);
        let worker = &self.threads.probe;
        let work = move || {
            while dir.threads.probe.alarm.sleep(std::time::Duration::from_secs(3_600)) {
                dir.activity.probe_if_asked(|| dir.storage.probe());
            }
        };
        worker.start(&format!("log-probe-{}", self.number), work).ok()?;
        if worker.alarm.is_stopped() {
            return None;
        }
        let number = self.activity.ask_for_probe();
        worker.alarm.ring();
        Some(number)
    }

    /// Asks the scrubber thread to verify a segment whose read has failed.
    pub(crate) fn report_failed_read(&self, id: TopicPartitionId, segment: Offset) {
        if self.suspects.lock().insert((id, segment)) {
            self.threads.scrub.alarm.ring();
        }
    }

    pub(crate) fn request_scrub(&self, id: TopicPartitionId) {
        self.scrub_requests.lock().insert(id);
        self.threads.scrub.alarm.ring();
    }

    pub(crate) fn take_suspects(&self) -> BTreeSet<(TopicPartitionId, Offset)> {
        std::mem::take(&mut self.suspects.lock())
    }

    /// Tells the scrubber thread that the loss state of a replica has changed. The replica must already be in
    /// the registry.
    pub(crate) fn loss_changed(&self, id: TopicPartitionId) {
        self.resyncs.changed.lock().insert(id);
        self.threads.scrub.alarm.ring();
    }

    /// Records that the directory has a new [`OldLog`](ottla_storage::OldLog).
    pub(crate) fn old_log_added(&self) {
        self.resyncs.is_listed.store(false, Ordering::Release);
    }

    pub(crate) fn is_offline(&self) -> bool {
        self.health.offline.load(Ordering::Acquire)
    }

    pub(crate) fn space(&self) -> &DiskSpace {
        &self.health.space
    }

    /// Takes the directory offline: nothing more is written to it, and no append in it is acknowledged. It
    /// stays online, however, if the error is a full disk, a corrupt segment, or a lack of file descriptors.
    pub(crate) fn fail(&self, error: &StorageError) {
        self.health.fail(error);
    }

    /// Takes the directory offline, even for an error that [`fail`](Self::fail) would tolerate.
    pub(crate) fn go_offline(&self, error: &StorageError) {
        self.health.go_offline(error);
    }

    /// Returns the value of a disk operation. On an error, the directory [fails](Self::fail).
    #[must_use]
    pub(crate) fn ok_or_fail<T>(&self, result: Result<T, StorageError>) -> Option<T> {
        result.inspect_err(|error| self.fail(error)).ok()
    }

    /// Handles the result of a disk operation whose caller continues in any case.
    pub(crate) fn fail_on_error<T>(&self, result: Result<T, StorageError>) {
        let _ = self.ok_or_fail(result);
    }

    /// Creates a log. On an error, the directory [fails](Self::fail), unless the cause is an existing file
    /// with the log's name.
    pub(crate) fn create(
        &self,
        name: &TopicPartition,
        topic: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        let created =
            self.activity.slow.measure(DiskCall::Create, || self.storage.create_log(name, topic, config));
        created.inspect_err(|error| match error {
            StorageError::Exists { .. } => {
                tracing::error!("{name} is not created: {error}: move it away, and restart the broker");
            }
            error => self.fail(error),
        })
    }

    /// Deletes a log.
    pub(crate) fn remove(&self, log: Log) {
        self.fail_on_error(self.storage.remove_log(log));
    }

    pub(crate) fn path(&self) -> &Path {
        self.storage.path()
    }

    /// Returns the dir's `directory.id`.
    pub(crate) fn id(&self) -> Option<Uuid> {
        self.storage.meta().directory_id
    }
}

impl Health {
    fn fail(&self, error: &StorageError) {
        if error.is_out_of_descriptors() {
            return log_out_of_descriptors(error);
        }
        if error.is_disk_full() {
            self.space.write_failed();
            return self.upkeep.ring();
        }
        if error.unreadable_segment().is_none() {
            self.go_offline(error);
        }
    }

    fn go_offline(&self, error: &StorageError) {
        if !self.offline.swap(true, Ordering::AcqRel) {
            tracing::error!("Log dir {} goes offline: {error}", self.path.display());
            self.watchdog.ring();
        }
    }
}

/// Logs each time that the number of refused requests has doubled. Clients retry at once, so one line per
/// request would flood the log.
fn log_out_of_descriptors(error: &StorageError) {
    static REFUSED: AtomicU64 = AtomicU64::new(0);
    let refused = REFUSED.fetch_add(1, Ordering::Relaxed) + 1;
    if refused.is_power_of_two() {
        tracing::warn!("Requests refused because file descriptors ran out: {refused} so far; {error}");
    }
}

/// The log dirs of this broker.
pub(crate) struct Dirs {
    opened: Vec<Arc<Dir>>,
    /// Paths of the directories that could not be opened at startup.
    unopened: Vec<PathBuf>,
    /// Number of offline directories. Published once their replicas are out of service.
    failures: watch::Sender<usize>,
}

impl Dirs {
    pub(crate) fn new(opened: Vec<Arc<Dir>>, unopened: Vec<PathBuf>) -> Self {
        Self { opened, failures: watch::Sender::new(unopened.len()), unopened }
    }

    /// Returns the directories that could be opened, including those that have failed since.
    pub(crate) fn opened(&self) -> &[Arc<Dir>] {
        &self.opened
    }

    pub(crate) fn online(&self) -> impl Iterator<Item = &Arc<Dir>> {
        self.opened.iter().filter(|dir| !dir.is_offline())
    }

    /// Waits until each disk has either completed a probe or is found to hang, so that the caller can safely
    /// use the directories that do not hang. With a single directory this is skipped, because there is no
    /// other one to protect.
    pub(crate) fn wait_for_probes(&self) {
        if self.opened.len() > 1 {
            let probes: Vec<_> = self.online().filter_map(|dir| Some((dir, dir.probe()?))).collect();
            for (dir, number) in probes {
                let should_stop = || {
                    dir.activity.state() == DiskState::Hung
                        || dir.is_offline()
                        || dir.threads.probe.alarm.is_stopped()
                };
                dir.activity.wait_for_probe(number, should_stop);
            }
        }
    }

    /// Returns the `directory.id` of every opened directory for which `filter` returns true.
    pub(crate) fn ids(&self, filter: impl Fn(&Dir) -> bool) -> Vec<Uuid> {
        self.opened.iter().filter(|dir| filter(dir)).filter_map(|dir| dir.id()).collect()
    }

    /// Returns the number of offline directories.
    pub(crate) fn offline_count(&self) -> usize {
        self.unopened.len() + self.opened.len() - self.online().count()
    }

    /// Returns the numbers of the directories that have failed since the last call.
    pub(crate) fn take_failed(&self) -> Vec<usize> {
        let failed = self.opened.iter().filter(|dir| dir.is_offline());
        let new = failed.filter(|dir| !dir.health.reported.swap(true, Ordering::AcqRel));
        new.map(|dir| dir.number).collect()
    }

    /// Publishes the number of offline directories, once their replicas are out of service.
    pub(crate) fn publish_failures(&self) {
        self.failures.send_replace(self.offline_count());
    }

    pub(crate) fn watch_failures(&self) -> watch::Receiver<usize> {
        self.failures.subscribe()
    }

    /// Finds a log directory by its path.
    ///
    /// # Errors
    /// `LOG_DIR_NOT_FOUND`; `KAFKA_STORAGE_ERROR` if the directory is offline or hangs.
    pub(crate) fn by_path(&self, path: &Path) -> Result<&Arc<Dir>, ErrorCode> {
        // Compared as text, because Kafka accepts no other spelling of the same path.
        let same = |dir: &Path| dir.as_os_str() == path.as_os_str();
        match self.opened.iter().find(|dir| same(dir.path())) {
            Some(dir) if !dir.is_offline() && !dir.hangs() => Ok(dir),
            None if !self.unopened.iter().any(|dir| same(dir)) => Err(ErrorCode::LOG_DIR_NOT_FOUND),
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    /// Chooses the directory for a replica without a log: the one that the controller has assigned, otherwise
    /// `preferred`, otherwise the one with the fewest logs according to `counts`. In that last case, a full
    /// directory is only a fallback, and a cordoned one ranks even lower. `None` if the log may be in an
    /// offline directory, or if the chosen directory hangs.
    pub(crate) fn choose(
        &self,
        config: &BrokerConfig,
        name: &TopicPartition,
        assigned: Uuid,
        preferred: Option<usize>,
        counts: &[usize],
    ) -> Option<&Arc<Dir>> {
        let chosen = self.online().find(|dir| dir.id() == Some(assigned));
        if chosen.is_none() && assigned != directory::UNASSIGNED && self.offline_count() > 0 {
            tracing::warn!("{name} is not created: its log may be in a log dir that is offline");
            return None;
        }
        // The lowest rank wins: avoid hung, then cordoned, then full directories.
        let rank = |dir: &&Arc<Dir>| {
            (
                dir.hangs(),
                is_cordoned(config, dir.path()),
                !dir.space().accepts_producer_appends(),
                counts[dir.number],
            )
        };
        chosen
            .or_else(|| self.online().find(|dir| Some(dir.number) == preferred))
            .or_else(|| self.online().min_by_key(rank))
            .filter(|dir| !dir.hangs())
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{DirOptions, MetaProperties};
    use ottla_types::SystemClock;

    use super::*;

    #[test]
    fn chooses_a_full_dir_only_when_all_are_full() {
        let options = ReplicaOptions::new(1);
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let open = |number: usize| {
            let path = temporary.path().join(number.to_string());
            let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
            meta.format(&path).expect("formats");
            let storage = LogDir::open(path, DirOptions::default(), Arc::new(SystemClock::new()));
            Arc::new(
                Dir::open(
                    number,
                    storage.expect("opens"),
                    &options,
                    Arc::new(SystemClock::new()),
                    &Arc::default(),
                )
                .expect("opens"),
            )
        };
        let dirs = Dirs::new((0..3).map(open).collect(), Vec::new());
        let name = TopicPartition::new("t", 0);
        let choose = |config: &BrokerConfig| {
            let chosen = dirs.choose(config, &name, directory::UNASSIGNED, None, &[0, 5, 9]);
            chosen.map(|dir| dir.number)
        };
        assert_eq!(choose(&options.config), Some(0));
        dirs.opened()[0].space().write_failed();
        assert_eq!(choose(&options.config), Some(1));
        let mut cordoned = BrokerConfig::clone(&options.config);
        cordoned.dirs.cordoned = vec![dirs.opened()[1].path().to_string_lossy().into_owned()];
        assert_eq!(choose(&cordoned), Some(2));
        dirs.opened()[2].space().write_failed();
        assert_eq!(choose(&cordoned), Some(0), "a cordoned dir is the last choice");
    }
}
