//! The body of an OttlaMirror request. It does not implement `Debug`, because settings contain secrets.

use std::collections::BTreeSet;

use ottla_mirror_state::Values;
use ottla_types::Offset;
use serde::{Deserialize, Serialize};

/// A request to one broker. The response is a list of [`Status`](crate::Status).
#[derive(Serialize, Deserialize)]
pub struct Query {
    /// Name of the mirror. Empty for all.
    pub mirror: String,
    /// What the broker does before it responds.
    pub action: Action,
}

/// An operation that a broker performs for a mirror.
#[derive(Serialize, Deserialize)]
pub enum Action {
    /// Only reports the status. This is the only action that does not require Alter on the cluster.
    Describe,
    /// Tests settings that are not stored yet.
    Check(Values),
    /// Copies topics, configs and ACLs now.
    CopyTopics,
    /// Copies the offsets of this broker's groups now.
    CopyOffsets,
    /// Requests the source's end offsets, and waits until the partitions that have reached them are
    /// replicated and synced.
    CompareEndOffsets,
    /// Writes the cutover markers of these stopping topics, and waits until they are replicated and synced.
    WriteCutoverMarkers(BTreeSet<String>),
    /// Lowers the committed offsets of this broker's groups to at most these partition end offsets.
    LowerOffsets(Vec<(String, i32, Offset)>),
}
