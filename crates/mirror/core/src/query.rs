//! The JSON body of OttlaMirror, the private request with which `kafka-cluster-mirrors` and other brokers ask
//! a broker about a mirror, or make it prepare a cutover.
//!
//! A mirror copies topics from a source cluster, and a cutover makes these topics writable here. The types do
//! not implement `Debug`, because a mirror's settings contain secrets.

use ottla_mirror_state::Values;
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
    /// replicated and fsynced.
    CompareEndOffsets,
    /// Reads the ACLs and users of both clusters.
    CompareAccess {
        /// How long to wait for the source.
        timeout_ms: u64,
    },
}
