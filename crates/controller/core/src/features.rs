//! UpdateFeatures: raises finalized levels, and lowers them where no metadata is lost (KIP-584, KIP-778,
//! KIP-1022).

use ottla_codec::messages::{
    update_features_request::FeatureUpdateKey, update_features_response::UpdatableFeatureResult,
};
use ottla_metadata::FeatureRange;

use crate::{
    LATEST, MIN_RELEASE_FOR_ELR, RELEASES, Release, bootstrap::MIN_ISR, configs::config_record,
    members::clear_elr, prelude::*, releases::MIN_RELEASE_FOR_DYNAMIC_QUORUM, settings::supported_features,
};

// Upgrade types of the request (KIP-584).
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

impl DecisionBuilder<'_, '_> {
    /// Checks all updates, then records them together. If one check fails, no feature changes.
    pub(crate) fn update_features(
        &mut self,
        request: &UpdateFeaturesRequest,
        kraft_version: i16,
    ) -> UpdateFeaturesResponse {
        let mut response = UpdateFeaturesResponse::default().with_error_message(None);
        let mut proposed: BTreeMap<&str, i16> = self.state.image.features.iter().collect();
        let updates = request.feature_updates.iter();
        proposed.extend(updates.map(|update| (update.feature.as_str(), update.max_version_level)));
        let mut records = Vec::new();
        let mut checked = BTreeSet::new();
        for update in &request.feature_updates {
            let level = update.max_version_level;
            let is_raft = *update.feature == *feature::KRAFT_VERSION;
            let check_result = if !checked.insert((update.feature.as_str(), level, update.upgrade_type)) {
                // Each check scans all nodes, so a repeated update is not checked again.
                Ok(())
            } else if is_raft {
                self.check_kraft_version_update(update, kraft_version, request.validate_only, &proposed)
            } else {
                self.check_feature_update(&update.feature, level, update.upgrade_type, &proposed)
            };
            if let Err(error) = check_result {
                let why = error.message.as_deref().unwrap_or_default();
                let why = format!(
                    "The update failed for all features since the following feature had an error: {why}"
                );
                return response.with_error_code(error.code.0).with_error_message(Some(wire(&why)));
            }
            // Raft records the level of `kraft.version` in its own part of the log.
            if !is_raft {
                let name = update.feature.clone();
                let record = FeatureLevelRecord { name, feature_level: level, ..Default::default() };
                records.push(self.state.entry(record));
            }
        }
        let enables_elr =
            |name: &str, level: i16| *name == *feature::ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0;
        if request.feature_updates.iter().any(|update| enables_elr(&update.feature, update.max_version_level))
        {
            // The records for `min.insync.replicas` go before the one that enables eligible leader
            // replicas.
            let mut pinned = self.pin_min_isr();
            pinned.append(&mut records);
            records = pinned;
            if self.has_outdated_elr() {
                // The empty name stands for all topics.
                records.extend(clear_elr(self.state, ""));
            }
        }
        if !request.validate_only {
            self.records.append(&mut records);
        }
        let success_result = |update: &FeatureUpdateKey| {
            // On success, Kafka returns the message "NONE" rather than null.
            UpdatableFeatureResult::default()
                .with_feature(update.feature.clone())
                .with_error_message(Some(wire("NONE")))
        };
        response.results = request.feature_updates.iter().map(success_result).collect();
        response
    }

    /// Checks the rules that hold for every feature.
    fn check_update(&self, name: &str, level: i16, upgrade_type: i8, current: i16) -> Result<(), ApiError> {
        let refuse = |why: &str| refused(name, level, why);
        if ![UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE].contains(&upgrade_type) {
            return refuse("The controller does not support the given upgrade type.");
        }
        if level < 0 {
            return refuse("A feature version cannot be less than 0.");
        }
        if let Some(why) = self.explain_unsupported(name, level) {
            return refuse(&why);
        }
        if level < current && upgrade_type == UPGRADE {
            return refuse(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                 unsafe downgrade.",
            );
        }
        if level > current && upgrade_type != UPGRADE {
            return refuse("Can't downgrade to a newer version.");
        }
        Ok(())
    }

    /// Checks a change of `kraft.version`. Raft makes the change; the level can only go up.
    fn check_kraft_version_update(
        &self,
        update: &FeatureUpdateKey,
        current: i16,
        validate_only: bool,
        proposed: &BTreeMap<&str, i16>,
    ) -> Result<(), ApiError> {
        let level = update.max_version_level;
        check_dynamic_quorum(level, current, proposed)?;
        self.check_update(feature::KRAFT_VERSION, level, update.upgrade_type, current)?;
        if level < current {
            return refused(feature::KRAFT_VERSION, level, "Can't downgrade the version of this feature.");
        }
        if level > current && !validate_only {
            // The caller did not know that this node leads the quorum. When the caller retries, raft raises
            // the level first.
            let why = "The quorum has not upgraded kraft.version yet. Retry the request.";
            return Err(ApiError::new(ErrorCode::NOT_CONTROLLER, why));
        }
        Ok(())
    }

    /// Checks one update. `proposed` has the levels after the whole request, because features depend on each
    /// other.
    fn check_feature_update(
        &self,
        name: &str,
        level: i16,
        upgrade_type: i8,
        proposed: &BTreeMap<&str, i16>,
    ) -> Result<(), ApiError> {
        let refuse = |why: &str| refused(name, level, why);
        let current = self.image().feature_level(name);
        self.check_update(name, level, upgrade_type, current)?;
        if *name == *feature::METADATA_VERSION {
            return check_metadata_version(current, level, upgrade_type == UNSAFE_DOWNGRADE);
        }
        if supported_features().iter().all(|known| *known.name != *name) {
            return refuse(&format!("Feature {name} not found."));
        }
        let Release { level: needed, name: needed_name, .. } = MIN_RELEASE_FOR_ELR;
        if *name == *feature::ELIGIBLE_LEADER_REPLICAS_VERSION
            && level > 0
            && proposed.get(feature::METADATA_VERSION).is_none_or(|level| *level < needed)
        {
            return refuse(&format!(
                "{name} could not be set to {level} because it depends on metadata.version={needed} ({needed_name})"
            ));
        }
        Ok(())
    }

    /// Explains which node does not support this level; `None` if all nodes do.
    fn explain_unsupported(&self, name: &str, level: i16) -> Option<String> {
        let own = self.state.settings.node_id;
        if let Some(why) =
            unsupported_reason(&format!("Local controller {own}"), &supported_features(), name, level)
        {
            return Some(why);
        }
        let brokers = self.image().brokers.values();
        let broker =
            brokers.map(|it| unsupported_reason(&format!("Broker {}", it.id), &it.features, name, level));
        let broker = broker.flatten().next();
        if broker.is_some() || self.state.metadata_version() < levels::CONTROLLER_REGISTRATION {
            return broker;
        }
        let controllers = self.image().controllers.values().filter(|it| it.id != own);
        let controller = controllers
            .map(|it| unsupported_reason(&format!("Controller {}", it.id), &it.features, name, level));
        controller.flatten().next().or_else(|| self.explain_unregistered_voter())
    }

    /// Returns an error text for a static voter that has not registered. The supported features of such a
    /// voter are unknown.
    fn explain_unregistered_voter(&self) -> Option<String> {
        let voters = &self.state.settings.config.quorum.voters;
        let mut ids = voters.iter().map(|voter| voter.id);
        let own = self.state.settings.node_id;
        let unknown = ids.find(|id| *id != own && !self.image().controllers.contains_key(id))?;
        Some(format!("controller {unknown} has not registered, and may not support this feature"))
    }

    /// True if partitions still list eligible leader replicas from before the feature was disabled. Those
    /// lists are stale, because the leaders may since have committed records that these replicas lack.
    fn has_outdated_elr(&self) -> bool {
        let mut partitions = self.image().topics.iter().flat_map(|topic| topic.iter());
        !self.state.elr_enabled()
            && partitions.any(|(_, it)| !it.elr.is_empty() || !it.last_known_elr.is_empty())
    }

    /// Moves `min.insync.replicas` to the cluster level. Eligible leader replicas need the same minimum on
    /// all brokers (KIP-966).
    fn pin_min_isr(&self) -> Vec<MetadataEntry> {
        let configs = &self.image().configs;
        let record = |resource: &ConfigResource, value: Option<&str>| {
            self.state.entry(config_record(resource, MIN_ISR, value))
        };
        let mut records = Vec::new();
        if !configs.broker_default().contains_key(MIN_ISR) {
            let fixed = self.state.settings.config.topic_defaults.min_insync_replicas;
            records.push(record(&ConfigResource::broker_default(), Some(&fixed.to_string())));
        }
        let is_single_broker =
            |resource: &ConfigResource| resource.kind == ResourceType::BROKER && !resource.name.is_empty();
        let set = configs
            .iter()
            .filter(|(resource, values)| is_single_broker(resource) && values.contains_key(MIN_ISR));
        records.extend(set.map(|(resource, _)| record(resource, None)));
        records
    }
}

/// Refuses a dynamic quorum while `metadata.version` still allows a downgrade to a Kafka release that cannot
/// read its records. Kafka 3.9 has this rule, but Kafka 4.4 lacks it.
fn check_dynamic_quorum(level: i16, current: i16, proposed: &BTreeMap<&str, i16>) -> Result<(), ApiError> {
    let Release { level: needed, name, .. } = MIN_RELEASE_FOR_DYNAMIC_QUORUM;
    let is_old = proposed.get(feature::METADATA_VERSION).is_some_and(|level| *level < needed);
    if is_old && current == 0 && level == 1 {
        let why = format!(
            "It depends on metadata.version={needed} ({name}), and rules out a downgrade to Kafka before \
             3.9. To accept that, run kafka-features.sh upgrade --release-version 3.9"
        );
        return refused(feature::KRAFT_VERSION, level, &why);
    }
    Ok(())
}

/// Returns Kafka's error for a feature update that is not allowed.
fn refused(name: &str, level: i16, why: &str) -> Result<(), ApiError> {
    let why = format!("Invalid update version {level} for feature {name}. {why}");
    Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, why))
}

/// Explains why a node does not support a level; `None` if it does. A node that does not list a feature
/// supports only level 0.
fn unsupported_reason(who: &str, features: &[FeatureRange], name: &str, level: i16) -> Option<String> {
    let range = features.iter().find(|range| *range.name == *name);
    let (min, max) = range.map_or((0, 0), |range| (range.min, range.max));
    if (min..=max).contains(&level) {
        return None;
    }
    Some(match max {
        0 => format!("{who} does not support this feature."),
        max if max == min => format!("{who} only supports versions {min}"),
        max => format!("{who} only supports versions {min}-{max}"),
    })
}

/// Allows a downgrade only if no level in between added records or fields to the log.
fn check_metadata_version(current: i16, level: i16, unsafely: bool) -> Result<(), ApiError> {
    let refuse = |why: String| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, why));
    let Some(release) = Release::of_level(level) else {
        return refuse(format!(
            "Invalid metadata.version {level}. Valid versions are from {} to {}.",
            RELEASES[0].level, LATEST.level
        ));
    };
    if !release.reachable_from(current) {
        let why = if unsafely {
            "Unsafe metadata downgrade is not supported in this version."
        } else {
            "Refusing to perform the requested downgrade because it might delete metadata information."
        };
        return refuse(format!("Unsupported metadata.version downgrade from {current} to {level}. {why}"));
    }
    Ok(())
}
