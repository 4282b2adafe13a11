//! The rules of the group coordinator: members, assignments and committed offsets.
//!
//! [`Groups`] holds the groups of one partition of `__consumer_offsets`. It is pure: commands go in, records
//! and answers come out, time is an argument. A [`Shard`](ottla_state_machine::Shard) connects it with the
//! partition's log, in the broker and in the simulation. [`Record`] has Kafka's format.
//!
//! A group has offsets, and members of one type:
//!
//! - **Classic** groups let one member assign the partitions. Most of their state is not in the log. As in
//!   Kafka, a record is written only when a generation becomes stable (KIP-62, KIP-345).
//! - [`consumer`] groups (KIP-848), [`streams`] groups (KIP-1071) and [`share`] groups (KIP-932) get their
//!   assignments from the coordinator. [`modern`] has their common rules. The log has all of their state.
//!
//! Each module uses only earlier ones of this list: `types`; commands, answers and records; `turn`, which is
//! one decision; the rules of each type; `group`, which has members of any type; `groups`, which dispatches.

mod answer;
mod asks;
mod classic;
mod cluster;
mod command;
mod config;
pub mod consumer;
mod group;
mod groups;
mod memory;
pub mod modern;
mod offsets;
mod record;
pub mod share;
pub mod streams;
mod turn;
mod types;

pub use answer::{
    Answer, DescribedGroup, DescribedMember, FetchedPartition, FetchedTopic, JoinAnswer, JoinedMember,
    LeaveAnswer, LeftMember, ListedGroup, OffsetCommitAnswer, OffsetDeleteAnswer, OffsetFetchAnswer,
    SyncAnswer,
};
pub use classic::Member;
pub use cluster::{DeletedTopic, MetadataChange};
pub use command::{
    ClassicCommand, ClassicTimer, Command, CommitPartition, CommitTopic, Computation, CopyOffsets,
    DeleteGroup, DescribeGroup, EndTransaction, FetchTopic, Heartbeat, JoinGroup, LeaveGroup, LeavingMember,
    ListGroups, LowerOffsets, OffsetCommit, OffsetDelete, OffsetDeleteTopic, OffsetFetch, OffsetsCommand,
    Positions, SyncGroup, Timer, TxnOffsetCommit, Work,
};
pub use config::{
    Bounded, ConsumerConfig, GroupsConfig, MigrationPolicy, ModernConfig, ShareConfig, StreamsConfig,
};
pub use groups::Groups;
pub use record::{CommittedOffset, GroupSnapshot, MemberSnapshot, Record, RecordError};
pub use types::{GroupType, Protocol, State};

/// Generation of clients that are not in a group.
pub const NO_GENERATION: i32 = -1;
/// Offset of partitions without a committed offset.
pub const INVALID_OFFSET: i64 = -1;
