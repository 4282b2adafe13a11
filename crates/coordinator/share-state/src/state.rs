//! The share coordinator: stores the state of share partitions in `__share_group_state`.
//!
//! [`ShareStates`] holds the share partitions of one partition of that topic. A
//! [`Shard`](ottla_state_machine::Shard) runs it. The state of a share partition is its newest snapshot, and
//! the updates after that snapshot. A tombstone deletes the state.
//!
//! The topic is not compacted. Instead, the coordinator prunes the log up to the oldest snapshot that it
//! still needs, and writes new snapshots of idle share partitions so that their old ones do not prevent
//! pruning.

mod batches;
mod command;
mod key;
mod maintenance;
mod partition;
mod record;
mod requests;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_metadata::Image;
use ottla_state_machine::{Coordinator, Core, Ctx, Decision, DecisionOf, RecordError, RequestToken};
use ottla_types::{ErrorCode, Millis, Offset, ProducerId};

use crate::ShareKey;
pub use batches::MAX_BATCHES;
pub use command::{Command, Delete, Initialize, Prune, Read, Response, ShareStateRequest, Summarize, Write};
use maintenance::Timers;
use partition::SharePartitionState;
pub use record::{Record, Snapshot, Update};

/// Number of share partitions plus batches at which a decision is treated as long-running.
const LONG_DECISION_THRESHOLD: usize = 10_000;

/// Memory of a share partition in bytes, without its group's id and its batches.
const STATE_BYTES: usize = 440;
/// Memory of a batch in bytes.
const BATCH_BYTES: usize = 64;

/// Settings of the share coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval_ms: i32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: i32,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self { updates_per_snapshot: 500, cold_snapshot_interval_ms: 300_000, prune_interval_ms: 300_000 }
    }
}

/// The share partitions of one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareStates {
    config: StateConfig,
    image: Arc<Image>,
    states: BTreeMap<ShareKey, SharePartitionState>,
    /// The offset of the next record. It is too low if a client has produced to the topic, in which case
    /// pruning merely keeps more records.
    next_offset: Offset,
    /// Number of records that were loaded.
    loaded: usize,
    timers: Timers,
    work: Vec<Prune>,
    log_lines: Vec<String>,
}

impl ShareStates {
    /// Returns the coordinator of an empty partition.
    #[must_use]
    pub fn new(config: StateConfig, image: Arc<Image>) -> Self {
        let states = BTreeMap::new();
        let timers = Timers::default();
        Self {
            config,
            image,
            states,
            next_offset: 0,
            loaded: 0,
            timers,
            work: Vec::new(),
            log_lines: Vec::new(),
        }
    }

    /// Sets the offset of the next record that is loaded. Without this call, records count from 0.
    pub fn set_next_offset(&mut self, offset: Offset) {
        self.next_offset = offset;
    }

    fn apply(&mut self, record: &Record) {
        let offset = self.next_offset;
        self.next_offset += 1;
        match record {
            Record::Snapshot(key, snapshot) => {
                self.states.entry(key.clone()).or_default().replace(snapshot, offset);
            }
            // A pruned log may begin with updates whose snapshot is gone. A newer snapshot or a tombstone for
            // their key follows.
            Record::Update(key, update) => {
                self.states
                    .entry(key.clone())
                    .or_insert_with(|| SharePartitionState::starting_at(offset))
                    .update(update);
            }
            Record::Tombstone(key) => {
                self.states.remove(key);
            }
        }
    }

    fn is_large(&self) -> bool {
        self.states.values().map(|state| 1 + state.batches.len()).sum::<usize>() >= LONG_DECISION_THRESHOLD
    }
}

impl Core for ShareStates {
    type Command = Command;
    type Record = Record;
    type Response = Response;

    fn decide(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, command: Command) -> DecisionOf<Self> {
        let mut records = Vec::new();
        let response = match command {
            Command::Initialize(it) => {
                Response::Done(self.initialize(it, ctx.wall).map(|it| records.extend(it)))
            }
            Command::Read(it) => Response::State(self.read(it, ctx.wall, &mut records)),
            Command::Write(it) => Response::Done(self.write(it, ctx.wall).map(|it| records.push(it))),
            Command::Summarize(it) => Response::Summary(self.summarize(&it.key)),
            Command::Delete(it) => Response::Done(self.delete(it.key).map(|it| records.extend(it))),
            Command::SetImage { image, has_deletions } => {
                self.image = image;
                return if has_deletions { self.forget_deleted_topics(ctx.now) } else { Decision::nothing() };
            }
            Command::SnapshotCold { before } => return self.snapshot_cold(ctx, before),
            Command::Prune => return self.prune(),
        };
        self.schedule_maintenance(ctx.now, &records);
        Decision::with(records, from, response)
    }

    fn accept(&mut self, records: &[Record]) {
        for record in records {
            self.log_lines.extend(self.rewind_log_line(record));
            self.apply(record);
        }
    }

    fn deadline(&self) -> Option<Millis> {
        self.timers.deadline()
    }

    fn due(&mut self, now: Millis) -> Vec<Command> {
        self.timers.due(now)
    }
}

impl Coordinator for ShareStates {
    type Work = Prune;

    const NAME: &'static str = "ShareCoordinator";

    fn encode(record: &Record) -> Result<(Bytes, Option<Bytes>), RecordError> {
        record.encode()
    }

    fn is_long(&self, command: &Command) -> bool {
        match command {
            Command::Write(it) => it.write.batches.len() >= LONG_DECISION_THRESHOLD,
            Command::SnapshotCold { .. } | Command::SetImage { has_deletions: true, .. } => self.is_large(),
            _ => false,
        }
    }

    fn memory(&self) -> usize {
        let states = self.states.iter();
        states.map(|(key, state)| STATE_BYTES + key.group.len() + BATCH_BYTES * state.batches.len()).sum()
    }

    fn memory_needed(&self, command: &Command) -> usize {
        match command {
            Command::Initialize(it) if !self.states.contains_key(&it.key) => STATE_BYTES + it.key.group.len(),
            _ => 0,
        }
    }

    fn merge(earlier: &mut Command, later: &Command) -> bool {
        let Command::SetImage { image, has_deletions } = earlier else { return false };
        let Command::SetImage { image: newer, has_deletions: has_more } = later else { return false };
        image.clone_from(newer);
        *has_deletions |= has_more;
        true
    }

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, _: Option<ProducerId>) -> Result<(), RecordError> {
        if let Some(record) = Record::decode(key, value)? {
            self.apply(&record);
            self.loaded += 1;
        }
        Ok(())
    }

    /// Does nothing, because `__share_group_state` has no transactional records.
    fn load_marker(&mut self, _: ProducerId, _: bool) {}

    fn lead(&mut self, ctx: &mut Ctx<'_>) -> DecisionOf<Self> {
        // With more than one record per share partition, the log may have records to prune.
        if self.loaded > self.states.len() {
            self.timers.start(&self.config, ctx.now, self.next_offset);
        }
        self.forget_deleted_topics(ctx.now)
    }

    /// Has nothing to undo, because only accepted records change the state.
    fn on_append_refused(
        &mut self,
        ctx: &mut Ctx<'_>,
        decision: DecisionOf<Self>,
        error: ErrorCode,
    ) -> DecisionOf<Self> {
        // The next periodic snapshot of idle (cold) share partitions retries the refused snapshots and
        // tombstones.
        self.timers.start(&self.config, ctx.now, self.next_offset);
        let responses =
            decision.responses.into_iter().map(|(to, response)| (to, Self::error_response(response, error)));
        Decision { records: Vec::new(), responses: responses.collect() }
    }

    fn error_response(response: Response, error: ErrorCode) -> Response {
        match response {
            Response::Done(_) => Response::Done(Err(error.into())),
            Response::State(_) => Response::State(Err(error.into())),
            Response::Summary(_) => Response::Summary(Err(error.into())),
        }
    }

    fn take_work(&mut self) -> Vec<Prune> {
        std::mem::take(&mut self.work)
    }

    fn take_log_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log_lines)
    }
}

#[cfg(test)]
mod tests;
