//! Topology descriptions (KIP-1331). They are only kept in memory, so a new coordinator requests them from
//! the members again.

use bytes::Bytes;
use ottla_types::{ApiError, ErrorCode, Millis};

use super::{DescribedStreamsGroup, StreamsGroup, UpdateDescription, heartbeat::invalid};
use crate::turn::DecisionContext;

/// Maximum size of a description in bytes. A larger one is refused.
const MAX_BYTES: usize = 1 << 20;
/// Time in milliseconds to wait for a requested description before requesting it again.
const ASK_AGAIN_MS: i64 = 30_000;

#[derive(Clone, Debug, Default)]
pub(super) enum Description {
    #[default]
    Missing,
    /// The description was requested from a member, which has until this time to send it.
    Requested(Millis),
    Stored(Bytes),
    /// The description is too large.
    Refused,
}

impl StreamsGroup {
    /// Returns true if the response to this heartbeat should request the description from the member, and
    /// records that request so that other members are not asked at the same time.
    pub(super) fn ask_for_description(&mut self, context: &DecisionContext<'_>) -> bool {
        let should_request = match self.type_state.description {
            _ if context.config.streams.description_plugin.is_none() => false,
            Description::Missing => true,
            Description::Requested(until) => until <= context.ctx.now,
            Description::Stored(_) | Description::Refused => false,
        };
        if should_request {
            self.type_state.description = Description::Requested(context.deadline_in(ASK_AGAIN_MS));
        }
        should_request
    }

    pub(crate) fn describe_application(&self) -> DescribedStreamsGroup {
        let state = &self.type_state;
        DescribedStreamsGroup {
            group: self.describe(),
            topology: state.topology.clone(),
            configured: state.configured.clone(),
            task_offsets: state.task_offsets.clone(),
            description: if let Description::Stored(it) = &state.description {
                Some(it.clone())
            } else {
                None
            },
        }
    }

    /// Stores the description that a member has sent, if it is for the current topology and not too large.
    pub(crate) fn store_description(&mut self, update: UpdateDescription) -> Result<(), ApiError> {
        let UpdateDescription { group_id, member_id, topology_epoch, description } = update;
        let epoch = self.type_state.topology.as_ref().map_or(-1, |topology| topology.epoch);
        if !self.member_metadata.contains_key(&member_id) {
            let message = format!("Member {member_id} is not a member of group {group_id}.");
            return Err(ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, message));
        } else if topology_epoch != epoch {
            return Err(invalid(format!(
                "Topology epoch {topology_epoch} does not match the group's current topology epoch {epoch}."
            )));
        } else if description.len() > MAX_BYTES {
            self.type_state.description = Description::Refused;
            return Err(invalid(format!("The topology description has more than {MAX_BYTES} bytes.")));
        }
        self.type_state.description = Description::Stored(description);
        Ok(())
    }
}

impl UpdateDescription {
    /// Validates the fields of the request that do not depend on the group's state.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        let names = [("MemberId", &self.member_id), ("GroupId", &self.group_id)];
        let blank = names.iter().find(|(_, value)| value.trim().is_empty());
        blank.map_or(Ok(()), |(field, _)| Err(invalid(format!("{field} can't be empty."))))
    }
}
