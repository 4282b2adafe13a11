//! Decides which cluster owns a bucket (docs/adr/0039).
//!
//! A restored cluster has the same topic ids as the original, so if both were running, each would delete
//! objects that the other needs. To prevent that, a bucket has a single owner, and brokers check that their
//! cluster is the owner before they change the bucket.
//!
//! - An *incarnation* is the life of a cluster from one format or restore on. A restore keeps the cluster id,
//!   so incarnations are told apart by the topic id of their `__remote_log_metadata`.
//! - A [`Claim`] is an object that names an incarnation as the owner. Each change of ownership adds a claim
//!   with the next number, its *generation*, and the highest one counts. Each uploaded segment records the
//!   generation of its uploader.
//! - A claim's *parent* is the generation whose logs the new owner continues. The parents form a tree: if
//!   generations 2 and 3 were both restored from 1, they may have different records at the same offsets. The
//!   [`History`] of 3 then consists of 3 and 1, and restores and repairs ignore the segments of 2.
//! - A *restore test* is a temporary cluster that is restored while the owner keeps running. It only reads
//!   the bucket, and writes no claim.

mod heartbeat;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use ottla_types::{NodeId, TopicId, show_id};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::heartbeat::{CloneStatus, CloneWatch, Heartbeat, heartbeat_interval_ms, silence_ms};
use crate::format::versioned_json;

/// Maximum size of a claim or a heartbeat in bytes. A larger object is considered corrupt.
pub const MAX_OBJECT_BYTES: u64 = 64 << 10;

/// Prefix of the cluster id of a restore test. These characters encode exactly nine bytes in Base64, so the
/// id is still a valid UUID.
const RESTORE_TEST_PREFIX: &str = "ottla-rtest-";

/// Number of a claim. The first one is 1.
pub type Generation = u32;

/// True if the cluster is a restore test, which must never write to the bucket.
pub fn is_restore_test(cluster_id: &str) -> bool {
    cluster_id.starts_with(RESTORE_TEST_PREFIX)
}

/// Returns the cluster id for a new restore test.
pub fn restore_test_id(random: Uuid) -> String {
    format!("{RESTORE_TEST_PREFIX}{}", &show_id(random)[RESTORE_TEST_PREFIX.len()..])
}

/// An object in the directory `ottla-owner/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerObject {
    /// A [`Claim`], which never changes.
    Claim(Generation),
    /// The newest [`Heartbeat`] of a broker.
    Heartbeat(Generation, NodeId),
    /// An empty object that shows which version the owner's configs have reached. Metadata with a lower
    /// version was rolled back, and may have outdated retention settings.
    Configs(Generation, i64),
}

impl OwnerObject {
    /// Returns the name prefix of these objects, with a trailing slash.
    pub fn directory(prefix: &str) -> String {
        format!("{prefix}ottla-owner/")
    }

    /// Returns the object's full name.
    pub fn name(self, prefix: &str) -> String {
        let directory = Self::directory(prefix);
        match self {
            Self::Claim(generation) => format!("{directory}claim-{generation}"),
            Self::Heartbeat(generation, node) => format!("{directory}heartbeat-{generation}-{node}"),
            Self::Configs(generation, version) => format!("{directory}configs-{generation}-{version}"),
        }
    }

    /// Parses a full name. `None` for other objects.
    pub fn parse(prefix: &str, name: &str) -> Option<Self> {
        let mut words = name.rsplit('/').next()?.split('-');
        let kind = words.next()?;
        let generation = words.next()?.parse().ok()?;
        let object = match kind {
            "claim" => Self::Claim(generation),
            "heartbeat" => Self::Heartbeat(generation, words.next()?.parse().ok()?),
            "configs" => Self::Configs(generation, words.next()?.parse().ok()?),
            _ => return None,
        };
        (object.name(prefix) == name).then_some(object)
    }
}

/// Identifies one incarnation of a cluster. Formatting or restoring a cluster begins a new incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterIdentity {
    /// The cluster's id, which a restore keeps.
    pub cluster_id: String,
    /// The topic id of `__remote_log_metadata`.
    #[serde(with = "crate::description::id_as_text")]
    pub incarnation: TopicId,
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {} (incarnation {})", self.cluster_id.escape_debug(), self.incarnation)
    }
}

/// A change of the bucket's owner.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Claim {
    /// The new owner.
    #[serde(flatten)]
    pub identity: ClusterIdentity,
    /// The generation whose logs the new owner continues.
    pub parent: Option<Generation>,
}

impl Claim {
    /// Returns the JSON.
    pub fn encode(&self) -> Bytes {
        versioned_json(self)
    }

    /// Parses the JSON. `None` if it is corrupt.
    pub fn decode(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

/// All claims of a bucket. `None` stands for a corrupt claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(pub BTreeMap<Generation, Option<Claim>>);

/// The ancestry of one incarnation, which tells which generations wrote its logs and which belong to other
/// branches. The default admits all segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The incarnation and its ancestors, newest first.
    incarnations: Vec<TopicId>,
    /// The generations of other branches.
    foreign: BTreeSet<Generation>,
}

impl History {
    /// True unless segments of this generation are known to belong to another branch. Segments without a
    /// generation, which Kafka uploaded, are admitted. So are those of an unknown generation, because a lost
    /// claim must not hide records.
    pub fn admits(&self, generation: Option<Generation>) -> bool {
        generation.is_none_or(|generation| !self.foreign.contains(&generation))
    }

    /// Returns the incarnation and its ancestors, newest first.
    pub fn incarnations(&self) -> &[TopicId] {
        &self.incarnations
    }
}

impl Claims {
    /// Returns the highest generation. `None` if the bucket has no claim.
    pub fn newest(&self) -> Option<Generation> {
        self.0.keys().next_back().copied()
    }

    /// Returns the claim with the highest generation, unless it is corrupt.
    pub fn owner(&self) -> Option<&Claim> {
        self.0.values().next_back()?.as_ref()
    }

    /// Returns the newest claim of an incarnation.
    pub fn claim_of(&self, incarnation: TopicId) -> Option<&Claim> {
        self.0.get(&self.source_generation(Some(incarnation))?)?.as_ref()
    }

    /// Returns the generation in which a cluster owns the bucket.
    ///
    /// # Errors
    /// A message with the remedy, if the cluster is not the owner.
    pub fn generation_of(&self, identity: &ClusterIdentity) -> Result<Generation, String> {
        let reason = match self.0.last_key_value() {
            Some((generation, Some(claim))) if claim.identity == *identity => return Ok(*generation),
            Some((_, Some(claim))) => format!("the bucket belongs to {}, not to {identity}", claim.identity),
            Some((generation, None)) => format!("{} is corrupt", OwnerObject::Claim(*generation).name("")),
            None => "the bucket has no owner".to_owned(),
        };
        Err(format!(
            "{reason}. Check ottla.remote.storage.url. If no other cluster uses the bucket, run ottla remote \
             claim"
        ))
    }

    /// Returns the generation that a restore continues: the last one of `from`, or else the owner's.
    pub fn source_generation(&self, from: Option<TopicId>) -> Option<Generation> {
        match from {
            Some(from) => self.last_where(|identity| identity.incarnation == from),
            None => self.newest(),
        }
    }

    /// Returns the generation whose logs a running cluster continues. If its `__remote_log_metadata` was
    /// recreated, the cluster has a new incarnation and is matched by its cluster id alone. If the newest
    /// claim is corrupt, it is used because it may have been the cluster's own.
    pub fn continued_by(&self, own: &ClusterIdentity) -> Option<Generation> {
        if self.owner().is_none() || is_restore_test(&own.cluster_id) {
            return self.newest();
        }
        self.last_where(|identity| identity == own)
            .or_else(|| self.last_where(|identity| identity.cluster_id == own.cluster_id))
    }

    /// Returns the history of the incarnation `from`, or else that of the owner.
    pub fn history_of(&self, from: Option<TopicId>) -> History {
        let mut history = self.history(self.source_generation(from));
        if history.incarnations.is_empty() {
            history.incarnations.extend(from);
        }
        history
    }

    /// Returns the history that ends with the generation `last`, by following the parents of its claim. With
    /// `None`, all claims belong to other branches.
    pub fn history(&self, last: Option<Generation>) -> History {
        let mut history = History::default();
        let mut next = last;
        for (generation, claim) in self.0.iter().rev() {
            // A corrupt or missing claim is treated as a child of the preceding claim.
            let Some(claim) = claim else { continue };
            if next.is_some_and(|next| *generation <= next) {
                history.incarnations.push(claim.identity.incarnation);
                next = claim.parent;
            } else {
                history.foreign.insert(*generation);
            }
        }
        history.incarnations.dedup();
        history
    }

    fn last_where(&self, fits: impl Fn(&ClusterIdentity) -> bool) -> Option<Generation> {
        let found = self.0.iter().rfind(|(_, claim)| claim.as_ref().is_some_and(|one| fits(&one.identity)));
        found.map(|(generation, _)| *generation)
    }
}
