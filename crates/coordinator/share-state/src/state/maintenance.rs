//! Keeps a partition of `__share_group_state` short.
//!
//! The topic is not compacted. The state of a share partition consists of its newest snapshot record and the
//! update records after it, so the share coordinator can only delete (*prune*) the log before the oldest
//! snapshot that is still needed. A single idle share partition would prevent that forever. The coordinator
//! of each partition (a *shard*) therefore has two timers:
//!
//! - The `cold` timer writes a new snapshot of every share partition that has had none since the timer was
//!   set. Kafka calls these *cold* snapshots.
//! - The `prune` timer requests the deletion of the records that no share partition needs anymore.
//!
//! The timers are started by writes, so a shard without writes has no timers once its log has been pruned.
//!
//! The share partitions of deleted topics get tombstones, after which their records can be pruned too.

use ottla_state_machine::{Ctx, Decision, DecisionOf};
use ottla_types::{Millis, Offset};

use super::{Command, Prune, Record, ShareStates, Snapshot, StateConfig};
use crate::ShareKey;

/// The two timers of a shard.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The time of the next round of cold snapshots, and the log end offset when it was scheduled.
    cold: Option<(Millis, Offset)>,
    prune: Option<Millis>,
}

impl Timers {
    /// Starts the timers that are not already running. `end` is the log end offset.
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
    pub(super) fn schedule_maintenance(&mut self, now: Millis, records: &[Record]) {
        if !records.is_empty() {
            self.timers.start(&self.config, now, self.next_offset + records.len() as Offset);
        }
    }

    /// Deletes the states of topics that are not in the metadata image.
    ///
    /// Such a topic was deleted, and cannot merely be newer than the image. Earlier coordinators only wrote
    /// state for topics in their own metadata, and they stopped at the metadata change that made this broker
    /// the leader, which the image includes.
    pub(super) fn forget_deleted_topics(&mut self, now: Millis) -> DecisionOf<Self> {
        let deleted = self.states.keys().filter(|key| self.is_deleted(key));
        let records: Vec<_> = deleted.cloned().map(Record::Tombstone).collect();
        self.schedule_maintenance(now, &records);
        Decision { records, responses: Vec::new() }
    }

    /// Writes new snapshots of the states that need the log before the offset `before`.
    pub(super) fn snapshot_cold(&mut self, ctx: &Ctx<'_>, before: Offset) -> DecisionOf<Self> {
        let mut records = Vec::new();
        for (key, stored) in &self.states {
            if self.is_deleted(key) {
                records.push(Record::Tombstone(key.clone()));
            } else if stored.needed_from < before {
                let snapshot = stored.snapshot(stored.empty_update(), ctx.wall);
                let created = stored.created;
                let is_used = stored.is_used;
                records.push(Record::Snapshot(key.clone(), Snapshot { created, is_used, ..snapshot }));
            }
        }
        // Set the timer again if requests have written records since it was last set, because those records
        // will become old too. The snapshots that were just written are no reason to set it, since an idle
        // shard would otherwise rewrite them forever.
        if self.next_offset > before {
            self.timers.start(&self.config, ctx.now, self.next_offset + records.len() as Offset);
        }
        self.timers.start_pruning(&self.config, ctx.now);
        Decision { records, responses: Vec::new() }
    }

    /// Requests the deletion of the log before the oldest record that is still needed. The shard delays this
    /// work until all accepted records are durable.
    pub(super) fn prune(&mut self) -> DecisionOf<Self> {
        self.timers.prune = None;
        // Always keep the last record, so that the next load learns the log end offset.
        let before =
            self.states.values().map(|stored| stored.needed_from).min().unwrap_or(self.next_offset - 1);
        self.work.extend((before > 0).then_some(Prune { before }));
        Decision::nothing()
    }

    fn is_deleted(&self, key: &ShareKey) -> bool {
        self.image.topic_by_id(key.partition.topic).is_none()
    }
}
