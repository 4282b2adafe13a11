//! The request of OttlaMirror. It has no `Debug`, because settings hold secrets.

use std::collections::BTreeSet;

use ottla_mirror_state::Values;
use ottla_types::Offset;
use serde::{Deserialize, Serialize};

/// A request to one broker. The answer is a list of [`Status`](crate::Status).
#[derive(Serialize, Deserialize)]
pub struct Query {
    /// Name of the mirror. Empty for all.
    pub mirror: String,
    /// The work before the answer.
    pub action: Action,
}

/// Work of a broker for a mirror.
#[derive(Serialize, Deserialize)]
pub enum Action {
    /// None. Only this action is allowed without Alter on the cluster.
    Describe,
    /// Tries settings that are not stored yet.
    Check(Values),
    /// Copies topics, configs and ACLs now.
    CopyTopics,
    /// Copies the offsets of this broker's groups now.
    CopyOffsets,
    /// Asks the source for its end offsets, and secures the copies that have reached them.
    Measure,
    /// Writes and secures the markers of these stopping topics.
    EndCopy(BTreeSet<String>),
    /// Moves the offsets of this broker's groups back to these ends of partitions.
    LowerOffsets(Vec<(String, i32, Offset)>),
}
