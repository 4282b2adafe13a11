//! Rules of mirrors, which copy another cluster with its offsets (KIP-1279, docs/adr/0079). Pure: no I/O, no
//! clock.
//!
//! | Module | Concern |
//! |---|---|
//! | `settings` | the keys of a mirror |
//! | `stored` | mirrors and their topics in the metadata |
//! | `messages`, `status` | the JSON of the two private APIs |
//! | `cursor`, `problem` | the batches that a partition accepts, and the reasons why it waits |
//! | `progress` | the lag of a partition |
//! | `topics`, `acls` | the topics, configs and ACLs that follow the source |
//! | `drain` | the conditions of a planned switch |
//! | `switch` | the topics that become writable |

pub mod acls;
mod cursor;
pub mod drain;
mod messages;
mod problem;
mod progress;
mod settings;
mod shown;
mod status;
pub mod stored;
pub mod switch;
pub mod topics;

pub use cursor::{Accepted, Cursor, SourceLog, Terms, next_epoch_to_ask};
pub use messages::{Action, Alteration, Change, Consent, Query, TopicCopy, from_json, to_json};
pub use problem::Problem;
pub use progress::Progress;
pub use settings::{Patterns, Settings, Values};
pub use shown::Row;
pub use status::{GroupState, GroupStatus, Note, PartitionStatus, Status, TopicStatus};

/// Number of leader epochs by which a copy stays above its source. The source would need as many elections
/// to reach an epoch of this cluster.
pub const EPOCH_GAP: ottla_types::LeaderEpoch = 10_000;
/// Highest leader epoch of a source. A higher one would leave too few for elections, and is refused.
pub const MAX_SOURCE_EPOCH: ottla_types::LeaderEpoch = i32::MAX / 2;
