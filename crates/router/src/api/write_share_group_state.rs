//! WriteShareGroupState (85), versions 0–1: stores the outcomes of deliveries (KIP-932).
//!
//! Partition leaders send this request. A state batch with impossible values is rejected with
//! INVALID_REQUEST, whereas Kafka stores it.
//!
//! Versions: 1 adds the number of records whose delivery is complete (KIP-1226).

use ottla_codec::messages::{
    write_share_group_state_request::PartitionData,
    write_share_group_state_response::{PartitionResult, WriteStateResult},
};
use ottla_share_state::{LeaderEpochHistory, ShareKey, StateBatch, StateWrite, state::Write};

use crate::{
    coordinators::share_states::{StateApi, state_messages},
    prelude::*,
};

pub(crate) struct WriteShareGroupState;

state_messages! {
    WriteShareGroupState: WriteShareGroupStateRequest, PartitionData
        => WriteShareGroupStateResponse, WriteStateResult, PartitionResult
}

impl StateApi for WriteShareGroupState {
    type Command = Write;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const FAILURE: &'static str = "Unable to write share group state";

    fn to_command(key: ShareKey, entry: PartitionData) -> Result<Write, ApiError> {
        let write = StateWrite {
            state_epoch: entry.state_epoch,
            leader_epoch: entry.leader_epoch,
            start: entry.start_offset,
            finished: entry.delivery_complete_count,
            batches: entry.state_batches.iter().map(StateBatch::try_from).collect::<Result<_, _>>()?,
            history: LeaderEpochHistory::from_fields(&entry.unknown_tagged_fields),
        };
        Ok(Write { key, write })
    }
}
