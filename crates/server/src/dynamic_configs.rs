//! Reads this node's dynamic configs (KIP-226) from its local copy of the metadata log, because the listeners
//! need them at startup, before any controller can be reached. Also reports dynamic configs that are
//! unsupported, outdated or without effect.

use std::{collections::BTreeMap, sync::Arc};

use ottla_config::{
    BrokerConfig, BrokerResource, Value, check_tiering_is_on, inherited_refusals, outdated, table,
};
use ottla_metadata::{Configs, Image, ResourceType};
use ottla_raft::{MetadataLog as _, RaftError, SegmentLog, checkpoint};
use tracing::{error, warn};

/// Returns the static configuration `static_config` with the dynamic configs that `log` has for this node.
///
/// The last records of the log may be uncommitted. If the controllers replace them, this node picks up the
/// change later.
pub(crate) fn apply(static_config: &BrokerConfig, log: &SegmentLog) -> BrokerConfig {
    let mut configs = Configs::default();
    if let Err(error) = read(log, &mut configs) {
        // A warning is enough, because the code that replays the log later repairs it or reports the
        // corruption.
        warn!(
            "Some dynamic values take effect late, because the metadata log cannot be read: {}",
            error.problem()
        );
    }
    let cluster = configs.broker_default();
    let own = configs.broker(static_config.node_id);
    if cluster.is_empty() && own.is_empty() {
        return static_config.clone();
    }
    let config = static_config.with_dynamic_configs(cluster, own);
    report(&config, static_config);
    config
}

/// Rejects metadata with configs that only Kafka can honor, such as plug-ins. A broker without tiered storage
/// also rejects tiered topics, whereas a controller accepts them because it serves no records.
///
/// `image` must have caught up with the controllers, because a stale image could contain a config that has
/// since been deleted.
pub(crate) fn check(config: &Arc<BrokerConfig>, image: &Image) -> Result<(), String> {
    refusals(config, image).into_iter().next().map_or(Ok(()), Err)
}

/// Returns all the reasons for which [`check`] fails, one line each.
pub(crate) fn refusals(config: &Arc<BrokerConfig>, image: &Image) -> Vec<String> {
    let own = image.configs.broker(config.node_id);
    let defaults = image.configs.broker_default();
    // A controller ignores unusable cluster-wide defaults, because it must be able to start so that an
    // operator can correct them.
    let inherited = defaults.iter().filter(|(name, _)| config.is_broker && !own.contains_key(*name));
    let unusable = own.iter().chain(inherited).filter_map(|(name, text)| check_placeholder(name, text).err());
    let current = config.reconfigure(defaults, own);
    let topics = image.topics.iter().map(|topic| (&*topic.name, &**image.topic_config(&topic.name)));
    let topics = config.is_broker.then_some(topics).into_iter().flatten();
    unusable.chain(inherited_refusals(&current.layers, topics)).collect()
}

/// Rejects a value that is valid only after Kafka has resolved its placeholder. Ignoring such a value could
/// shorten the retention, or open a listener.
fn check_placeholder(name: &str, text: &str) -> Result<(), String> {
    let is_invalid =
        table::find_broker(name).is_some_and(|key| key.is_dynamic() && Value::parse(key, text).is_err());
    if is_invalid && text.contains("${") {
        return Err(format!(
            "The dynamic value of {name} has a placeholder. Set the value itself with kafka-configs, through \
             a broker or a controller that still runs"
        ));
    }
    Ok(())
}

/// Logs the topics that became tiered since the image `before`, if this broker has no remote storage.
///
/// The broker keeps running, because otherwise a client could stop it by making a topic tiered. No record is
/// hidden as a result: the broker's replicas ignore the local retention, and a follower that lacks remote
/// records never joins the ISR.
pub(crate) fn report_missing_store(config: &BrokerConfig, before: &Image, image: &Image) {
    for problem in missing_store(config, before, image) {
        error!("{problem}");
    }
}

/// Returns the lines of [`report_missing_store`].
fn missing_store(config: &BrokerConfig, before: &Image, image: &Image) -> Vec<String> {
    if !config.is_broker || Arc::ptr_eq(&before.configs, &image.configs) {
        return Vec::new();
    }
    let topics = image.configs.iter().filter(|(resource, _)| resource.kind == ResourceType::TOPIC);
    let new = topics.filter_map(|(topic, values)| {
        let problem = check_tiering_is_on(&config.layers, &topic.name, values).err()?;
        check_tiering_is_on(&config.layers, &topic.name, before.configs.get(topic)).is_ok().then_some(problem)
    });
    new.collect()
}

/// Logs the stored configs that this version would reject, unless the image `before` already had them.
pub(crate) fn report_outdated(before: &Image, image: &Image) {
    for line in outdated(before, image, 1) {
        warn!("{line}");
    }
}

/// Returns the lines of [`report_outdated`]. Each names at most `max_names` resources, and counts the others.
pub(crate) fn outdated(before: &Image, image: &Image, max_names: usize) -> Vec<String> {
    if Arc::ptr_eq(&before.configs, &image.configs) {
        return Vec::new();
    }
    // Thousands of topics may have the same problem with a config, so they share one line.
    let mut resources_by_problem: BTreeMap<(&str, String), Vec<String>> = BTreeMap::new();
    for (resource, values) in image.configs.iter() {
        let old = before.configs.get(resource);
        if Arc::ptr_eq(old, values) {
            continue;
        }
        for (key, text) in values.iter().filter(|(key, text)| old.get(*key) != Some(*text)) {
            // Of the unknown broker configs, only removed ones are reported, because the others may belong to
            // plug-ins.
            let of_broker = |which| match table::removed(key) {
                Some(reason) => Some(format!("it is ignored ({reason})")),
                None => outdated::broker_problem(key, text, which).map(str::to_owned),
            };
            let (kind, problem) = match resource.kind {
                ResourceType::TOPIC => ("topic ", outdated::topic_problem(key, text)),
                ResourceType::BROKER if resource.name.is_empty() => {
                    ("all brokers", of_broker(BrokerResource::Default))
                }
                ResourceType::BROKER => ("broker ", of_broker(BrokerResource::One)),
                _ => break,
            };
            if let Some(problem) = problem {
                resources_by_problem
                    .entry((key, problem))
                    .or_default()
                    .push(format!("{kind}{}", resource.name));
            }
        }
    }
    let mut lines = Vec::new();
    for ((key, problem), all) in resources_by_problem {
        let (named, others) = all.split_at(max_names.min(all.len()));
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let names = named.join(", ") + &others;
        lines.push(format!(
            "The stored value of {key} for {names} is outdated: {problem}. Change or delete it"
        ));
    }
    lines
}

/// Returns a line for each dynamic config in `config` that has no effect, unless `before` already had it.
pub(crate) fn without_effect(config: &BrokerConfig, before: &BrokerConfig) -> Vec<String> {
    let unfilled = config
        .layers
        .placeholder_errors()
        .iter()
        .filter(|it| !before.layers.placeholder_errors().contains(it));
    let unfilled = unfilled
        .map(|problem| format!("{problem}. Correct the dynamic value, or the source of its config provider"));
    let broken = config.violations.iter().filter(|rule| !before.violations.contains(rule)).map(|rule| {
        format!(
            "The dynamic value of {} has no effect: {}. To fix it, {}",
            rule.key, rule.problem, rule.remedy
        )
    });
    unfilled.chain(broken).collect()
}

/// Logs the dynamic configs without effect and the warnings about open listeners in `config`, unless `before`
/// already had them.
pub(crate) fn report(config: &BrokerConfig, before: &BrokerConfig) {
    for line in without_effect(config, before) {
        error!("{line}");
    }
    let known = before.sasl.warnings();
    for warning in config.sasl.warnings().iter().filter(|warning| !known.contains(warning)) {
        warn!("{warning}");
    }
}

/// True if the cluster has eligible leader replicas (KIP-966).
pub(crate) fn has_elr(image: &Image) -> bool {
    image.feature_level(ottla_metadata::feature::ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
}

/// Warns if enabling eligible leader replicas has lowered this broker's `min.insync.replicas`. As in Kafka,
/// the controller's value then becomes the cluster-wide one, and it can be lower because the controller does
/// not know the brokers' configuration files.
pub(crate) fn report_lower_minimum(config: &BrokerConfig, before: &BrokerConfig) {
    let old = before.topic_defaults.min_insync_replicas;
    let new = config.topic_defaults.min_insync_replicas;
    if config.is_broker && new < old {
        warn!(
            "This broker's min.insync.replicas falls from {old} to {new}, because eligible leader replicas use \
             one value for the whole cluster. To raise it, run: kafka-configs --alter --entity-type brokers \
             --entity-default --add-config min.insync.replicas={old}"
        );
    }
}

/// Reads the newest snapshot and the records after it.
fn read(log: &SegmentLog, configs: &mut Configs) -> Result<(), RaftError> {
    let dir = log.path();
    let mut next = log.start();
    let mut apply = |batch: &ottla_records::Batch| {
        let invalid = |why| RaftError::InvalidRecords { offset: batch.header.base_offset, why };
        configs.apply_broker_configs(batch).map_err(invalid)
    };
    if let Some(id) = checkpoint::newest(&dir)? {
        checkpoint::read(&dir, id)?.iter().try_for_each(&mut apply)?;
        next = next.max(id.end_offset);
    }
    log.read(next, &mut |batch| apply(&batch))
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        StrBytes,
        persisted::metadata::{ConfigRecord, TopicRecord},
    };
    use ottla_config::load;
    use ottla_metadata::{MetadataEntry, records::encode};
    use ottla_raft::{Membership, SnapshotId};
    use ottla_records::Batch;
    use ottla_storage::{DirOptions, LogConfig, LogDir, MetaProperties};
    use ottla_types::{Millis, SystemClock};

    use super::*;

    fn set(broker: &str, name: &'static str, value: &str) -> MetadataEntry {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let record = ConfigRecord {
            resource_type: ResourceType::BROKER.0,
            resource_name: text(broker),
            name: name.into(),
            value: Some(text(value)),
            ..Default::default()
        };
        MetadataEntry::at_level(record, i16::MAX)
    }

    /// Returns an image with the tiered topic `t`.
    fn tiered() -> Image {
        let mut image = Image::new();
        let topic = TopicRecord::default().with_name("t".into()).with_topic_id(uuid::Uuid::from_u128(7));
        let enable = ConfigRecord::default()
            .with_resource_type(ResourceType::TOPIC.0)
            .with_resource_name("t".into())
            .with_name("remote.storage.enable".into())
            .with_value(Some("true".into()));
        image.apply(&MetadataEntry::at_level(topic, i16::MAX));
        image.apply(&MetadataEntry::at_level(enable, i16::MAX));
        image
    }

    #[test]
    fn names_a_topic_once_when_it_becomes_tiered() {
        let first = tiered();
        let mut later = tiered();
        later.apply(&set("", "log.retention.ms", "7"));
        let config = load(&Default::default()).expect("valid").broker;
        let problems = missing_store(&config, &Image::new(), &first);
        assert!(matches!(&problems[..], [one] if one.starts_with("Topic t has")), "{problems:?}");
        assert!(missing_store(&config, &first, &later).is_empty());
    }

    #[test]
    fn refuses_only_plug_ins_when_the_node_is_no_broker() {
        let both = Arc::new(load(&Default::default()).expect("valid").broker);
        let controller = Arc::new(BrokerConfig { is_broker: false, ..BrokerConfig::clone(&both) });
        let mut image = tiered();
        assert!(check(&both, &image).is_err());
        assert_eq!(check(&controller, &image), Ok(()));
        image.apply(&set(&both.node_id.to_string(), "principal.builder.class", "a.B"));
        assert!(check(&controller, &image).is_err_and(|why| why.contains("Java class a.B")));
    }

    #[test]
    fn reads_snapshot_and_later_records() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let meta = MetaProperties { cluster_id: "test".into(), node_id: 1, directory_id: None };
        meta.format(home.path()).expect("formats");
        let dir =
            LogDir::open(home.path(), DirOptions::default(), Arc::new(SystemClock::new())).expect("opens");
        let mut log = SegmentLog::open(&dir, LogConfig::default()).expect("opens");
        let batch = |at, entries: &[MetadataEntry]| {
            Batch::parse(&encode(entries, Millis(0)).expect("encodes"), 0).expect("valid").stamp(at, 1)
        };
        let old = [set("1", "message.max.bytes", "1"), set("", "log.retention.ms", "7")];
        log.append(&[batch(0, &old)]).expect("appended");
        let id = SnapshotId { end_offset: 2, epoch: 1 };
        let entries = [set("1", "message.max.bytes", "2"), set("", "log.retention.ms", "7")];
        let snapshot = checkpoint::assemble(
            &Membership::default(),
            [encode(&entries, Millis(0)).expect("encodes")],
            Millis(0),
            Millis(0),
        );
        checkpoint::write(&log.path(), id, &snapshot).expect("written");
        let new = [set("1", "listeners", "PLAINTEXT://:5,C://:6"), set("2", "message.max.bytes", "3")];
        log.append(&[batch(2, &new)]).expect("appended");
        let static_config = load(&Default::default()).expect("valid").broker;
        let config = apply(&static_config, &log);
        assert_eq!(config.topic_defaults.max_message_bytes, 2);
        assert_eq!(config.topic_defaults.retention_ms, 7);
        // The static `listener.security.protocol.map` has no protocol for listener C.
        assert_eq!(config.listeners, static_config.listeners);
        assert!(
            config.violations.iter().any(|rule| rule.problem.contains("listener C")),
            "{:?}",
            config.violations
        );
    }

    #[test]
    fn refuses_placeholder_only_when_it_would_be_ignored() {
        let config = Arc::new(load(&Default::default()).expect("valid").broker);
        let mut image = Image::new();
        image.apply(&set("", "log.segment.bytes", "14"));
        image.apply(&set(&config.node_id.to_string(), "listener.name.a.ssl.key.password", "${file:/a:b}"));
        assert_eq!(check(&config, &image), Ok(()));
        image.apply(&set("", "log.retention.ms", "${file:/a:b}"));
        assert!(check(&config, &image).is_err_and(|why| why.contains("log.retention.ms has a placeholder")));
        image.apply(&set(&config.node_id.to_string(), "log.retention.ms", "1000"));
        assert_eq!(check(&config, &image), Ok(()));
    }
}
