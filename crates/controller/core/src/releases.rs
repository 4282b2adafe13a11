//! Kafka's releases: levels of `metadata.version`, their names, what each level allows, and the features of a
//! new cluster.

use ottla_metadata::feature;

/// One level of `metadata.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Level, as in records and requests.
    pub level: i16,
    /// Name, such as `4.3-IV0`.
    pub name: &'static str,
    /// True if this level added records or fields to the metadata log.
    pub changed_metadata_format: bool,
}

/// Levels of `metadata.version` from which the controller writes other records or applies other rules.
pub(crate) mod levels {
    /// 3.3-IV2: fencing is a change of the broker's registration, not a record of its own.
    pub(crate) const REGISTRATION_CHANGES: i16 = 6;
    /// 3.3-IV3: a registration says that its broker is in controlled shutdown.
    pub(crate) const CONTROLLED_SHUTDOWN: i16 = 7;
    /// 3.5-IV2: the metadata has credentials for SCRAM.
    pub(crate) const SCRAM: i16 = 11;
    /// 3.6-IV0: the ISR can shrink without a new leader epoch.
    pub(crate) const ISR_SHRINK_KEEPS_EPOCH: i16 = 12;
    /// 3.6-IV2: the metadata has delegation tokens.
    pub(crate) const DELEGATION_TOKENS: i16 = 14;
    /// 3.7-IV0: controllers register.
    pub(crate) const CONTROLLER_REGISTRATION: i16 = 15;
    /// 3.7-IV2: partitions record the log directories of their replicas.
    pub(crate) const DIRECTORIES: i16 = ottla_metadata::directory::LEVEL;
    /// 4.3-IV0: a registration lists the log directories that accept no new replicas.
    pub(crate) const CORDONED_DIRS: i16 = ottla_metadata::directory::CORDON_LEVEL;
    /// 4.4-IV1: ACLs can name ranges of addresses.
    pub(crate) const ACL_RANGES: i16 = 32;
    /// 4.4-IV2: controllers can be unregistered.
    pub(crate) const CONTROLLER_UNREGISTRATION: i16 = 33;
}

/// First level of `metadata.version` that allows eligible leader replicas (KIP-966).
pub const MIN_RELEASE_FOR_ELR: Release = release(23, "4.0-IV1", true);

/// First level of `metadata.version` with credentials for SCRAM (KIP-900).
pub const MIN_RELEASE_FOR_SCRAM: Release = release(levels::SCRAM, "3.5-IV2", true);

/// First level of `metadata.version` at which controllers register, so that clients find them (KIP-919).
pub const MIN_RELEASE_FOR_CONTROLLER_CLIENTS: Release =
    release(levels::CONTROLLER_REGISTRATION, "3.7-IV0", true);

/// First level of `metadata.version` whose Kafka release can read the records of a dynamic quorum (KIP-853).
pub(crate) const MIN_RELEASE_FOR_DYNAMIC_QUORUM: Release = release(21, "3.9-IV0", false);

const fn release(level: i16, name: &'static str, changed: bool) -> Release {
    Release { level, name, changed_metadata_format: changed }
}

/// All supported levels, oldest first.
pub const RELEASES: [Release; 27] = [
    release(7, "3.3-IV3", true),
    release(8, "3.4-IV0", true),
    release(9, "3.5-IV0", false),
    release(10, "3.5-IV1", false),
    release(11, "3.5-IV2", true),
    release(12, "3.6-IV0", false),
    release(13, "3.6-IV1", true),
    release(14, "3.6-IV2", true),
    release(15, "3.7-IV0", true),
    release(16, "3.7-IV1", false),
    release(17, "3.7-IV2", true),
    release(18, "3.7-IV3", false),
    release(19, "3.7-IV4", false),
    release(20, "3.8-IV0", false),
    release(21, "3.9-IV0", false),
    release(22, "4.0-IV0", false),
    release(23, "4.0-IV1", true),
    release(24, "4.0-IV2", false),
    release(25, "4.0-IV3", false),
    release(26, "4.1-IV0", false),
    release(27, "4.1-IV1", false),
    release(28, "4.2-IV0", false),
    release(29, "4.2-IV1", false),
    release(30, "4.3-IV0", true),
    release(31, "4.4-IV0", false),
    release(32, "4.4-IV1", true),
    release(33, "4.4-IV2", true),
];

/// The newest supported level.
pub const LATEST: Release = RELEASES[RELEASES.len() - 1];

/// The features of a new cluster, as name, minimum level of `metadata.version`, and feature level. If a
/// feature has several rows, the first one that matches applies.
const FEATURES: [(&str, i16, i16); 6] = [
    (feature::ELIGIBLE_LEADER_REPLICAS_VERSION, 26, 1),
    (feature::GROUP_VERSION, 22, 1),
    (feature::SHARE_VERSION, 31, 2),
    (feature::SHARE_VERSION, 28, 1),
    (feature::STREAMS_VERSION, 29, 1),
    (feature::TRANSACTION_VERSION, 24, 2),
];

impl Release {
    /// Returns the release with this level.
    #[must_use]
    pub fn of_level(level: i16) -> Option<Self> {
        RELEASES.into_iter().find(|known| known.level == level)
    }

    /// Finds a release by name. Accepts the name of a level (`4.3-IV0`). A version (`4.3`, `4.3.1`) stands
    /// for the last level of that version.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let exact = RELEASES.into_iter().find(|known| known.name == name);
        exact.or_else(|| {
            let end = name.match_indices('.').nth(1).map_or(name.len(), |(at, _)| at);
            let of_it = |known: &Self| known.name.split_once("-IV").is_some_and(|it| it.0 == &name[..end]);
            RELEASES.into_iter().rfind(of_it)
        })
    }

    /// Returns the features that Kafka finalizes when it formats a new cluster of this release, in Kafka's
    /// order.
    #[must_use]
    pub fn features(self) -> Vec<(String, i16)> {
        let rest = FEATURES.into_iter().filter(|(_, from, _)| *from <= self.level);
        let mut features = vec![(feature::METADATA_VERSION.to_owned(), self.level)];
        features.extend(rest.map(|(name, _, level)| (name.to_owned(), level)));
        features.dedup_by(|later, first| later.0 == first.0);
        features
    }

    /// True if a downgrade from `current` to this release loses no metadata: no level in between added
    /// records or fields.
    #[must_use]
    pub fn reachable_from(self, current: i16) -> bool {
        !RELEASES
            .iter()
            .any(|known| known.level > self.level && known.level <= current && known.changed_metadata_format)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compared by hand with `MetadataVersion` of Kafka 4.4.0.
    #[test]
    fn finds_releases_by_name() {
        let level = |name| Release::named(name).map(|it| it.level);
        let known = [("4.3", 30), ("4.3-IV0", 30), ("4.3.1", 30), ("4.4", 33), ("3.3", 7), ("4.0", 25)];
        assert!(known.iter().all(|(name, expected)| level(name) == Some(*expected)));
        assert!(["4.5", "4.1-IV7", "2.8", "foo", "", "4", "4.3-IV"].iter().all(|name| level(name).is_none()));
        assert!(RELEASES.iter().all(|it| Release::of_level(it.level) == Some(*it)));
        assert!(RELEASES.windows(2).all(|two| two[0].level + 1 == two[1].level));
        assert_eq!((LATEST.name, Release::of_level(34)), ("4.4-IV2", None));
    }

    #[test]
    fn returns_features_of_release() {
        let of = |name| {
            let features = Release::named(name).unwrap().features();
            features.iter().map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(of("3.9"), "metadata.version=21");
        assert_eq!(of("4.0-IV1"), "metadata.version=23 group.version=1");
        let before = "eligible.leader.replicas.version=1 group.version=1";
        let behind = "streams.version=1 transaction.version=2";
        assert!(!of("4.1").contains("share"));
        assert!(!of("4.2-IV0").contains("streams") && of("4.2-IV0").contains("share.version=1"));
        assert_eq!(of("4.2"), format!("metadata.version=29 {before} share.version=1 {behind}"));
        assert_eq!(of("4.3"), format!("metadata.version=30 {before} share.version=1 {behind}"));
        assert_eq!(of("4.4-IV0"), format!("metadata.version=31 {before} share.version=2 {behind}"));
        assert_eq!(of("4.4"), format!("metadata.version=33 {before} share.version=2 {behind}"));
    }
}
