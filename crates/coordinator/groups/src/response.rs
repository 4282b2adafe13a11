//! Responses of the group coordinator, independent of API versions.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_types::{ApiError, ErrorCode, TopicId};

use crate::{
    ClassicGroupState, GroupType, INVALID_OFFSET, LeavingMember, NO_GENERATION,
    types::{
        consumer::{ConsumerHeartbeatResult, DescribedConsumerGroup},
        share::{
            AlterOffsetsResult, DeleteOffsetsResult, DescribedShareGroup, ShareHeartbeatResult, StateTopic,
        },
        streams::{DescribedStreamsGroup, StreamsHeartbeatResult},
    },
};

/// The response to a command. [`CoreRequest`](ottla_state_machine::CoreRequest) maps each request type to its
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResponse {
    /// Response to JoinGroup.
    Join(JoinResult),
    /// Response to SyncGroup.
    Sync(SyncResult),
    /// Response to Heartbeat.
    Heartbeat(ErrorCode),
    /// Response to LeaveGroup.
    Leave(LeaveResult),
    /// Response to OffsetCommit.
    OffsetCommit(OffsetCommitResult),
    /// Response to OffsetFetch.
    OffsetFetch(OffsetFetchResult),
    /// Response to OffsetDelete.
    OffsetDelete(OffsetDeleteResult),
    /// Response to DescribeGroups.
    Describe(Result<DescribedGroup, ApiError>),
    /// Response to ConsumerGroupHeartbeat.
    ConsumerHeartbeat(Result<ConsumerHeartbeatResult, ApiError>),
    /// Response to ConsumerGroupDescribe.
    ConsumerDescribe(Result<DescribedConsumerGroup, ApiError>),
    /// Response to StreamsGroupHeartbeat.
    StreamsHeartbeat(Result<StreamsHeartbeatResult, ApiError>),
    /// Response to StreamsGroupDescribe.
    StreamsDescribe(Result<DescribedStreamsGroup, ApiError>),
    /// Response to StreamsGroupTopologyDescriptionUpdate.
    DescriptionUpdate(Result<(), ApiError>),
    /// Response to ShareGroupHeartbeat.
    ShareHeartbeat(Result<ShareHeartbeatResult, ApiError>),
    /// Response to ShareGroupDescribe.
    ShareDescribe(Result<DescribedShareGroup, ApiError>),
    /// True if the share group has the member.
    ShareMember(Result<bool, ErrorCode>),
    /// The partitions of a share group whose state is initialized at the share coordinator.
    SharePartitions(BTreeMap<TopicId, StateTopic>),
    /// Response to AlterShareGroupOffsets.
    ShareOffsetsAlter(AlterOffsetsResult),
    /// Response to DeleteShareGroupOffsets.
    ShareOffsetsDelete(DeleteOffsetsResult),
    /// Response to ListGroups, sorted by group id.
    List(Vec<ListedGroup>),
    /// Response to commands that return only an error code.
    Done(ErrorCode),
}

/// Response to JoinGroup: the new generation, or an error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinResult {
    /// `NONE`, or why the member did not join.
    pub error: ErrorCode,
    /// The generation; -1 with most errors.
    pub generation_id: i32,
    /// Absent with errors.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that most members prefer; absent with errors.
    pub protocol_name: Option<Arc<str>>,
    /// The leader's member id; empty with most errors.
    pub leader: Arc<str>,
    /// True if the leader keeps the old assignment and computes no new one (KIP-814).
    pub skip_assignment: bool,
    /// The member's id. With `MEMBER_ID_REQUIRED`, the id to join with.
    pub member_id: Arc<str>,
    /// All members and their subscriptions; empty for followers.
    pub members: Vec<JoinedMember>,
}

/// One member, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// The subscription for the chosen protocol.
    pub metadata: Bytes,
}

impl JoinResult {
    /// Returns an error response.
    pub fn refusal(member_id: &Arc<str>, error: ErrorCode) -> Self {
        Self { error, generation_id: NO_GENERATION, member_id: member_id.clone(), ..Self::default() }
    }
}

/// Response to SyncGroup: the member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncResult {
    /// `NONE`, or why there is no assignment.
    pub error: ErrorCode,
    /// The group's protocol type; absent with errors.
    pub protocol_type: Option<Arc<str>>,
    /// The group's protocol; absent with errors.
    pub protocol_name: Option<Arc<str>>,
    /// The assignment from the leader, opaque to the coordinator.
    pub assignment: Bytes,
}

impl SyncResult {
    /// Returns an error response.
    pub fn refusal(error: ErrorCode) -> Self {
        Self { error, protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

/// Response to LeaveGroup: one error for the whole request, or one per member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveResult {
    /// `NONE`, or why no member left.
    pub error: ErrorCode,
    /// In the order of the request.
    pub members: Vec<LeftMember>,
}

/// The result for one leaving member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftMember {
    /// As in the request.
    pub member_id: Arc<str>,
    /// As in the request.
    pub group_instance_id: Option<Arc<str>>,
    /// `NONE`, or why the member did not leave.
    pub error: ErrorCode,
}

impl LeftMember {
    pub(crate) fn unknown(leaving: LeavingMember) -> Self {
        let LeavingMember { member_id, group_instance_id } = leaving;
        Self { member_id, group_instance_id, error: ErrorCode::UNKNOWN_MEMBER_ID }
    }
}

/// Response to OffsetCommit: one error for the whole request, or one per partition in request order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommitResult {
    /// `NONE`, or why no offset was committed.
    pub error: ErrorCode,
    /// One error code per partition, by topic: `NONE`, or why the offset was not committed.
    pub topics: Vec<Vec<ErrorCode>>,
    /// The group id, if this is the group's first commit for at least one of the topics.
    pub first_commit_group: Option<Arc<str>>,
}

/// Response to OffsetFetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFetchResult {
    /// `NONE`, or why no offset is returned.
    pub error: ErrorCode,
    /// In the order of the request. Sorted by name if all offsets were requested.
    pub topics: Vec<FetchedTopic>,
}

/// The offsets of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// As in the request; zero if all offsets were requested.
    pub topic_id: TopicId,
    /// The partitions.
    pub partitions: Vec<FetchedPartition>,
}

/// One committed offset. Offset -1 without an error means that none is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedPartition {
    /// The partition.
    pub partition: i32,
    /// The committed offset, or -1.
    pub offset: i64,
    /// The committed leader epoch; -1 for none.
    pub leader_epoch: i32,
    /// The committed metadata.
    pub metadata: Arc<str>,
    /// Wall-clock time of the commit in milliseconds. `None` without an offset, and for one from a mirror.
    pub client_commit_ms: Option<i64>,
    /// `NONE` or `UNSTABLE_OFFSET_COMMIT`.
    pub error: ErrorCode,
}

impl FetchedPartition {
    /// Returns a partition without an offset, with or without an error.
    pub fn without_offset(partition: i32, error: ErrorCode) -> Self {
        Self {
            partition,
            offset: INVALID_OFFSET,
            client_commit_ms: None,
            leader_epoch: -1,
            metadata: Arc::from(""),
            error,
        }
    }
}

/// Response to OffsetDelete: one error for the whole request, or one per topic in request order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDeleteResult {
    /// `NONE`, or why no offset was deleted.
    pub error: ErrorCode,
    /// `NONE`, or `GROUP_SUBSCRIBED_TO_TOPIC`.
    pub topics: Vec<ErrorCode>,
}

/// A described group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The group id.
    pub group_id: Arc<str>,
    /// The state.
    pub state: ClassicGroupState,
    /// Empty for a group that never had a member.
    pub protocol_type: Arc<str>,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// The members, sorted by id.
    pub members: Vec<DescribedMember>,
}

/// A described member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// The instance id of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// The client id.
    pub client_id: Arc<str>,
    /// The address that the member joined from.
    pub client_host: Arc<str>,
    /// The subscription; empty unless the group is stable.
    pub metadata: Bytes,
    /// The assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// A listed group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group id.
    pub group_id: Arc<str>,
    /// Empty for a group that never had a member.
    pub protocol_type: Arc<str>,
    /// The state, as Kafka's tools print it.
    pub state: &'static str,
    /// The type.
    pub group_type: GroupType,
    /// Number of members.
    pub members: usize,
}

impl GroupResponse {
    /// Returns an error response of the same kind. Used if the records that the response depends on could not
    /// be written to the log.
    #[must_use]
    pub fn failed(self, error: ErrorCode) -> Self {
        match self {
            Self::Join(join) => Self::Join(JoinResult::refusal(&join.member_id, error)),
            Self::Sync(_) => Self::Sync(SyncResult::refusal(error)),
            Self::Heartbeat(_) => Self::Heartbeat(error),
            Self::Leave(_) => Self::Leave(LeaveResult { error, members: Vec::new() }),
            Self::OffsetCommit(_) => {
                Self::OffsetCommit(OffsetCommitResult { error, topics: Vec::new(), first_commit_group: None })
            }
            Self::OffsetFetch(_) => Self::OffsetFetch(OffsetFetchResult { error, topics: Vec::new() }),
            Self::OffsetDelete(_) => Self::OffsetDelete(OffsetDeleteResult { error, topics: Vec::new() }),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
            Self::DescriptionUpdate(_) => Self::DescriptionUpdate(Err(error.into())),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(Err(error.into())),
            Self::ShareMember(_) => Self::ShareMember(Err(error)),
            Self::ShareOffsetsAlter(_) => Self::ShareOffsetsAlter(Err(error.into())),
            Self::ShareOffsetsDelete(_) => Self::ShareOffsetsDelete(Err(error.into())),
            Self::Describe(_)
            | Self::ConsumerDescribe(_)
            | Self::StreamsDescribe(_)
            | Self::ShareDescribe(_)
            | Self::SharePartitions(_)
            | Self::List(_) => self,
            Self::Done(_) => Self::Done(error),
        }
    }
}
