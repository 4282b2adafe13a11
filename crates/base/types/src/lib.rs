//! Types that every crate shares: ids, offsets, epochs, error codes, time.
//!
//! The crate also has retry backoff and rate limiting for repeated warnings. Logic that is specific to one
//! subject belongs in that subject's crates.

mod backoff;
mod clock;
mod error;
mod first_few;
mod ids;
mod internal_topics;
mod java_double;
mod mirror_state;
mod shared_sort;
mod tls;
mod warning_limit;

pub use backoff::Backoff;
pub use clock::{Clock, Millis, SystemClock, millis};
pub use error::{ApiError, ErrorCode};
pub use first_few::FirstFew;
pub use ids::{
    TopicId, TopicPartition, TopicPartitionId, is_topic_name, java_string_hash, murmur2, partition_for_key,
    show_id,
};
pub use internal_topics::{
    METADATA_TOPIC, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
    fixed_topic_configs, is_internal_topic, is_protected_topic,
};
pub use java_double::java_double;
pub use mirror_state::{FinishedCutover, MirrorState};
pub use shared_sort::{CollectTree, SharedSort};
pub use tls::{ClientAuth, KeyStoreConfig, REVOCATION_LISTS, TlsConfig};
pub use warning_limit::{WarnEachMinute, WarnOnce, WarningLimit};

/// Node id of a broker or controller (`node.id`).
pub type NodeId = i32;
/// Position of a record in its partition.
pub type Offset = i64;
/// Number of leaders that a partition has had. For the metadata log this is the raft term.
pub type LeaderEpoch = i32;
/// Id of an idempotent or transactional producer.
pub type ProducerId = i64;
/// Epoch of a producer id. A producer with an older epoch is fenced.
pub type ProducerEpoch = i16;
/// Sequence number of a producer's first record in a batch, counted per partition. Continues with 0 after
/// `i32::MAX`.
pub type Sequence = i32;

/// Maximum length of a topic name in bytes. No topic has a longer name, but a name in a request may be up to
/// 32 kB long.
pub const MAX_TOPIC_NAME: usize = 249;
/// No producer id: the batch is not idempotent.
pub const NO_PRODUCER_ID: ProducerId = -1;
/// The lowest producer id that Ottla issues.
pub const MIN_PRODUCER_ID: ProducerId = 1 << 40;
/// No leader: the partition is offline.
pub const NO_LEADER: NodeId = -1;
/// The command with which an operator forces an unclean election for all leaderless partitions.
pub const UNCLEAN_ELECTION_COMMAND: &str =
    "ottla kafka-leader-election --bootstrap-server HOST:PORT --election-type unclean --all-topic-partitions";

/// True for an *old* producer id: one that Kafka or an earlier version of Ottla has issued. These count from
/// 0 in every cluster, so the source of a mirror may have issued the same id.
pub fn is_old_producer_id(id: ProducerId) -> bool {
    (0..MIN_PRODUCER_ID).contains(&id)
}
