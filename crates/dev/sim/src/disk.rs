//! A node's disk: the logs of its partitions, and the data of its controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Offset, TopicId, TopicPartitionId};

use crate::{
    env::{Env, Observation},
    log::Log,
    quorum::QuorumDisk,
    rng::Rng,
};

/// The records that a failure has removed from a disk. Records after a missing one are included, because the
/// replica must fetch them again.
pub(crate) type LostRanges = Vec<(TopicPartitionId, Range<Offset>)>;

/// Everything that a node keeps while it is off.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) logs: BTreeMap<TopicPartitionId, Log>,
    /// The topic id in each partition directory's `partition.metadata`. Directories are named by topic name
    /// and partition.
    names: BTreeMap<(Arc<str>, i32), TopicId>,
    /// The log directory of each log: 0 or 1.
    pub(crate) dirs: BTreeMap<TopicPartitionId, usize>,
    /// The log directory that is offline until the next restart.
    pub(crate) failed_dir: Option<usize>,
    /// The broker epoch that the last clean shutdown wrote.
    pub(crate) clean: Option<i64>,
    pub(crate) quorum: QuorumDisk,
    /// The partitions whose logs were on the previous disk and have not been created again yet.
    replaced: BTreeSet<TopicPartitionId>,
}

impl Disk {
    /// Returns the log of a partition. Creates the log if the disk has none, like `Hosting::create`.
    ///
    /// If the partition's directory contains the log of a deleted topic with the same name, that log is
    /// removed. With the injected bug `by_name`, it is reused instead.
    pub(crate) fn open_or_create_log(
        &mut self,
        topic: &Arc<str>,
        tp: TopicPartitionId,
        by_name: bool,
    ) -> &mut Log {
        let before = self.names.insert((Arc::clone(topic), tp.partition), tp.topic);
        let older = before.filter(|id| *id != tp.topic).map(|topic| TopicPartitionId { topic, ..tp });
        if let Some(log) = older.and_then(|older| self.logs.remove(&older))
            && by_name
        {
            self.logs.insert(tp, log);
        }
        let log = self.logs.entry(tp).or_default();
        if self.replaced.remove(&tp) {
            log.loss = Some(LogLoss::End);
        }
        log
    }

    pub(crate) fn remove_log(&mut self, tp: TopicPartitionId) {
        self.logs.remove(&tp);
        self.dirs.remove(&tp);
        self.names.retain(|(_, partition), topic| (*topic, *partition) != (tp.topic, tp.partition));
    }

    /// Simulates a power failure.
    pub(crate) fn power_cut(&mut self, rng: &mut Rng) -> LostRanges {
        self.clean = None;
        self.quorum.power_cut();
        self.destroy(|log| log.power_cut(rng))
    }

    /// Fails a sync of all logs. Some records then never reach the disk.
    pub(crate) fn fail_syncs(&mut self, rng: &mut Rng) -> LostRanges {
        self.destroy(|log| log.fail_sync(rng))
    }

    /// Removes or shortens files of some logs.
    pub(crate) fn lose_files(&mut self, rng: &mut Rng) -> LostRanges {
        self.destroy(|log| if rng.permille(400) { log.lose_files(rng) } else { None })
    }

    /// Removes or corrupts the journal of one log directory.
    pub(crate) fn lose_journal(&mut self, dir: usize, rng: &mut Rng) -> LostRanges {
        let logs = self.logs.iter_mut().filter(|(tp, _)| self.dirs.get(tp) == Some(&dir));
        logs.filter_map(|(tp, log)| Some((*tp, log.lose_journal(rng)?..log.end()))).collect()
    }

    /// Replaces the disk with an empty one, which also destroys the old logs that unfinished resyncs have
    /// kept.
    pub(crate) fn replace(&mut self) -> LostRanges {
        let quorum = self.quorum.successor();
        let replaced = self.logs.keys().chain(&self.replaced).copied().collect();
        let old = std::mem::replace(self, Self { quorum, replaced, ..Self::default() });
        old.logs.iter().map(|(tp, log)| (*tp, 0..log.stored_end())).collect()
    }

    /// Applies `fault` to each log. It returns the first offset that it has destroyed.
    fn destroy(&mut self, mut fault: impl FnMut(&mut Log) -> Option<Offset>) -> LostRanges {
        self.logs.iter_mut().filter_map(|(tp, log)| Some((*tp, fault(log)?..log.files().end()))).collect()
    }

    /// True if the log of this partition is in the failed log directory.
    pub(crate) fn is_offline(&self, tp: TopicPartitionId) -> bool {
        self.failed_dir.is_some_and(|failed| self.dirs.get(&tp) == Some(&failed))
    }

    /// Recovers all logs at startup. Returns the broker epoch of the last process if it shut down cleanly and
    /// no log has lost records since.
    pub(crate) fn recover(&mut self, env: &mut Env<'_>) -> Option<i64> {
        self.failed_dir = None;
        let clean = self.clean.take();
        for (tp, log) in &mut self.logs {
            let destroyed = log.take_journal_loss();
            log.recover(env, clean.is_none());
            if let Some(destroyed) = destroyed {
                env.note(Observation::RecoveredWithoutJournal { tp: *tp, destroyed, loss: log.loss });
            }
            log.salvage_if_asked(env, *tp);
        }
        if self.logs.values().all(|log| log.loss.is_none()) { clean } else { None }
    }

    /// Performs a clean shutdown: syncs everything, and writes the broker epoch.
    pub(crate) fn close(&mut self, broker_epoch: i64) {
        for log in self.logs.values_mut() {
            log.leave_journal();
            log.sync_to(log.end());
            log.checkpoint_recovery_point();
        }
        self.clean = Some(broker_epoch);
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage_core::EpochEnd;

    use super::*;

    #[test]
    fn loses_the_old_log_when_it_is_replaced_during_a_resync() {
        let tp = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        let mut disk = Disk::default();
        disk.logs.entry(tp).or_default().old_end = Some(EpochEnd { epoch: 1, end_offset: 9 });
        assert_eq!(disk.replace(), [(tp, 0..9)]);
    }
}
