//! Maps each request type to its command and to the type of its response.

use std::collections::BTreeMap;

use ottla_types::{ApiError, ErrorCode, TopicId};

use crate::{
    ClassicCommand, Command, CommitMirroredOffsets, DeleteGroup, DescribeGroup, DescribedGroup,
    EndTransaction, FetchBackupOffsets, GroupResponse, Groups, Heartbeat, JoinGroup, JoinResult, LeaveGroup,
    LeaveResult, ListGroups, ListedGroup, OffsetCommit, OffsetCommitResult, OffsetDelete, OffsetDeleteResult,
    OffsetFetch, OffsetFetchResult, OffsetsCommand, SyncGroup, SyncResult, TxnOffsetCommit,
    consumer::{
        ConsumerCommand, ConsumerHeartbeat, ConsumerHeartbeatResult, DescribeConsumerGroup,
        DescribedConsumerGroup,
    },
    share::{
        AlterOffsetsResult, AlterShareOffsets, DeleteOffsetsResult, DeleteShareOffsets, DescribeShareGroup,
        DescribedShareGroup, HasShareMember, InitializedPartitions, ShareCommand, ShareHeartbeat,
        ShareHeartbeatResult, StateTopic,
    },
    streams::{
        DescribeStreamsGroup, DescribedStreamsGroup, StreamsCommand, StreamsHeartbeat,
        StreamsHeartbeatResult, UpdateDescription,
    },
};

ottla_state_machine::core_requests! { Groups;
    JoinGroup => GroupResponse::Join(JoinResult), |it| Command::Classic(ClassicCommand::Join(it));
    SyncGroup => GroupResponse::Sync(SyncResult), |it| Command::Classic(ClassicCommand::Sync(it));
    Heartbeat => GroupResponse::Heartbeat(ErrorCode), |it| Command::Classic(ClassicCommand::Heartbeat(it));
    LeaveGroup => GroupResponse::Leave(LeaveResult), |it| Command::Classic(ClassicCommand::Leave(it));
    DescribeGroup => GroupResponse::Describe(Result<DescribedGroup, ApiError>),
        |it| Command::Classic(ClassicCommand::Describe(it));
    ConsumerHeartbeat => GroupResponse::ConsumerHeartbeat(Result<ConsumerHeartbeatResult, ApiError>),
        |it| Command::Consumer(ConsumerCommand::Heartbeat(it));
    DescribeConsumerGroup => GroupResponse::ConsumerDescribe(Result<DescribedConsumerGroup, ApiError>),
        |it| Command::Consumer(ConsumerCommand::Describe(it));
    StreamsHeartbeat => GroupResponse::StreamsHeartbeat(Result<StreamsHeartbeatResult, ApiError>),
        |it| Command::Streams(StreamsCommand::Heartbeat(Box::new(it)));
    DescribeStreamsGroup => GroupResponse::StreamsDescribe(Result<DescribedStreamsGroup, ApiError>),
        |it| Command::Streams(StreamsCommand::Describe(it));
    UpdateDescription => GroupResponse::DescriptionUpdate(Result<(), ApiError>),
        |it| Command::Streams(StreamsCommand::UpdateDescription(it));
    ShareHeartbeat => GroupResponse::ShareHeartbeat(Result<ShareHeartbeatResult, ApiError>),
        |it| Command::Share(ShareCommand::Heartbeat(it));
    DescribeShareGroup => GroupResponse::ShareDescribe(Result<DescribedShareGroup, ApiError>),
        |it| Command::Share(ShareCommand::Describe(it));
    HasShareMember => GroupResponse::ShareMember(Result<bool, ErrorCode>),
        |it| Command::Share(ShareCommand::HasMember(it));
    InitializedPartitions => GroupResponse::SharePartitions(BTreeMap<TopicId, StateTopic>),
        |it| Command::Share(ShareCommand::Partitions(it));
    AlterShareOffsets => GroupResponse::ShareOffsetsAlter(AlterOffsetsResult),
        |it| Command::Share(ShareCommand::AlterOffsets(it));
    DeleteShareOffsets => GroupResponse::ShareOffsetsDelete(DeleteOffsetsResult),
        |it| Command::Share(ShareCommand::DeleteOffsets(it));
    OffsetCommit => GroupResponse::OffsetCommit(OffsetCommitResult), |it| Command::Offsets(OffsetsCommand::Commit(it));
    TxnOffsetCommit => GroupResponse::OffsetCommit(OffsetCommitResult),
        |it| Command::Offsets(OffsetsCommand::TxnCommit(it));
    EndTransaction => GroupResponse::Done(ErrorCode), |it| Command::Offsets(OffsetsCommand::EndTransaction(it));
    OffsetFetch => GroupResponse::OffsetFetch(OffsetFetchResult), |it| Command::Offsets(OffsetsCommand::Fetch(it));
    FetchBackupOffsets => GroupResponse::OffsetFetch(OffsetFetchResult), |it| Command::Offsets(OffsetsCommand::FetchForBackup(it));
    OffsetDelete => GroupResponse::OffsetDelete(OffsetDeleteResult), |it| Command::Offsets(OffsetsCommand::Delete(it));
    CommitMirroredOffsets => GroupResponse::OffsetCommit(OffsetCommitResult), |it| Command::Offsets(OffsetsCommand::CommitMirrored(it));
    ListGroups => GroupResponse::List(Vec<ListedGroup>), |it| Command::List(it);
    DeleteGroup => GroupResponse::Done(ErrorCode), |it| Command::Delete(it);
}
