//! Log dirs: the places of replicas, moves between dirs, and the failure of a dir (KIP-858).
//!
//! A move takes no time. A failed dir keeps its records, and works again after a restart.

use ottla_types::{NodeId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use super::Broker;
use crate::{disk::Disk, env::Env};

/// Returns the id of a broker's log dir.
pub(super) fn log_dir(id: NodeId, dir: usize) -> Uuid {
    Uuid::from_u64_pair(dir as u64, 0xd1_0000 + u64::from(id.unsigned_abs()))
}

impl Broker {
    /// Returns the id of a replica's log dir. A new replica gets the requested dir, or else the emptiest one.
    pub(super) fn place(
        &mut self,
        env: &Env<'_>,
        disk: &mut Disk,
        name: &TopicPartition,
        tp: TopicPartitionId,
    ) -> Uuid {
        let wanted = self.wanted_dirs.remove(name);
        let online = (0..env.variant.dirs()).filter(|dir| disk.failed_dir != Some(*dir));
        let best = online
            .min_by_key(|dir| (wanted != Some(*dir), disk.dirs.values().filter(|it| *it == dir).count()));
        log_dir(self.id, *disk.dirs.entry(tp).or_insert(best.expect("one dir is online")))
    }

    /// Serves AlterReplicaLogDirs.
    pub(super) fn move_to_dir(&mut self, env: &Env<'_>, disk: &mut Disk, name: TopicPartition, dir: usize) {
        let tp = self
            .image
            .topic(&name.topic)
            .map(|topic| TopicPartitionId { topic: topic.id, partition: name.partition });
        match tp.filter(|tp| self.replicas.contains_key(tp)) {
            _ if env.hangs || disk.failed_dir == Some(dir) => {}
            Some(tp) => {
                disk.dirs.insert(tp, dir);
                self.assignments.queued.insert(tp);
            }
            None => drop(self.wanted_dirs.insert(name, dir)),
        }
    }

    /// Stops the replicas of a log dir that has just failed.
    pub(super) fn watch_dirs(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        let Some(failed) = disk.failed_dir else { return };
        if self.failed_dir.replace(log_dir(self.id, failed)).is_none() {
            let offline: Vec<_> = self.replicas.keys().copied().filter(|tp| disk.is_offline(*tp)).collect();
            offline.into_iter().for_each(|tp| self.stop_replica(env, disk, tp));
        }
    }
}
