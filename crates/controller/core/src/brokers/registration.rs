//! Handles BrokerRegistration, which a broker sends to the active controller at startup (KIP-631, KIP-858).
//!
//! The request's incarnation id tells whether it comes from the process that is already registered, in which
//! case it is a retry and keeps its broker epoch. For a new process, the controller takes these steps:
//!
//! 1. It refuses the request if another process still owns the broker id. Unlike Kafka, it also refuses a
//!    *replaced* machine: one whose id has since been registered with entirely different log directories, so
//!    that its own logs are out of date.
//! 2. It checks the log directory ids and the supported features.
//! 3. It removes the previous process from all ISRs and leaderships.
//! 4. It records the registration as fenced. The offset of that record becomes the broker epoch.

use ottla_codec::persisted::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};

use crate::{directories::is_reserved, partitions::AffectedPartitions, prelude::*};

/// Checks that a broker supports every finalized feature level.
///
/// # Errors
/// UNSUPPORTED_VERSION or INVALID_REGISTRATION. The message names the feature; the response has no field for
/// it, so the caller logs it.
pub fn check_features(image: &Image, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
    // Raft manages `kraft.version`, so the image has no level to compare with.
    let is_checked = |name: &str| name != feature::KRAFT_VERSION;
    let refuse = |level: i16, name: &str, wants: String| {
        let why = format!("it does not support finalized version {level} of {name}: {wants}");
        Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, why))
    };
    for feature in request.features.iter().filter(|feature| is_checked(&feature.name)) {
        let level = image.feature_level(&feature.name);
        let min = feature.min_supported_version;
        let max = feature.max_supported_version;
        if !(min..=max).contains(&level) {
            return refuse(level, &feature.name, format!("it supports {min} to {max}"));
        }
    }
    let lists_feature = |name: &str| request.features.iter().any(|feature| *feature.name == *name);
    if !lists_feature(feature::METADATA_VERSION) {
        let why = "it does not say which versions of metadata.version it supports";
        return Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, why));
    }
    // Only Ottla's brokers list this feature. A Kafka broker would not know that the topics which are
    // mirrored from another cluster are read-only.
    if !lists_feature(BrokerRegistration::MIRRORS)
        && let Some(topic) = ottla_mirror_state::stored::any_read_only_topic(image)
    {
        let why = format!(
            "it runs Kafka, which would write into the mirrored topic {topic}. Cut over with \
             kafka-cluster-mirrors --stop --drain first"
        );
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, why));
    }
    match image.features.iter().find(|(name, _)| is_checked(name) && !lists_feature(name)) {
        Some((name, level)) => refuse(level, name, "it does not know this feature".into()),
        None => Ok(()),
    }
}

impl DecisionBuilder<'_, '_> {
    /// Registers a broker. The response has the broker epoch, which the broker sends with all later requests.
    pub(crate) fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
    ) -> BrokerRegistrationResponse {
        let response = BrokerRegistrationResponse::default();
        match self.try_register(request) {
            Ok(epoch) => response.with_broker_epoch(epoch),
            Err(code) => response.with_error_code(code.0).with_broker_epoch(-1),
        }
    }

    /// Checks and records a registration. Returns the broker epoch.
    ///
    /// A broker id belongs to one process at a time. Another process gets it only after the first has lost
    /// its session or has begun a controlled shutdown.
    fn try_register(&mut self, request: &BrokerRegistrationRequest) -> Result<i64, ErrorCode> {
        let id = request.broker_id.0;
        if *request.cluster_id != *self.state.settings.cluster_id {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let existing = self.image().broker(id).cloned();
        let same_process =
            existing.as_ref().filter(|old| old.incarnation_id == request.incarnation_id).cloned();
        if let Some(old) = &existing
            && same_process.is_none()
            && self.keeps_its_id(old, request)
        {
            return Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        }
        if request.is_migrating_zk_broker {
            return Err(ErrorCode::BROKER_ID_NOT_REGISTERED);
        }
        if id < 0 || request.listeners.is_empty() {
            return Err(ErrorCode::INVALID_REGISTRATION);
        }
        self.check_dirs(request)?;
        check_features(self.image(), request).map_err(|error| error.code)?;
        if same_process.is_none() {
            // The previous process shut down cleanly if the request names its broker epoch (KIP-966).
            let previous = existing.as_ref().map(|old| old.epoch);
            self.remove_old_process(request, previous == Some(request.previous_broker_epoch));
        }
        let epoch = match &same_process {
            Some(old) => old.epoch,
            None => self.next_record_offset(),
        };
        let record = self.registration_record(request, epoch, same_process.as_deref());
        self.add(record);
        self.soft_state.start_session(id, epoch, self.ctx.now, self.state);
        Ok(epoch)
    }

    /// True if the existing registration keeps the broker id, so that `request` must be refused: either the
    /// registered process may still be running, or it is the replacement of the machine that sends `request`.
    ///
    /// A newly elected controller has not received heartbeats yet, so it cannot tell whether an unfenced
    /// broker is running. It takes the request for a restart only if the request lists one of the registered
    /// log directories, or is for the controller's own node. Otherwise, each controller election would let a
    /// replaced process take the id back.
    fn keeps_its_id(&self, old: &BrokerRegistration, request: &BrokerRegistrationRequest) -> bool {
        let is_own = old.id == self.state.settings.node_id;
        let has_old_dir = old.log_dirs.iter().any(|dir| request.log_dirs.contains(dir));
        let is_restart = is_own || has_old_dir || old.log_dirs.is_empty();
        let may_be_running = self.soft_state.has_session(old.id, old.epoch) || !(old.fenced || is_restart);
        // If the broker shares a node with the only controller, this metadata is on the sender's own machine,
        // so the sender cannot be an old machine that another one has replaced.
        let is_only_controller = is_own && self.image().controllers.keys().all(|id| *id == old.id);
        let is_replaced = !has_old_dir
            && !is_only_controller
            && self.state.replaced_dirs.has_any(old.id, &request.log_dirs);
        is_replaced || (may_be_running && !old.in_controlled_shutdown)
    }

    /// Checks that each log directory has a unique id, which no other broker has registered.
    fn check_dirs(&self, request: &BrokerRegistrationRequest) -> Result<(), ErrorCode> {
        let dirs = &request.log_dirs;
        if self.state.metadata_version() < levels::DIRECTORIES {
            return Ok(());
        }
        let has_duplicates = !crate::duplicates(dirs).is_empty();
        let others = self.image().brokers.values().filter(|broker| broker.id != request.broker_id.0);
        let has_foreign_dir = others.flat_map(|broker| &broker.log_dirs).any(|dir| dirs.contains(dir));
        if dirs.is_empty() || dirs.iter().any(|dir| is_reserved(*dir)) || has_duplicates || has_foreign_dir {
            return Err(ErrorCode::INVALID_REGISTRATION);
        }
        Ok(())
    }

    /// Removes the broker's previous process from all ISRs and from leadership. After an unclean shutdown,
    /// the broker may have lost records, so it is also removed from the eligible leader replicas (KIP-966).
    /// The same applies to its replicas in log directories that it no longer has, because they come back
    /// empty.
    fn remove_old_process(&mut self, request: &BrokerRegistrationRequest, was_clean_shutdown: bool) {
        let id = request.broker_id.0;
        let dirs = &request.log_dirs;
        let elr_enabled = self.state.elr_enabled();
        let is_gone = |dir| !is_reserved(dir) && !dirs.contains(&dir);
        let unclean = |partition: &Partition| {
            elr_enabled && (!was_clean_shutdown || partition.directory_of(id).is_some_and(is_gone))
        };
        let is_affected = |partition: &Partition| {
            partition.is_in_sync(id)
                || partition.leader == id
                || (partition.elr.contains(&id) && unclean(partition))
        };
        let affected = AffectedPartitions::removing(id, &is_affected);
        self.change_partitions(&AffectedPartitions { unclean: &unclean, ..affected });
    }

    /// Returns the registration record. The broker epoch is the offset of the first registration of this
    /// process.
    fn registration_record(
        &self,
        request: &BrokerRegistrationRequest,
        epoch: i64,
        same_process: Option<&BrokerRegistration>,
    ) -> RegisterBrokerRecord {
        let end_points = request.listeners.iter().map(|listener| BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
            ..Default::default()
        });
        let features = request.features.iter().map(|feature| BrokerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
            ..Default::default()
        });
        let records_dirs = self.state.metadata_version() >= levels::DIRECTORIES;
        RegisterBrokerRecord {
            broker_id: request.broker_id.0,
            incarnation_id: request.incarnation_id,
            broker_epoch: epoch,
            end_points: end_points.collect(),
            features: features.collect(),
            rack: request.rack.clone(),
            // A retry by the same process keeps the registered state. A new process begins fenced.
            fenced: same_process.is_none_or(|old| old.fenced),
            in_controlled_shutdown: same_process.is_some_and(|old| old.in_controlled_shutdown),
            log_dirs: if records_dirs { request.log_dirs.clone() } else { Vec::new() },
            cordoned_log_dirs: same_process.and_then(|old| old.cordoned_log_dirs.clone()),
            ..Default::default()
        }
    }

    /// Returns the offset that the next record of this decision will get.
    pub(crate) fn next_record_offset(&self) -> i64 {
        self.state.next_offset() + i64::try_from(self.records.len()).expect("a decision has few records")
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        messages::broker_registration_request::Feature, persisted::metadata::FeatureLevelRecord,
    };
    use ottla_metadata::MetadataEntry;

    use super::*;

    fn refusal(finalized: &[(&str, i16)], supported: &[(&str, i16, i16)]) -> Option<(ErrorCode, String)> {
        let mut image = Image::new();
        for (name, feature_level) in finalized {
            let name = name.to_string().into();
            let record = FeatureLevelRecord { name, feature_level: *feature_level, ..Default::default() };
            image.apply(&MetadataEntry::at_level(record, 30));
        }
        let feature = |(name, min, max): &(&str, i16, i16)| {
            let name = ottla_codec::StrBytes::from_string((*name).to_owned());
            Feature::default()
                .with_name(name)
                .with_min_supported_version(*min)
                .with_max_supported_version(*max)
        };
        let request =
            BrokerRegistrationRequest::default().with_features(supported.iter().map(feature).collect());
        let error = check_features(&image, &request).err()?;
        Some((error.code, error.message.unwrap_or_default().into_owned()))
    }

    #[test]
    fn refuses_broker_when_it_lacks_a_finalized_level() {
        let mv = feature::METADATA_VERSION;
        let old = (mv, 7, 30);
        assert_eq!(refusal(&[(mv, 30)], &[old, ("kraft.version", 0, 1), ("share.version", 0, 1)]), None);
        let words = "it does not support finalized version 33 of metadata.version: it supports 7 to 30";
        assert_eq!(refusal(&[(mv, 33)], &[old]), Some((ErrorCode::UNSUPPORTED_VERSION, words.into())));
        let words = "it does not support finalized version 1 of group.version: it does not know this feature";
        let unknown = refusal(&[(mv, 30), ("group.version", 1)], &[old]);
        assert_eq!(unknown, Some((ErrorCode::UNSUPPORTED_VERSION, words.into())));
        let words = "it does not say which versions of metadata.version it supports";
        let nothing = refusal(&[(mv, 30)], &[("group.version", 0, 1)]);
        assert_eq!(nothing, Some((ErrorCode::INVALID_REGISTRATION, words.into())));
    }
}
