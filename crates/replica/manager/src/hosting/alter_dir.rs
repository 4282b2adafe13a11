//! AlterReplicaLogDirs (KIP-113): chooses the log dir of a replica.

use std::{path::Path, sync::Arc};

use ottla_types::{ErrorCode, TopicPartition};

use super::Hosting;
use crate::{
    components::Components,
    log_dirs::future_log::FutureLog,
    settings::{is_cordoned, log_config},
};

/// Maximum number of preferred directories that are remembered for replicas that do not exist yet.
const MAX_PREFERRED: usize = 10_000;
/// Maximum length of a directory name on Linux, in bytes.
const MAX_NAME: usize = 255;
/// Length of a future log's suffix: a dot, an id and `-future`.
const FUTURE_SUFFIX: usize = 1 + 32 + 7;

impl Hosting {
    /// Moves a replica to a log dir. See `ReplicaManager::alter_log_dir`.
    pub(crate) fn alter_log_dir(&mut self, name: &TopicPartition, path: &str) -> Result<(), ErrorCode> {
        let Components { registry, dirs, moves, .. } = self.components.clone();
        if name.topic.len() > MAX_NAME || name.to_string().len() + FUTURE_SUFFIX > MAX_NAME {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        let destination = dirs.by_path(Path::new(path))?;
        if is_cordoned(&registry.config(), destination.path()) {
            return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        }
        let Some(replica) = registry.by_name(name) else {
            if self.logs.corrupt.contains(name) {
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            if self.preferred_dirs.len() < MAX_PREFERRED || self.preferred_dirs.contains_key(name) {
                self.preferred_dirs.insert(name.clone(), destination.number);
            }
            let exists = registry.image().partition(&name.topic, name.partition).is_some();
            return Err(if exists {
                ErrorCode::REPLICA_NOT_AVAILABLE
            } else {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            });
        };
        // A log whose files contradict their checkpoint is represented by an empty placeholder, and a move
        // would copy only that.
        if replica.is_offline() || replica.is_stuck() || replica.peek(|state| state.partition.must_resync()) {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        match replica.with(|state| state.future.clone()) {
            Some(future) if Arc::ptr_eq(&future.dir, destination) => return Ok(()),
            Some(future) if future.dir.hangs() => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
            // Cancel the move to another directory, and delete its future log.
            Some(_) => moves.cancel(&replica, true),
            None => {}
        }
        self.preferred_dirs.remove(name);
        if replica.location().dir.number == destination.number {
            return Ok(());
        }
        let config = log_config(&replica.settings(), name.partition);
        let created = destination.storage.create_future(name, replica.topic_id, config);
        let log = destination.ok_or_fail(created).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;
        tracing::debug!("{name}: starting to move to log dir {path}");
        moves.begin(&replica, FutureLog::new(Arc::clone(destination), log));
        Ok(())
    }
}
