//! Handles the five requests to a share coordinator (KIP-932), each for one share partition. The handlers
//! only return records, which change the state once the log has accepted them. The checks run in Kafka's
//! order and use Kafka's error messages.
//!
//! - `initialize` creates the state, or replaces it for an offset reset. The group coordinator sends it with
//!   a new *state epoch*, which fences writes that are based on the old state.
//! - `read` loads the state for the partition's leader, and stores its leader epoch, which fences earlier
//!   leaders.
//! - `write` merges the leader's delivery outcomes into the state.
//! - `summarize` returns the state without its batches, and `delete` removes it.
//!
//! If all replicas of the consumed partition lose the end of its log, new records reuse offsets that the
//! state regards as finished. Reads and writes therefore carry the leader epochs of the leader's log (its
//! *history*). If they show that this log diverges from the one that the state was written for, the state is
//! truncated at that offset, so that the new records are delivered.

use std::cmp::Ordering;

use ottla_types::{ApiError, ErrorCode, LeaderEpoch, Millis};

use super::{
    Initialize, MAX_BATCHES, Read, Record, ShareStates, Snapshot, Update, Write,
    batches::{Batches, invalid_batch, is_valid},
    partition::SharePartitionState,
};
use crate::{LeaderEpochHistory, ShareKey, StateSummary, StoredState, UNKNOWN_START};

impl ShareStates {
    /// Returns the snapshot that creates or replaces the state, or `None` if the request changes nothing.
    pub(super) fn initialize(&self, request: Initialize, wall: Millis) -> Result<Option<Record>, ApiError> {
        let Initialize { key, state_epoch, start } = request;
        check_not_negative("partition id", key.partition.partition)?;
        check_not_negative("state epoch", state_epoch)?;
        let stored = self.states.get(&key);
        stored.map_or(Ok(()), |stored| check_state_epoch(stored, state_epoch))?;
        self.check_exists(&key)?;
        // Ignore a retry, which may arrive after the first deliveries and, unlike in Kafka, must not erase
        // their outcomes. The stored epoch alone does not identify a retry, because Kafka's group coordinator
        // uses one epoch for two resets if no member has joined between them. A request with a start offset
        // is therefore still applied as long as no leader has changed the state (`is_used`).
        if stored.is_some_and(|stored| {
            stored.state_epoch == state_epoch && (stored.is_used || start == UNKNOWN_START)
        }) {
            return Ok(None);
        }
        // Store the partition's current leader epoch with a reset. If the log later loses its end, records of
        // later epochs may get offsets below `start`, and must be delivered nevertheless, because they are
        // newer than the reset.
        let partition = self.image.partition_by_id(key.partition.topic, key.partition.partition);
        let history = match (stored, partition) {
            // A repetition of the same reset keeps the leader epoch of the first attempt.
            (Some(stored), _) if (stored.state_epoch, stored.start) == (state_epoch, start) => {
                stored.history.clone()
            }
            (_, Some(partition)) if start > 0 => LeaderEpochHistory::for_offset_reset(partition.leader_epoch),
            _ => LeaderEpochHistory::default(),
        };
        let content = Update {
            snapshot_epoch: stored.map_or(0, |stored| stored.snapshot_epoch.wrapping_add(1)),
            leader_epoch: 0,
            start,
            finished: if start == UNKNOWN_START { -1 } else { 0 },
            batches: Vec::new(),
            history,
        };
        let snapshot = Snapshot { state_epoch, created: wall, written: wall, is_used: false, content };
        Ok(Some(Record::Snapshot(key, snapshot)))
    }

    /// Returns the state. Also adds a record to `records` if the leader epoch is new, or if the partition's
    /// log has lost records.
    pub(super) fn read(
        &self,
        request: Read,
        wall: Millis,
        records: &mut Vec<Record>,
    ) -> Result<StoredState, ApiError> {
        let Read { key, leader_epoch, history } = request;
        check_not_negative("partition id", key.partition.partition)?;
        check_not_negative("leader epoch", leader_epoch)?;
        let stored = self.states.get(&key).ok_or_else(|| uninitialized("Read"))?;
        check_leader_epoch(stored, leader_epoch)?;
        self.check_exists(&key)?;
        let end = stored.end();
        let stored = &*stored.truncated_to_log(&history);
        if stored.leader_epoch != leader_epoch || stored.end() < end {
            records.push(self.update_or_snapshot(
                key,
                stored,
                Update { leader_epoch, ..stored.empty_update() },
                wall,
            ));
        }
        Ok(StoredState {
            state_epoch: stored.state_epoch,
            start: stored.start,
            batches: stored.batches.to_vec(),
        })
    }

    /// Returns the record that merges a leader's changes into the state.
    pub(super) fn write(&self, request: Write, wall: Millis) -> Result<Record, ApiError> {
        let Write { key, write } = request;
        check_not_negative("partition id", key.partition.partition)?;
        check_not_negative("leader epoch", write.leader_epoch)?;
        check_not_negative("state epoch", write.state_epoch)?;
        let stored = self.states.get(&key).ok_or_else(|| uninitialized("Write"))?;
        check_leader_epoch(stored, write.leader_epoch)?;
        // Unlike Kafka, also refuse a higher state epoch. The leader can only have read it from the state of
        // a deleted group with the same id.
        if write.state_epoch != stored.state_epoch {
            return Err(fenced_state());
        }
        self.check_exists(&key)?;
        if !write.batches.iter().all(is_valid) {
            return Err(invalid_batch());
        }
        // The leader's read has already truncated the state if the partition had lost records. Check again,
        // because `__share_group_state` may have lost the record of that truncation as well.
        let stored = &*stored.truncated_to_log(&write.history);
        let history = stored.history.after_write(write.history);
        // Writes may arrive out of order, so the start offset never moves backwards. The count of finished
        // records is only valid for the start offset that it was sent with.
        let (start, finished) = match write.start.cmp(&stored.start) {
            Ordering::Less => (stored.start, stored.finished),
            Ordering::Equal => (stored.start, stored.finished.max(write.finished)),
            Ordering::Greater => (write.start, write.finished),
        };
        let changes = Batches::from_overlapping(&write.batches, start);
        if !stored.batches.can_merge(&changes, start) {
            let text = format!("A share partition cannot have more than {MAX_BATCHES} state batches.");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
        }
        let update = Update { start, finished, batches: changes.to_vec(), history, ..stored.empty_update() };
        Ok(self.update_or_snapshot(key, stored, update, wall))
    }

    pub(super) fn summarize(&self, key: &ShareKey) -> Result<StateSummary, ApiError> {
        check_not_negative("partition id", key.partition.partition)?;
        self.check_exists(key)?;
        Ok(match self.states.get(key) {
            Some(&SharePartitionState { state_epoch, leader_epoch, start, finished, .. }) => {
                StateSummary { state_epoch, leader_epoch, start, finished }
            }
            None => StateSummary { state_epoch: 0, leader_epoch: 0, start: UNKNOWN_START, finished: -1 },
        })
    }

    pub(super) fn delete(&self, key: ShareKey) -> Result<Option<Record>, ApiError> {
        check_not_negative("partition id", key.partition.partition)?;
        self.check_exists(&key)?;
        Ok(self.states.contains_key(&key).then_some(Record::Tombstone(key)))
    }

    /// Returns the record of a change: an update, or a snapshot after enough updates.
    fn update_or_snapshot(
        &self,
        key: ShareKey,
        stored: &SharePartitionState,
        update: Update,
        wall: Millis,
    ) -> Record {
        debug_assert!(update.start >= stored.start, "no update moves the start back");
        debug_assert!(update.leader_epoch >= stored.leader_epoch, "earlier leaders are fenced");
        if stored.updates < self.config.updates_per_snapshot {
            Record::Update(key, update)
        } else {
            Record::Snapshot(key, stored.snapshot(update, wall))
        }
    }

    /// Returns a line for the broker's log if this record rewinds a state because its partition has lost
    /// records.
    pub(super) fn rewind_log_line(&self, record: &Record) -> Option<String> {
        let Record::Snapshot(key, Snapshot { is_used: true, content, .. }) = record else { return None };
        let old_end = self.states.get(key)?.end();
        let end = content.batches.last().map_or(content.start, |batch| batch.offsets.end);
        let topic = &self.image.topic_by_id(key.partition.topic)?.name;
        (end < old_end).then(|| {
            format!(
                "Share group {:?} goes back from offset {old_end} to {end} of {topic}-{}, because that log has \
                 lost records",
                key.group, key.partition.partition
            )
        })
    }

    fn check_exists(&self, key: &ShareKey) -> Result<(), ApiError> {
        let partition = self.image.partition_by_id(key.partition.topic, key.partition.partition);
        let text = "This server does not host this topic-partition.";
        partition.map(|_| ()).ok_or_else(|| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text))
    }
}

fn check_not_negative(field: &str, value: i32) -> Result<(), ApiError> {
    if value < 0 {
        let text = format!("The {field} cannot be a negative number.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
    }
    Ok(())
}

fn check_leader_epoch(stored: &SharePartitionState, leader_epoch: LeaderEpoch) -> Result<(), ApiError> {
    if leader_epoch < stored.fence {
        let text = "The leader epoch in the request is older than the epoch on the broker.";
        return Err(ApiError::new(ErrorCode::FENCED_LEADER_EPOCH, text));
    }
    Ok(())
}

fn check_state_epoch(stored: &SharePartitionState, state_epoch: i32) -> Result<(), ApiError> {
    if state_epoch < stored.state_epoch { Err(fenced_state()) } else { Ok(()) }
}

fn fenced_state() -> ApiError {
    let text = "The coordinator rejected the request because the state epoch did not match.";
    ApiError::new(ErrorCode::FENCED_STATE_EPOCH, text)
}

fn uninitialized(operation: &str) -> ApiError {
    let text = format!("{operation} operation on uninitialized share partition not allowed.");
    ApiError::new(ErrorCode::INVALID_REQUEST, text)
}
