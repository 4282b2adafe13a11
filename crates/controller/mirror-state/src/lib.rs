//! The state of mirrors that the controller stores, and the requests that change it (docs/adr/0079).
//!
//! A mirror copies another cluster with its offsets (KIP-1279). The controller only validates and stores its
//! settings and the states of its topics, so it needs this pure crate but not the rules for copying, which
//! are in `ottla-mirror-core`.
//!
//! | Module | Concern |
//! |---|---|
//! | `settings`, `acls` | the settings of a mirror, and the topics, groups, configs and ACLs they select |
//! | `stored` | mirrors and their topics in the metadata |
//! | `messages` | the JSON of the private API OttlaAlterMirror |

mod acls;
mod messages;
mod settings;
pub mod stored;

pub use acls::{Acl, AclRules};
pub use messages::{AlterMirrorRequest, MirrorChange, MirrorTopicSpec, from_json, to_json};
pub use settings::{Patterns, Settings, Values, first_mirrored_config};

/// Number of leader epochs by which a mirrored partition stays ahead of its source. The source would need
/// that many elections to reach an epoch that this cluster has used.
pub const EPOCH_GAP: ottla_types::LeaderEpoch = 10_000;
/// Highest accepted leader epoch of a source. A higher one would leave too few epochs for later elections.
pub const MAX_SOURCE_EPOCH: ottla_types::LeaderEpoch = i32::MAX / 2;
