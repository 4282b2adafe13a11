//! A node's disk: the logs of its partitions, and the data of its controller.

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::{TopicId, TopicPartitionId};

use crate::{env::Env, log::Log, quorum::QuorumDisk, rng::Rng};

/// Everything that a node keeps while it is off.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) logs: BTreeMap<TopicPartitionId, Log>,
    /// The topic of each log directory, as in its `partition.metadata`. Directories are named by topic name
    /// and partition.
    names: BTreeMap<(Arc<str>, i32), TopicId>,
    /// The broker epoch that the last clean shutdown wrote.
    pub(crate) clean: Option<i64>,
    pub(crate) quorum: QuorumDisk,
}

impl Disk {
    /// Returns the log of a partition. Creates the log if the disk has none, like `Hosting::create`.
    ///
    /// A log in the same directory may belong to a deleted topic with the same name. Such a log is removed.
    /// With the planted fault `by_name`, the old log is used.
    pub(crate) fn claim(&mut self, topic: &Arc<str>, tp: TopicPartitionId, by_name: bool) -> &mut Log {
        let before = self.names.insert((Arc::clone(topic), tp.partition), tp.topic);
        let older = before.filter(|id| *id != tp.topic).map(|topic| TopicPartitionId { topic, ..tp });
        if let Some(log) = older.and_then(|older| self.logs.remove(&older))
            && by_name
        {
            self.logs.insert(tp, log);
        }
        self.logs.entry(tp).or_default()
    }

    pub(crate) fn remove_log(&mut self, tp: TopicPartitionId) {
        self.logs.remove(&tp);
        self.names.retain(|(_, partition), topic| (*topic, *partition) != (tp.topic, tp.partition));
    }

    /// Cuts the power. Returns the partitions that lost records.
    pub(crate) fn power_cut(&mut self, rng: &mut Rng) -> Vec<TopicPartitionId> {
        self.clean = None;
        self.quorum.power_cut();
        self.logs.iter_mut().filter_map(|(tp, log)| log.power_cut(rng).then_some(*tp)).collect()
    }

    /// Fails a sync of all logs. Returns the partitions with records that never reach the disk.
    pub(crate) fn fail_syncs(&mut self, rng: &mut Rng) -> Vec<TopicPartitionId> {
        self.logs.iter_mut().filter_map(|(tp, log)| log.fail_sync(rng).then_some(*tp)).collect()
    }

    /// Removes or shortens files of some logs. Returns the partitions that lost records.
    pub(crate) fn lose_files(&mut self, rng: &mut Rng) -> Vec<TopicPartitionId> {
        let logs = self.logs.iter_mut();
        logs.filter_map(|(tp, log)| (rng.permille(400) && log.lose_files(rng)).then_some(*tp)).collect()
    }

    /// Replaces the disk with an empty one. Returns the partitions that it had.
    pub(crate) fn replace(&mut self) -> Vec<TopicPartitionId> {
        let quorum = self.quorum.successor();
        std::mem::replace(self, Self { quorum, ..Self::default() }).logs.into_keys().collect()
    }

    /// Recovers all logs at a start. Returns the broker epoch of the last process if it stopped cleanly, and
    /// no log has lost records since.
    pub(crate) fn recover(&mut self, env: &Env<'_>) -> Option<i64> {
        let clean = self.clean.take();
        self.logs.values_mut().for_each(|log| log.recover(env, clean.is_none()));
        if self.logs.values().all(|log| log.loss.is_none()) { clean } else { None }
    }

    /// Stops cleanly: everything is synced, and the broker epoch is written.
    pub(crate) fn close(&mut self, broker_epoch: i64) {
        for log in self.logs.values_mut() {
            log.sync_to(log.end());
            log.checkpoint_recovery_point();
        }
        self.clean = Some(broker_epoch);
    }
}
