//! The I/O-free logic of share groups (KIP-932), in which many consumers process the same partition.
//!
//! A share partition is the state of one topic partition for one group. This crate has two main modules:
//!
//! - [`delivery`] runs at the partition's leader. It hands out records, and takes acknowledgements.
//! - [`sessions`] remembers which partitions each consumer fetches from this broker.
//!
//! The share coordinator, which stores the outcomes, is in `ottla-share-state`. The members of a group and
//! their assignments are in `ottla-groups`.

pub mod delivery;
pub mod sessions;
mod settings;

pub use settings::{DeadLetterSettings, DeliverySettings, OffsetReset, ReleaseDelay};

/// Maximum length in bytes of a share group's id. It is limited because every state record of every partition
/// contains the id.
pub const MAX_GROUP_ID_BYTES: usize = 512;
