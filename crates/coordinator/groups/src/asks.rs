//! Maps each request type to its command and to the type of its response.

use std::collections::BTreeMap;

use ottla_types::{ApiError, ErrorCode, TopicId};

use crate::{
    Answer, ClassicCommand, Command, CopyOffsets, DeleteGroup, DescribeGroup, DescribedGroup, EndTransaction,
    Groups, Heartbeat, JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup, ListGroups, ListedGroup, LowerOffsets,
    OffsetCommit, OffsetCommitAnswer, OffsetDelete, OffsetDeleteAnswer, OffsetFetch, OffsetFetchAnswer,
    OffsetsCommand, Positions, SyncAnswer, SyncGroup, TxnOffsetCommit,
    consumer::{
        ConsumerAnswer, ConsumerCommand, ConsumerHeartbeat, DescribeConsumerGroup, DescribedConsumerGroup,
    },
    share::{
        AlterOffsetsAnswer, AlterShareOffsets, DeleteOffsetsAnswer, DeleteShareOffsets, DescribeShareGroup,
        DescribedShareGroup, HasShareMember, InitializedPartitions, ShareAnswer, ShareCommand,
        ShareHeartbeat, StateTopic,
    },
    streams::{
        DescribeStreamsGroup, DescribedStreamsGroup, StreamsAnswer, StreamsCommand, StreamsHeartbeat,
        UpdateDescription,
    },
};

ottla_state_machine::asks! { Groups;
    JoinGroup => Answer::Join(JoinAnswer), |it| Command::Classic(ClassicCommand::Join(it));
    SyncGroup => Answer::Sync(SyncAnswer), |it| Command::Classic(ClassicCommand::Sync(it));
    Heartbeat => Answer::Heartbeat(ErrorCode), |it| Command::Classic(ClassicCommand::Heartbeat(it));
    LeaveGroup => Answer::Leave(LeaveAnswer), |it| Command::Classic(ClassicCommand::Leave(it));
    DescribeGroup => Answer::Describe(Result<DescribedGroup, ApiError>),
        |it| Command::Classic(ClassicCommand::Describe(it));
    ConsumerHeartbeat => Answer::ConsumerHeartbeat(Result<ConsumerAnswer, ApiError>),
        |it| Command::Consumer(ConsumerCommand::Heartbeat(it));
    DescribeConsumerGroup => Answer::ConsumerDescribe(Result<DescribedConsumerGroup, ApiError>),
        |it| Command::Consumer(ConsumerCommand::Describe(it));
    StreamsHeartbeat => Answer::StreamsHeartbeat(Result<StreamsAnswer, ApiError>),
        |it| Command::Streams(StreamsCommand::Heartbeat(Box::new(it)));
    DescribeStreamsGroup => Answer::StreamsDescribe(Result<DescribedStreamsGroup, ApiError>),
        |it| Command::Streams(StreamsCommand::Describe(it));
    UpdateDescription => Answer::DescriptionUpdate(Result<(), ApiError>),
        |it| Command::Streams(StreamsCommand::UpdateDescription(it));
    ShareHeartbeat => Answer::ShareHeartbeat(Result<ShareAnswer, ApiError>),
        |it| Command::Share(ShareCommand::Heartbeat(it));
    DescribeShareGroup => Answer::ShareDescribe(Result<DescribedShareGroup, ApiError>),
        |it| Command::Share(ShareCommand::Describe(it));
    HasShareMember => Answer::ShareMember(Result<bool, ErrorCode>),
        |it| Command::Share(ShareCommand::HasMember(it));
    InitializedPartitions => Answer::SharePartitions(BTreeMap<TopicId, StateTopic>),
        |it| Command::Share(ShareCommand::Partitions(it));
    AlterShareOffsets => Answer::ShareOffsetsAlter(AlterOffsetsAnswer),
        |it| Command::Share(ShareCommand::AlterOffsets(it));
    DeleteShareOffsets => Answer::ShareOffsetsDelete(DeleteOffsetsAnswer),
        |it| Command::Share(ShareCommand::DeleteOffsets(it));
    OffsetCommit => Answer::OffsetCommit(OffsetCommitAnswer), |it| Command::Offsets(OffsetsCommand::Commit(it));
    TxnOffsetCommit => Answer::OffsetCommit(OffsetCommitAnswer),
        |it| Command::Offsets(OffsetsCommand::TxnCommit(it));
    EndTransaction => Answer::Done(ErrorCode), |it| Command::Offsets(OffsetsCommand::EndTransaction(it));
    OffsetFetch => Answer::OffsetFetch(OffsetFetchAnswer), |it| Command::Offsets(OffsetsCommand::Fetch(it));
    Positions => Answer::OffsetFetch(OffsetFetchAnswer), |it| Command::Offsets(OffsetsCommand::Positions(it));
    OffsetDelete => Answer::OffsetDelete(OffsetDeleteAnswer), |it| Command::Offsets(OffsetsCommand::Delete(it));
    CopyOffsets => Answer::OffsetCommit(OffsetCommitAnswer), |it| Command::Offsets(OffsetsCommand::Copy(it));
    LowerOffsets => Answer::Done(ErrorCode), |it| Command::Offsets(OffsetsCommand::Lower(it));
    ListGroups => Answer::List(Vec<ListedGroup>), |it| Command::List(it);
    DeleteGroup => Answer::Done(ErrorCode), |it| Command::Delete(it);
}
