//! ReadShareGroupState (84), version 0: returns the state of share partitions (KIP-932).
//!
//! A partition leader sends this request before its first delivery. The leader epoch in the request fences
//! earlier leaders.

use ottla_codec::messages::{
    read_share_group_state_request::PartitionData,
    read_share_group_state_response::{PartitionResult, ReadStateResult},
};
use ottla_share_state::{LeaderEpochHistory, ShareKey, StoredState, state::Read};

use crate::{
    coordinators::share_states::{StateApi, state_messages},
    prelude::*,
};

pub(crate) struct ReadShareGroupState;

state_messages! {
    ReadShareGroupState: ReadShareGroupStateRequest, PartitionData
        => ReadShareGroupStateResponse, ReadStateResult, PartitionResult
}

impl StateApi for ReadShareGroupState {
    type Command = Read;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FAILURE: &'static str = "Unable to read share group state";
    const RETURNS_BATCHES: bool = true;

    fn to_command(key: ShareKey, entry: PartitionData) -> Result<Read, ApiError> {
        Ok(Read {
            key,
            leader_epoch: entry.leader_epoch,
            history: LeaderEpochHistory::from_fields(&entry.unknown_tagged_fields),
        })
    }

    fn success(state: StoredState) -> PartitionResult {
        PartitionResult::default()
            .with_state_epoch(state.state_epoch)
            .with_start_offset(state.start)
            .with_state_batches(state.batches.iter().map(Into::into).collect())
    }
}
