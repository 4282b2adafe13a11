//! Keeps the log short: snapshots of idle share partitions, pruning, and tombstones for deleted topics.
//!
//! Records start the timers. So a shard without writes has no timer after its log is pruned.

use ottla_state_machine::{Ctx, Decision, DecisionOf};
use ottla_types::{Millis, Offset};

use super::{Command, Prune, Record, ShareStates, Snapshot, StateConfig};
use crate::ShareKey;

/// The two timers of a shard.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The time of the next cold snapshots, and the log end when they were planned.
    cold: Option<(Millis, Offset)>,
    prune: Option<Millis>,
}

impl Timers {
    /// Starts the timers that do not run. `end` is the end of the log.
    pub(super) fn start(&mut self, config: &StateConfig, now: Millis, end: Offset) {
        self.cold.get_or_insert((now.plus(config.cold_snapshot_interval_ms.into()), end));
        self.start_pruning(config, now);
    }

    fn start_pruning(&mut self, config: &StateConfig, now: Millis) {
        self.prune.get_or_insert(now.plus(config.prune_interval_ms.into()));
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        self.cold.map(|(at, _)| at).into_iter().chain(self.prune).min()
    }

    pub(super) fn due(&mut self, now: Millis) -> Vec<Command> {
        let cold =
            self.cold.take_if(|(at, _)| *at <= now).map(|(_, before)| Command::SnapshotCold { before });
        let prune = self.prune.take_if(|at| *at <= now).map(|_| Command::Prune);
        cold.into_iter().chain(prune).collect()
    }
}

impl ShareStates {
    /// Starts the timers if a decision has records.
    pub(super) fn plan_upkeep(&mut self, now: Millis, records: &[Record]) {
        if !records.is_empty() {
            self.timers.start(&self.config, now, self.next_offset + records.len() as Offset);
        }
    }

    /// Deletes the states of topics that are not in the image.
    ///
    /// Such a topic cannot be too new for the image. Earlier coordinators have stopped at the metadata that
    /// made this broker the leader.
    pub(super) fn forget_deleted_topics(&mut self, now: Millis) -> DecisionOf<Self> {
        let deleted = self.states.keys().filter(|key| self.is_deleted(key));
        let records: Vec<_> = deleted.cloned().map(Record::Tombstone).collect();
        self.plan_upkeep(now, &records);
        Decision { records, answers: Vec::new() }
    }

    /// Writes new snapshots of the states that need the log before the offset `before`.
    pub(super) fn snapshot_cold(&mut self, ctx: &Ctx<'_>, before: Offset) -> DecisionOf<Self> {
        let mut records = Vec::new();
        for (key, stored) in &self.states {
            if self.is_deleted(key) {
                records.push(Record::Tombstone(key.clone()));
            } else if stored.needed_from < before {
                let snapshot = stored.snapshot(stored.unchanged(), ctx.wall);
                let created = stored.created;
                let is_used = stored.is_used;
                records.push(Record::Snapshot(key.clone(), Snapshot { created, is_used, ..snapshot }));
            }
        }
        // Records that requests have written need another round. Records that this round writes do not.
        if self.next_offset > before {
            self.timers.start(&self.config, ctx.now, self.next_offset + records.len() as Offset);
        }
        self.timers.start_pruning(&self.config, ctx.now);
        Decision { records, answers: Vec::new() }
    }

    /// Hands out the deletion of the log before the oldest needed record. The shard holds this work back
    /// until all accepted records are durable.
    pub(super) fn prune(&mut self) -> DecisionOf<Self> {
        self.timers.prune = None;
        // The last record always stays, so that the next load learns the log's end.
        let before =
            self.states.values().map(|stored| stored.needed_from).min().unwrap_or(self.next_offset - 1);
        self.work.extend((before > 0).then_some(Prune { before }));
        Decision::nothing()
    }

    fn is_deleted(&self, key: &ShareKey) -> bool {
        self.image.topic_by_id(key.partition.topic).is_none()
    }
}
