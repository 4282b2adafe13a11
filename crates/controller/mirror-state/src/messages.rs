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
/// A text that does not quote the message.
pub fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json)
        .map_err(|_| "a message about mirrors is malformed. Use one version for nodes and tools".to_owned())
}

/// A request to the controller. A repetition has no further effect.
#[derive(Serialize, Deserialize)]
pub struct Alteration {
    /// Name of the mirror.
    pub mirror: String,
    /// The change.
    pub change: Change,
}

/// A change of a mirror, or of the named topics.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates the mirror with these settings, for the cluster with this id.
    Create(Values, String),
    /// Replaces the settings. The cluster id must be the same.
    Alter(Values, String),
    /// Removes a mirror whose topics have all stopped.
    Delete,
    /// Makes writable topics of this cluster into copies, and lets new topics join again.
    Start(Vec<String>),
    /// Pauses the copying.
    Pause(Vec<String>),
    /// Ends a pause.
    Resume(Vec<String>),
    /// Begins the switch. Once no topic is copied, none joins.
    Stop(Vec<String>),
    /// Begins a planned switch, which must keep these ends of each topic's partitions.
    StopAt(Vec<(String, Vec<Offset>)>),
    /// Lets failed partitions go on.
    Recover(Vec<(String, i32, Consent)>),
    /// Ends the switch of topics, each with its first own epoch.
    Finish(Vec<(String, LeaderEpoch)>),
    /// Cancels the switch of a topic with this first own epoch. The topic is copied again.
    Cancel(String, LeaderEpoch),
    /// Creates or updates a topic.
    CopyTopic(TopicCopy),
    /// Gives partitions a leader epoch above these.
    RaiseEpochs(Vec<(String, i32, LeaderEpoch)>),
    /// Creates ACLs.
    AddAcls(Vec<Acl>),
    /// Deletes the mirror's own ACLs, by the second halves of their ids.
    RemoveAcls(Vec<u64>),
}

/// The wanted state of a copied topic.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCopy {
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
    /// Makes a starting topic a copy. All its leaders have sealed their logs, in this leader epoch or later.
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
    /// The copy may lack records before this offset.
    Skip(Offset),
}
