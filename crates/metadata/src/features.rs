//! Finalized feature levels (KIP-584, KIP-1022).

use std::{collections::BTreeMap, sync::Arc};

/// Feature names of Kafka 4.4.
pub mod feature {
    /// Determines which metadata records may be written, and which versions brokers use for requests to each
    /// other.
    pub const METADATA_VERSION: &str = "metadata.version";
    /// Dynamic voters (KIP-853). Raft keeps the level of this feature in control records, not in feature
    /// records.
    pub const KRAFT_VERSION: &str = "kraft.version";
    /// Transactions version 2 (KIP-890).
    pub const TRANSACTION_VERSION: &str = "transaction.version";
    /// The consumer group protocol (KIP-848).
    pub const GROUP_VERSION: &str = "group.version";
    /// Eligible leader replicas (KIP-966).
    pub const ELIGIBLE_LEADER_REPLICAS_VERSION: &str = "eligible.leader.replicas.version";
    /// Share groups (KIP-932).
    pub const SHARE_VERSION: &str = "share.version";
    /// Streams groups (KIP-1071).
    pub const STREAMS_VERSION: &str = "streams.version";
}

/// Finalized levels by feature name. A missing feature is disabled and has level 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    levels: BTreeMap<Arc<str>, i16>,
}

impl Features {
    /// Returns the finalized level of a feature; 0 if there is none.
    pub fn level(&self, name: &str) -> i16 {
        self.levels.get(name).copied().unwrap_or(0)
    }

    /// Returns all finalized features with their levels, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.levels.iter().map(|(name, level)| (&**name, *level))
    }

    /// True if no feature is finalized, which means that the cluster has not been bootstrapped yet.
    pub fn is_empty(&self) -> bool {
        self.levels.is_empty()
    }

    pub(crate) fn set(&mut self, name: &str, level: i16) {
        if level == 0 {
            self.levels.remove(name);
        } else {
            self.levels.insert(name.into(), level);
        }
    }
}
