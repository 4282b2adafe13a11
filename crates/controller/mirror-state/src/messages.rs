//! The request of OttlaAlterMirror, and the JSON encoding of all messages about mirrors.
//!
//! A *mirror* continuously copies topics of a source cluster, with their offsets, into read-only *mirror
//! topics* of this cluster (KIP-1279). The *cutover* ends the copying and makes the topics writable. A
//! planned cutover first waits until everything has been copied, whereas an emergency cutover works without
//! the source.
//!
//! OttlaAlterMirror is the private API with which the operator's tool, and the brokers that do the copying,
//! ask the controller to change a mirror. These changes move a topic between its states:
//!
//! | Change | Transition |
//! |---|---|
//! | `CopyTopic` | from a missing topic to `Mirroring` |
//! | `Start` | from a writable topic to `Mirroring` |
//! | `Pause`, `Resume` | from `Mirroring` to `Paused`, and back |
//! | `Stop` | to `Stopped`, in which the topic is writable |
//!
//! The request has no `Debug`, because settings hold secrets.

use bytes::Bytes;
use ottla_types::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Acl, Values};

/// Encodes a message.
pub fn to_json(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("all keys are texts").into()
}

/// Decodes a message.
///
/// # Errors
/// The JSON is malformed. The error does not quote the message, which may contain secrets.
pub fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json)
        .map_err(|_| "a message about mirrors is malformed. Use one version for nodes and tools".to_owned())
}

/// An idempotent request to the controller.
#[derive(Serialize, Deserialize)]
pub struct AlterMirrorRequest {
    /// Name of the mirror.
    pub mirror: String,
    /// The change.
    pub change: MirrorChange,
}

/// A change of a mirror, or of the named topics.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorChange {
    /// Creates the mirror with these settings, for the cluster with this id.
    Create(Values, String),
    /// Replaces the settings, and pauses the topics that they exclude. The cluster id must be the same.
    Alter(Values, String),
    /// Removes a mirror whose topics have all stopped.
    Delete,
    /// Turns writable topics of this cluster into mirror topics, and lets new source topics be added again.
    Start(Vec<String>),
    /// Pauses mirroring.
    Pause(Vec<String>),
    /// Resumes mirroring after a pause.
    Resume(Vec<String>),
    /// Cuts topics over. Once no topic is being mirrored, new source topics are no longer added.
    Stop(Vec<String>),
    /// Replaces mirror topics with empty ones, so that they are copied anew. The replicas keep the old logs
    /// as stray directories. Each topic is given by its name and by the local id that the operator has seen.
    SetAside(Vec<(String, String)>),
    /// Creates or updates a topic.
    CopyTopic(MirrorTopicSpec),
    /// Raises the leader epochs of partitions above the given ones, so that they stay ahead of the source's.
    RaiseEpochs(Vec<(String, i32, LeaderEpoch)>),
    /// Records that topics may lack a tombstone, before their leaders copy the records after it.
    Doubt(Vec<String>),
    /// Changes the configs of a group. `None` removes a value.
    CopyGroupConfigs(String, Vec<(String, Option<String>)>),
    /// Creates ACLs.
    AddAcls(Vec<Acl>),
    /// Deletes ACLs that this mirror has created. Each is given by the lower half of its id, because the
    /// upper half identifies the mirror.
    RemoveAcls(Vec<u64>),
}

/// The desired state of a mirror topic.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopicSpec {
    /// Name in both clusters.
    pub name: String,
    /// Id at the source. It is zero before Kafka 2.8.
    pub source_id: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Highest leader epoch at the source.
    pub source_epoch: LeaderEpoch,
    /// The replication factor if the topic is new; -1 for the default. `None` for an update.
    pub replicas: Option<i16>,
    /// Changed configs. `None` removes a value.
    pub configs: Vec<(String, Option<String>)>,
    /// True if `retention.ms` is not mirrored.
    pub has_own_retention: bool,
    /// True if the topic is in doubt from now on, as after [`MirrorChange::Doubt`].
    pub is_in_doubt: bool,
    /// The progress to store for each partition: an offset that the local log has reached, and the wall-clock
    /// time in milliseconds at which that offset was the end of the source's log.
    pub complete_at: Option<Vec<(Offset, i64)>>,
}
