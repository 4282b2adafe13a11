//! Rebuilds a controller's committed state from a snapshot and the Kafka-format metadata log.

use ottla_records::Batch;
use ottla_state_machine::StateMachine;
use ottla_types::{LeaderEpoch, Millis, Offset};

use super::snapshot::SnapshotSelection;
use crate::{Codec, Membership, MetadataLog, RaftError, SnapshotId};

/// The state after the records that are known to be committed.
pub(crate) struct ReplayedState<S> {
    pub(crate) state: S,
    pub(crate) quorum: Membership,
    /// Snapshot that the state began with.
    pub(crate) snapshot: Option<SnapshotId>,
    /// Bytes in the metadata log after that snapshot.
    pub(crate) bytes: u64,
    /// Epoch of the last batch.
    pub(crate) epoch: LeaderEpoch,
    /// Time of the last batch.
    pub(crate) timestamp: Millis,
}

impl<S> ReplayedState<S> {
    /// Starts with the chosen snapshot, or else with `state` and `quorum`, and applies the log before `end`.
    /// Later batches are only decoded, so that records of a newer Kafka fail the startup, and not the quorum.
    pub(super) fn read<M: StateMachine<State = S>>(
        codec: &Codec<M>,
        state: S,
        quorum: Membership,
        selection: SnapshotSelection,
        log: &dyn MetadataLog,
        end: Offset,
    ) -> Result<Self, RaftError> {
        let start = selection.end();
        let mut this = Self { state, quorum, snapshot: None, bytes: 0, epoch: 0, timestamp: Millis(-1) };
        if let Some((id, batches)) = selection.intact {
            this.state = restore(codec, &this.state, &mut this.quorum, &batches, id)?;
            this.snapshot = Some(id);
            this.epoch = id.epoch;
        }
        log.read(start, &mut |batch| {
            let offset = batch.header.base_offset;
            let epoch = batch.header.partition_leader_epoch;
            if offset >= end {
                let bad = |why| RaftError::InvalidRecords { offset, why };
                return (codec.decode)(&batch, epoch).map(drop).map_err(bad);
            }
            this.epoch = epoch;
            this.timestamp = Millis(batch.header.max_timestamp);
            this.bytes += batch.header.size_in_bytes() as u64;
            replay(codec, &mut this.state, &mut this.quorum, &batch, epoch)
        })?;
        Ok(this)
    }
}

/// Applies the records of a batch to a state and to the voters.
fn replay<M: StateMachine>(
    codec: &Codec<M>,
    state: &mut M::State,
    quorum: &mut Membership,
    batch: &Batch,
    epoch: LeaderEpoch,
) -> Result<(), RaftError> {
    let bad = |why| RaftError::InvalidRecords { offset: batch.header.base_offset, why };
    let records = (codec.decode)(batch, epoch).map_err(bad)?;
    records.iter().for_each(|record| M::apply(state, record));
    quorum.apply_batch(batch).map_err(bad)
}

/// Restores a state from the batches of a snapshot.
pub(crate) fn restore<M: StateMachine>(
    codec: &Codec<M>,
    template: &M::State,
    quorum: &mut Membership,
    batches: &[Batch],
    id: SnapshotId,
) -> Result<M::State, RaftError> {
    let mut state = (codec.empty)(template);
    batches.iter().try_for_each(|batch| replay(codec, &mut state, quorum, batch, id.epoch))?;
    (codec.set_position)(&mut state, id.end_offset, id.epoch);
    Ok(state)
}
