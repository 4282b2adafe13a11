//! InitializeShareGroupState (83), version 0: creates or replaces the state of share partitions (KIP-932).
//!
//! The group coordinator sends this request before it assigns a partition, and when an operator changes
//! offsets.

use ottla_codec::messages::{
    initialize_share_group_state_request::PartitionData,
    initialize_share_group_state_response::{InitializeStateResult, PartitionResult},
};
use ottla_share_state::{ShareKey, state::Initialize};

use crate::{
    coordinators::share_states::{StateApi, state_messages},
    prelude::*,
};

pub(crate) struct InitializeShareGroupState;

state_messages! {
    InitializeShareGroupState: InitializeShareGroupStateRequest, PartitionData
        => InitializeShareGroupStateResponse, InitializeStateResult, PartitionResult
}

impl StateApi for InitializeShareGroupState {
    type Command = Initialize;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FAILURE: &'static str = "Unable to initialize share group state";
    const REFUSES_EMPTY_TOPICS: bool = false;

    fn to_command(key: ShareKey, entry: PartitionData) -> Result<Initialize, ApiError> {
        Ok(Initialize { key, state_epoch: entry.state_epoch, start: entry.start_offset })
    }
}
