//! Loads the logs of all log directories at startup, and rebuilds their producer state.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use ottla_config::StateReservation;
use ottla_records::{Batch, BatchHeader};
use ottla_service::Alarm;
use ottla_storage::{Loader, Log, LogConfig, LogDir, MissingLog, PartitionLoader, StorageError};
use ottla_storage_core::ProducerTable;
use ottla_types::{Clock, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

use super::Dir;
use crate::{
    ReplicaOptions,
    producer_state::{ProducerMemory, from_snapshot, replay_batch},
    settings::log_config,
};

/// A log that was loaded at startup, with its producer state.
pub(crate) struct LoadedLog {
    pub(crate) log: Log,
    pub(crate) producers: ProducerTable,
}

/// The logs of all directories, by partition.
#[derive(Default)]
pub(crate) struct LoadedLogs {
    pub(crate) found: HashMap<TopicPartition, (Arc<Dir>, LoadedLog)>,
    /// Additional logs of partitions that are already in `found`. The first metadata image decides which log
    /// is kept.
    pub(crate) duplicates: Vec<(Arc<Dir>, LoadedLog)>,
    /// Future logs of unfinished moves between directories (KIP-113).
    pub(crate) futures: HashMap<TopicPartition, (Arc<Dir>, Log)>,
    /// Partitions whose logs cannot be opened.
    pub(crate) corrupt: HashSet<TopicPartition>,
    /// Logs that used to have records, but no longer exist in any directory.
    pub(crate) missing: HashMap<TopicPartition, (Arc<Dir>, MissingLog)>,
}

impl LoadedLogs {
    /// True if the partition has a log, even a corrupt one or only a future log.
    pub(crate) fn has(&self, name: &TopicPartition) -> bool {
        self.found.contains_key(name) || self.futures.contains_key(name) || self.corrupt.contains(name)
    }

    /// True if any log has lost records that were on disk.
    pub(crate) fn has_loss(&self) -> bool {
        let mut logs = self.found.values().chain(&self.duplicates);
        !self.missing.is_empty() || logs.any(|(_, found)| found.log.loss().is_some())
    }
}

/// Loads all directories, and takes those that cannot be loaded offline. Returns the last error if none can
/// be loaded.
pub(crate) fn load(
    storages: Vec<LogDir>,
    options: &ReplicaOptions,
    clock: &Arc<dyn Clock>,
    alarm: &Arc<Alarm>,
) -> Result<(Vec<Arc<Dir>>, LoadedLogs), StorageError> {
    let mut dirs = Vec::new();
    let mut logs = LoadedLogs::default();
    let count = storages.len();
    let mut failed = 0;
    let mut missing = Vec::new();
    let memory = ProducerMemory::new(options, Arc::clone(clock)).for_loading();
    let reservations = Arc::default();
    for (number, storage) in storages.into_iter().enumerate() {
        let dir = Arc::new(Dir::open(number, storage, options, Arc::clone(clock), alarm)?);
        dirs.push(Arc::clone(&dir));
        let collector =
            LogCollector::new(log_config(&options.config.topic_defaults, 0), &memory, &reservations);
        if let Err(error) = dir.storage.load(&collector) {
            failed += 1;
            if failed == count || error.is_out_of_descriptors() {
                return Err(error);
            }
            // Whatever the error is, the directory must not stay in service without its logs.
            dir.go_offline(&error);
            continue;
        }
        for found in std::mem::take(&mut *collector.found.lock()) {
            let name = found.log.partition().clone();
            logs.duplicates.extend(logs.found.insert(name, (Arc::clone(&dir), found)));
        }
        logs.corrupt.extend(collector.corrupt.into_inner());
        missing.extend(collector.missing.into_inner().into_iter().map(|log| (Arc::clone(&dir), log)));
        for LoadedLog { log, .. } in std::mem::take(&mut *collector.futures.lock()) {
            if logs.futures.contains_key(log.partition()) {
                let path = log.reader().path();
                tracing::warn!("Removing a duplicate future log of {}: {}", log.partition(), path.display());
                dir.storage.remove_log(log)?;
            } else {
                logs.futures.insert(log.partition().clone(), (Arc::clone(&dir), log));
            }
        }
    }
    for (dir, log) in missing {
        let moved = logs.found.get(&log.partition).map(|(_, found)| found.log.log_end());
        if moved.is_some_and(|end| end >= log.synced) || logs.corrupt.contains(&log.partition) {
            // Nothing is lost: the whole log has moved to another directory.
            dir.fail_on_error(dir.storage.forget_missing(&log.partition));
        } else {
            logs.missing.insert(log.partition.clone(), (dir, log));
        }
    }
    Ok((dirs, logs))
}

/// Salvages a closed log, whose files contradict their checkpoint: opens it without its missing records, and
/// logs what is discarded.
pub(crate) fn salvage(closed: &Log, dir: &Dir) -> Result<Option<LoadedLog>, StorageError> {
    let collector =
        LogCollector::new(Arc::clone(closed.config()), &dir.producer_memory.for_loading(), &Arc::default());
    closed.salvage(collector.load_into(&collector.found), &mut |consequence| {
        tracing::warn!("{} is salvaged after an unclean election, which {consequence}", closed.partition());
        true
    })?;
    Ok(collector.found.lock().pop())
}

/// Collects the logs of one directory. Several threads call it concurrently.
struct LogCollector {
    config: Arc<LogConfig>,
    found: Arc<Mutex<Vec<LoadedLog>>>,
    futures: Arc<Mutex<Vec<LoadedLog>>>,
    corrupt: Mutex<Vec<TopicPartition>>,
    missing: Mutex<Vec<MissingLog>>,
    memory: ProducerMemory,
    /// Keeps the producer state of all loaded logs counted against the memory limit.
    reservations: Arc<Mutex<Vec<StateReservation>>>,
}

impl LogCollector {
    fn new(
        config: Arc<LogConfig>,
        memory: &ProducerMemory,
        reservations: &Arc<Mutex<Vec<StateReservation>>>,
    ) -> Self {
        Self {
            config,
            found: Arc::default(),
            futures: Arc::default(),
            corrupt: Mutex::default(),
            missing: Mutex::default(),
            memory: memory.clone(),
            reservations: Arc::clone(reservations),
        }
    }

    fn load_into(&self, found: &Arc<Mutex<Vec<LoadedLog>>>) -> Box<dyn PartitionLoader> {
        Box::new(ProducerStateLoader {
            config: Arc::clone(&self.config),
            producers: ProducerTable::default(),
            memory: self.memory.clone(),
            reservation: self.memory.new_reservation(),
            reservations: Arc::clone(&self.reservations),
            found: Arc::clone(found),
        })
    }
}

impl Loader for LogCollector {
    fn begin(&self, _: &TopicPartition, _: TopicId) -> Box<dyn PartitionLoader> {
        self.load_into(&self.found)
    }

    fn begin_future(&self, _: &TopicPartition, _: TopicId) -> Option<Box<dyn PartitionLoader>> {
        Some(self.load_into(&self.futures))
    }

    fn missing(&self, log: MissingLog) {
        self.missing.lock().push(log);
    }

    fn failed(&self, partition: &TopicPartition, error: StorageError) -> Result<(), StorageError> {
        if !error.is_corruption() {
            return Err(error);
        }
        tracing::error!(
            "{partition} stays offline on this broker, and its directory is left unchanged: {error}"
        );
        self.corrupt.lock().push(partition.clone());
        Ok(())
    }
}

/// Rebuilds the producer state of one log from its snapshot and the later batches, while the log is loaded.
struct ProducerStateLoader {
    config: Arc<LogConfig>,
    producers: ProducerTable,
    memory: ProducerMemory,
    reservation: StateReservation,
    reservations: Arc<Mutex<Vec<StateReservation>>>,
    found: Arc<Mutex<Vec<LoadedLog>>>,
}

impl PartitionLoader for ProducerStateLoader {
    fn config(&self) -> Arc<LogConfig> {
        Arc::clone(&self.config)
    }

    fn restore(&mut self, _: Offset, snapshot: &[u8]) -> bool {
        let restored = from_snapshot(snapshot);
        restored.map(|producers| self.producers = producers).is_some()
    }

    fn batch(&mut self, header: &BatchHeader, control: Option<&Batch>) {
        replay_batch(&mut self.producers, header, control);
        self.memory.count(&mut self.producers, &mut self.reservation);
    }

    fn done(mut self: Box<Self>, log: Log) {
        self.memory.count(&mut self.producers, &mut self.reservation);
        if self.reservation.bytes() > 0 {
            self.reservations.lock().push(self.reservation);
        }
        self.found.lock().push(LoadedLog { log, producers: self.producers });
    }
}
