//! The request of OttlaAlterMirror, and the JSON encoding of all messages about mirrors.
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
    /// Replaces the settings. The cluster id must be the same.
    Alter(Values, String),
    /// Removes a mirror whose topics have all stopped.
    Delete,
    /// Turns writable topics of this cluster into mirror topics, and lets new source topics be added again.
    Start(Vec<String>),
    /// Pauses mirroring.
    Pause(Vec<String>),
    /// Resumes mirroring after a pause.
    Resume(Vec<String>),
    /// Begins the cutover. Once no topic is being mirrored, new source topics are no longer added.
    Stop(Vec<String>),
    /// Begins a planned cutover, in which each topic's partitions must keep all records up to these offsets.
    StopAt(Vec<(String, Vec<Offset>)>),
    /// Lets failed partitions resume mirroring.
    Recover(Vec<(String, i32, Consent)>),
    /// Completes the cutover of topics, each with the first leader epoch for local writes.
    Finish(Vec<(String, LeaderEpoch)>),
    /// Cancels the cutover of the topic with this first local leader epoch, so that it is mirrored again.
    Cancel(String, LeaderEpoch),
    /// Creates or updates a topic.
    CopyTopic(MirrorTopicSpec),
    /// Raises the leader epochs of partitions above the given ones.
    RaiseEpochs(Vec<(String, i32, LeaderEpoch)>),
    /// Creates ACLs.
    AddAcls(Vec<Acl>),
    /// Deletes the mirror's own ACLs, by the second halves of their ids.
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
    /// Turns a starting topic into a mirror topic. Set once all its leaders have sealed their logs, in this
    /// leader epoch or later.
    pub sealed_epoch: Option<LeaderEpoch>,
    /// For each partition, an offset and its time in milliseconds, as `Progress::complete_at` returns them.
    pub complete_at: Option<Vec<(Offset, i64)>>,
}

/// An operator's consent for one partition. It covers only the records that the operator was shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    /// The leader may remove records.
    Truncate {
        /// The first removed offset.
        offset: Offset,
        /// The highest leader epoch among the removed records.
        epoch: LeaderEpoch,
    },
    /// The mirrored partition may skip missing records before this offset.
    Skip(Offset),
}
