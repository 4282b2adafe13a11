//! Decides when a node that has just started may begin to authorize requests with the ACLs in its metadata.
//!
//! A node builds its metadata image by replaying the metadata log, so an early image may lack ACLs. Until
//! [`AclReadiness::is_complete`] is true, the authorizer therefore allows only super users. The ACLs count as
//! complete once the image has a `metadata.version` and one of these has happened:
//!
//! - The image contains the controller registration that this process sent after startup. A new controller
//!   waits for this, because it would otherwise mistake the beginning of the log for a cluster without ACLs.
//! - The caller knows that the image is up to date, because this node has become the active controller or its
//!   broker has registered, and calls [`AclReadiness::mark_caught_up`].
//! - The very first image already has a `metadata.version`, which means that the node has restarted with its
//!   own copy of the log. It uses those ACLs immediately, because controllers that are not super users could
//!   otherwise not authorize each other's requests to elect a leader.
//! - The `metadata.version` predates controller registrations, so there is nothing to wait for.

use ottla_metadata::{Image, feature::METADATA_VERSION};

/// Level of `metadata.version` from which controllers register (3.7-IV0, KIP-919).
const CONTROLLER_REGISTRATION: i16 = 15;

/// Tracks whether a node has loaded all ACLs since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct AclReadiness {
    /// True once the node's images contain all ACLs. `None` before the first image.
    knows_acls: Option<bool>,
}

impl AclReadiness {
    /// Records the next image. `is_registered` is true if the image contains the controller registration of
    /// the current process. That proves the node has caught up, because the registration follows all records
    /// that were committed before startup.
    pub fn observe(&mut self, image: &Image, is_registered: bool) {
        let level = image.feature_level(METADATA_VERSION);
        // Old metadata versions have no controller registration to wait for, so their first record has to
        // suffice.
        let is_old = (1..CONTROLLER_REGISTRATION).contains(&level);
        // If the very first image already has a metadata version, the node has restarted with its own log.
        self.knows_acls = Some(self.knows_acls.unwrap_or(level > 0) || is_old || is_registered);
    }

    /// Records that the latest image contains everything that was committed before this process started.
    pub fn mark_caught_up(&mut self) {
        self.knows_acls = Some(true);
    }

    /// True if the authorizer may use the ACLs of the latest image.
    #[must_use]
    pub fn is_complete(&self, image: &Image) -> bool {
        // The first leader of a new cluster counts as caught up before it has written the bootstrap records,
        // so wait for those too.
        self.knows_acls == Some(true) && image.feature_level(METADATA_VERSION) > 0
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::FeatureLevelRecord;
    use ottla_metadata::MetadataEntry;

    use super::*;

    /// Returns an image with this `metadata.version`. Level 0 stands for an empty log.
    fn image(level: i16) -> Image {
        let mut image = Image::new();
        if level > 0 {
            let version = FeatureLevelRecord::default().with_name(METADATA_VERSION.into());
            image.apply(&MetadataEntry::at_level(version.with_feature_level(level), i16::MAX));
        }
        image
    }

    /// Returns `is_complete` after each image. A step is a `metadata.version` level and the value of
    /// `is_registered`.
    fn decisions<const N: usize>(steps: [(i16, bool); N]) -> [bool; N] {
        let mut completeness = AclReadiness::default();
        steps.map(|(level, is_registered)| {
            let image = image(level);
            completeness.observe(&image, is_registered);
            completeness.is_complete(&image)
        })
    }

    #[test]
    fn waits_for_registration_when_log_was_empty() {
        let steps = [(0, false), (25, false), (25, true), (25, false)];
        assert_eq!(decisions(steps), [false, false, true, true]);
    }

    #[test]
    fn uses_own_log_when_node_restarts() {
        assert_eq!(decisions([(25, false)]), [true]);
    }

    #[test]
    fn needs_no_registration_when_version_has_none() {
        assert_eq!(decisions([(0, false), (CONTROLLER_REGISTRATION - 1, false)]), [false, true]);
        assert_eq!(decisions([(0, false), (CONTROLLER_REGISTRATION, false)]), [false, false]);
    }

    #[test]
    fn waits_for_first_record_when_first_leader_has_caught_up() {
        let mut completeness = AclReadiness::default();
        completeness.observe(&image(0), false);
        completeness.mark_caught_up();
        assert!(!completeness.is_complete(&image(0)));
        completeness.observe(&image(25), false);
        assert!(completeness.is_complete(&image(25)));
    }
}
