//! Places replicas in log directories, and moves them between directories (KIP-858).
//!
//! A move is instantaneous. A failed directory keeps its records, and works again after a restart.

use ottla_types::{NodeId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use super::Broker;
use crate::{env::Env, log::Log};

/// Returns the id of one of a broker's log directories.
pub(super) fn log_dir(id: NodeId, dir: usize) -> Uuid {
    Uuid::from_u64_pair(dir as u64, 0xd1_0000 + u64::from(id.unsigned_abs()))
}

impl Broker {
    /// Returns the id of a replica's log directory. A new replica is placed in the requested directory, or
    /// else in the one with the fewest replicas.
    pub(super) fn assign_log_dir(
        &mut self,
        env: &Env<'_>,
        name: &TopicPartition,
        tp: TopicPartitionId,
    ) -> Uuid {
        let wanted = self.wanted_dirs.remove(name);
        let online = (0..env.variant.dirs()).filter(|dir| self.disk.failed_dir != Some(*dir));
        let best = online.min_by_key(|dir| {
            (wanted != Some(*dir), self.disk.dirs.values().filter(|it| *it == dir).count())
        });
        log_dir(self.id, *self.disk.dirs.entry(tp).or_insert(best.expect("one dir is online")))
    }

    pub(super) fn id_of(&self, name: &TopicPartition) -> Option<TopicPartitionId> {
        Some(TopicPartitionId { topic: self.image.topic(&name.topic)?.id, partition: name.partition })
    }

    /// Serves AlterReplicaLogDirs.
    pub(super) fn move_to_dir(&mut self, env: &Env<'_>, name: TopicPartition, dir: usize) {
        match self.id_of(&name).filter(|tp| self.replicas.contains_key(tp)) {
            _ if env.hangs || self.disk.failed_dir == Some(dir) => {}
            Some(tp) => {
                self.disk.logs.entry(tp).and_modify(Log::leave_journal);
                self.disk.dirs.insert(tp, dir);
                self.unreported.insert(tp);
            }
            None => drop(self.wanted_dirs.insert(name, dir)),
        }
    }
}
