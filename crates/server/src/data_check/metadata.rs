//! Checks this node's copy of the metadata: feature levels, voters and dynamic configs.

use std::{path::Path, sync::Arc};

use ottla_config::{BrokerConfig, Status, table};
use ottla_controller_core::{RELEASES, Release, supported_features};
use ottla_metadata::{FeatureRange, Image, feature, records};
use ottla_raft::{Membership, RaftError, checkpoint};
use ottla_records::Batch;
use ottla_storage::inspect;
use ottla_types::{METADATA_TOPIC, Offset, TopicPartition};

use super::{
    Findings,
    corruption::{self, SegmentTail},
};
use crate::{dynamic_configs, quorum::initial_voters::is_only_voter};

/// The state that results from replaying the metadata records read so far.
#[derive(Default)]
struct ReplayedMetadata {
    image: Image,
    quorum: Membership,
    /// First offset that was not read.
    end: Offset,
    /// The end offset of the snapshot, if it lies within a batch.
    end_within_batch: Option<Offset>,
}

/// Checks the metadata, as far as it can be read. Returns the configuration with the dynamic configs applied,
/// and the metadata.
pub(super) fn check(static_config: &BrokerConfig, findings: &mut Findings) -> (BrokerConfig, Image) {
    let name = TopicPartition::new(METADATA_TOPIC, 0).to_string();
    let dir = Path::new(&static_config.dirs.metadata_log_dir).join(name);
    let mut replayed = ReplayedMetadata::default();
    let read =
        replayed.read(&dir, &mut findings.errors).map_err(|error| format!("{}: {error}", dir.display()));
    let tail = findings.ok_or_record(read);
    if tail == Some(SegmentTail::Clean)
        && replayed.end == 0
        && is_only_voter(static_config)
        && has_partitions(static_config)
    {
        findings.errors.push(format!(
            "The metadata log in {} is missing or empty, so startup would rename all partitions as strays. \
             Restore or mount it",
            dir.display()
        ));
    }
    if tail == Some(SegmentTail::Torn) {
        findings.warnings.push(format!(
            "The metadata in {} was checked only up to offset {}, because no intact batch follows. If the \
             node runs, repeat the check. Otherwise, copy the directory first: startup truncates the rest",
            dir.display(),
            replayed.end
        ));
    }
    if static_config.is_controller
        && let Some(offset) = replayed.end_within_batch
    {
        findings.errors.push(format!("{}: {}", dir.display(), RaftError::SnapshotWithinBatch { offset }));
    }
    let ReplayedMetadata { image, quorum, end, .. } = &replayed;
    findings.errors.extend(unsupported_features(image));
    let level = image.feature_level(feature::METADATA_VERSION);
    findings.is_from_kafka_3 = Release::named("3.9").is_some_and(|last| (1..=last.level).contains(&level));
    if static_config.is_controller && *end > 0 {
        findings.warnings.extend(quorum_warning(static_config, quorum));
    }
    findings.errors.extend(dynamic_configs::refusals(&Arc::new(static_config.clone()), image));
    findings.warnings.extend(dynamic_configs::outdated(&Image::new(), image, usize::MAX));
    let mut current = static_config
        .with_dynamic_configs(image.configs.broker_default(), image.configs.broker(static_config.node_id));
    // These settings were already reported as errors by `refusals` above.
    current
        .violations
        .retain(|rule| table::find_broker(rule.key).is_none_or(|it| it.status != Status::Unsupported));
    findings.warnings.extend(dynamic_configs::without_effect(&current, static_config));
    (current, replayed.image)
}

/// True if a log directory has a partition of a topic.
fn has_partitions(config: &BrokerConfig) -> bool {
    let lists = config.dirs.log_dirs.iter().filter_map(|dir| inspect::list_logs(Path::new(dir)).ok());
    lists.flatten().any(|log| &*log.topic != METADATA_TOPIC)
}

impl ReplayedMetadata {
    /// Reads the newest snapshot and the records after it. Stops at the first corruption and adds it to
    /// `errors`.
    fn read(&mut self, dir: &Path, errors: &mut Vec<String>) -> Result<SegmentTail, RaftError> {
        if let Some(id) = checkpoint::newest(dir)? {
            checkpoint::read(dir, id)?.iter().try_for_each(|batch| self.apply(batch))?;
            self.end = id.end_offset;
        }
        let segments = inspect::list_segments(dir)?;
        let first = segments.iter().rposition(|segment| segment.base <= self.end).unwrap_or(0);
        let mut tail = SegmentTail::Clean;
        for (at, segment) in segments.iter().enumerate().skip(first) {
            let mut applied = Ok(());
            tail = corruption::read(segment, at + 1 == segments.len(), &mut |batch| {
                if applied.is_ok() {
                    applied = self.apply_log_batch(&batch);
                }
            })?;
            applied?;
            if let SegmentTail::Corrupt(position) = tail {
                errors.push(corruption::describe(segment, position));
                break;
            }
        }
        Ok(tail)
    }

    /// Applies a batch of the log, unless the snapshot already covers it.
    fn apply_log_batch(&mut self, batch: &Batch) -> Result<(), RaftError> {
        let header = &batch.header;
        if header.base_offset > self.end {
            return Err(RaftError::Gap { from: self.end, to: header.base_offset });
        }
        if header.next_offset() > self.end {
            if header.base_offset < self.end {
                self.end_within_batch = Some(self.end);
            }
            self.apply(batch)?;
            self.end = header.next_offset();
        }
        Ok(())
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), RaftError> {
        let invalid = |why| RaftError::InvalidRecords { offset: batch.header.base_offset, why };
        for entry in records::decode(batch, batch.header.partition_leader_epoch).map_err(invalid)? {
            self.image.apply(&entry);
        }
        self.quorum.apply_batch(batch).map_err(invalid)
    }
}

/// Returns a line for each feature level with which this node could not register.
fn unsupported_features(image: &Image) -> Vec<String> {
    let supported = supported_features();
    let problem = |(name, level): (&str, i16)| {
        let range = supported.iter().find(|range| *range.name == *name);
        let remedy = match range {
            Some(FeatureRange { min, max, .. }) if (*min..=*max).contains(&level) => return None,
            Some(range) if name == feature::METADATA_VERSION && level < range.min => {
                let oldest = RELEASES[0].name;
                format!(
                    "While Kafka runs, raise it at least with kafka-features.sh upgrade --metadata {oldest}"
                )
            }
            _ => "Use a newer version of Ottla, or lower the level with kafka-features.sh".to_owned(),
        };
        Some(format!("The cluster has {name}={level}, which this version does not support. {remedy}"))
    };
    image.features.iter().filter_map(problem).collect()
}

/// Returns a warning if moving this controller from Kafka to Ottla takes more than its own restart.
fn quorum_warning(config: &BrokerConfig, quorum: &Membership) -> Option<String> {
    let voters = if quorum.kraft_version == 0 { config.quorum.voters.len() } else { quorum.voters.len() };
    (voters > 1).then(|| {
        format!(
            "The quorum has {voters} voters, and controllers of Kafka and Ottla cannot share it. To change \
             the program, stop all controllers before you start the first (docs/migration.md)"
        )
    })
}
