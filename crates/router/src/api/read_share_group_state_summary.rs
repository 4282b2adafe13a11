//! ReadShareGroupStateSummary (87), versions 0–1: returns the start offsets of share partitions (KIP-932).
//!
//! The group coordinator sends this request for DescribeShareGroupOffsets. As in Kafka, the leader epoch of
//! the request has no effect.
//!
//! Versions: 1 adds the number of records whose delivery is complete (KIP-1226).

use ottla_codec::messages::{
    read_share_group_state_summary_request::PartitionData,
    read_share_group_state_summary_response::{PartitionResult, ReadStateSummaryResult},
};
use ottla_share_state::{ShareKey, StateSummary, state::Summarize};

use crate::{
    coordinators::share_states::{StateApi, state_messages},
    prelude::*,
};

pub(crate) struct ReadShareGroupStateSummary;

state_messages! {
    ReadShareGroupStateSummary: ReadShareGroupStateSummaryRequest, PartitionData
        => ReadShareGroupStateSummaryResponse, ReadStateSummaryResult, PartitionResult
}

impl StateApi for ReadShareGroupStateSummary {
    type Command = Summarize;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const FAILURE: &'static str = "Unable to read share group state summary";

    fn to_command(key: ShareKey, _: PartitionData) -> Result<Summarize, ApiError> {
        Ok(Summarize { key })
    }

    fn success(summary: StateSummary) -> PartitionResult {
        PartitionResult::default()
            .with_state_epoch(summary.state_epoch)
            .with_leader_epoch(summary.leader_epoch)
            .with_start_offset(summary.start)
            .with_delivery_complete_count(summary.finished)
    }
}
