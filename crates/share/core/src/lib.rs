//! The rules of share groups (KIP-932), in which many consumers work on one partition.
//!
//! A share partition is one partition of a topic, as one group sees it. Two parts here work on it:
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

/// Maximum length in bytes of a share group's id. Each stored record of each partition repeats the id.
pub const MAX_GROUP_ID_BYTES: usize = 512;
