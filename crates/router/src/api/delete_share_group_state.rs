//! DeleteShareGroupState (86), version 0: deletes the state of share partitions (KIP-932).
//!
//! The group coordinator sends this request when an operator deletes a group or its offsets.

use ottla_codec::messages::{
    delete_share_group_state_request::PartitionData,
    delete_share_group_state_response::{DeleteStateResult, PartitionResult},
};
use ottla_share_state::{ShareKey, state::Delete};

use crate::{
    coordinators::share_states::{StateApi, state_messages},
    prelude::*,
};

pub(crate) struct DeleteShareGroupState;

state_messages! {
    DeleteShareGroupState: DeleteShareGroupStateRequest, PartitionData
        => DeleteShareGroupStateResponse, DeleteStateResult, PartitionResult
}

impl StateApi for DeleteShareGroupState {
    type Command = Delete;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FAILURE: &'static str = "Unable to delete share group state";

    fn to_command(key: ShareKey, _: PartitionData) -> Result<Delete, ApiError> {
        Ok(Delete { key })
    }
}
