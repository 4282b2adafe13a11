//! The core of the group coordinator: membership, assignments and committed offsets.
//!
//! [`Groups`] holds the groups of one partition of `__consumer_offsets`. It performs no I/O: it takes
//! commands and the current time, and returns records and responses. A [`Shard`](ottla_state_machine::Shard)
//! connects it to the partition's log, both in the broker and in the simulation. [`Record`] uses Kafka's
//! format.
//!
//! A group has offsets, and members of one type:
//!
//! - In **classic** groups, one member assigns the partitions. Most of their state is not in the log: as in
//!   Kafka, a rebalance writes a record only when the group becomes stable or empty (KIP-62, KIP-345).
//! - [`consumer`] groups (KIP-848), [`streams`] groups (KIP-1071) and [`share`] groups (KIP-932) get their
//!   assignments from the coordinator, and all of their state is in the log. [`modern`] has the logic that
//!   they share.
//!
//! The modules are layered, and each uses only those before it in this list: `types`; commands, responses and
//! records; `turn`, the context of one decision; the logic of each group type; `group`, a group of any type;
//! `groups`, which dispatches commands.

mod classic;
mod cluster;
mod command;
mod config;
pub mod consumer;
mod counts;
mod group;
mod groups;
mod memory;
pub mod modern;
mod offsets;
mod record;
mod requests;
mod response;
pub mod share;
pub mod streams;
mod turn;
mod types;

pub use classic::Member;
pub use cluster::{DeletedTopic, MetadataChange};
pub use command::*;
pub use config::GroupsConfig;
pub use groups::Groups;
pub use record::{CommittedOffset, GroupSnapshot, MemberSnapshot, Record, RecordError};
pub use response::*;
pub use types::{ClassicGroupState, GroupType, Protocol};

/// Generation of clients that are not in a group.
pub const NO_GENERATION: i32 = -1;
/// Offset of partitions without a committed offset.
pub const INVALID_OFFSET: i64 = -1;
