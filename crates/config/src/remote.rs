//! Settings of tiered storage (KIP-405): the object store, the limits on remote reads and uploads, and the
//! metadata topic `__remote_log_metadata`.
//!
//! Kafka implements tiered storage with two Java plug-ins, whose settings have their own prefixes: a remote
//! storage manager (`rsm.config.`) and a remote log metadata manager (`rlmm.config.`). Ottla has both
//! functions built in, and only needs `ottla.remote.storage.url`. So that a cluster can keep its
//! configuration when it migrates, Ottla also reads the settings of Aiven's storage plug-in and of Kafka's
//! topic-based metadata manager, through [`PlugIn`].

mod aiven;
mod store;
mod store_config;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

pub use store_config::{StoreConfig, StoreLocation};

use crate::{
    environment::non_blank,
    fields::fields,
    key::{Key, Scope},
    origin::Origin,
    reader::ConfigReader,
    rule::RuleViolation,
    settings::Settings,
    table,
};

/// The setting that enables tiered storage on a broker.
pub(crate) const REMOTE_STORAGE_SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
/// The setting with the URL of the object store.
pub(crate) const URL: &str = "ottla.remote.storage.url";
const OPTIONS: &str = "ottla.remote.storage.options";
const STORE_CLASS: &str = "remote.log.storage.manager.class.name";
const STORE_PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const METADATA_CLASS: &str = "remote.log.metadata.manager.class.name";
const METADATA_PREFIX: &str = "remote.log.metadata.manager.impl.prefix";

const PARTITIONS: &str = "remote.log.metadata.topic.num.partitions";
const REPLICATION_FACTOR: &str = "remote.log.metadata.topic.replication.factor";
const RETENTION: &str = "remote.log.metadata.topic.retention.ms";
const MIN_ISR: &str = "remote.log.metadata.topic.min.isr";

fields! {
    /// Settings of tiered storage. Times are in milliseconds.
    RemoteConfig(from: ConfigReader<'_>) {
        /// The object store. `None` if tiered storage is disabled, and on a controller that has no store
        /// configured.
        store: Option<StoreConfig> = { store::read(from) };
        fetch_max_wait_ms: i64 = "remote.fetch.max.wait.ms";
        list_offsets_timeout_ms: i64 = "remote.list.offsets.request.timeout.ms";
        /// True if an empty follower starts after the last uploaded offset (KIP-1023).
        follows_last_tiered: bool = "follower.fetch.last.tiered.offset.enable";
        task_interval_ms: i64 = "remote.log.manager.task.interval.ms";
        retry_backoff_ms: i64 = "remote.log.manager.task.retry.backoff.ms";
        retry_backoff_max_ms: i64 = "remote.log.manager.task.retry.backoff.max.ms";
        retry_jitter: f64 = "remote.log.manager.task.retry.jitter";
        copiers: usize = "remote.log.manager.copier.thread.pool.size";
        expirers: usize = "remote.log.manager.expiration.thread.pool.size";
        readers: usize = "remote.log.reader.threads";
        max_pending_reads: usize = "remote.log.reader.max.pending.tasks";
        /// Combined quota for all uploads. If the upload limit of Aiven's plug-in is lower, that applies.
        copy_quota: RemoteQuota = { read_copy_quota(from) };
        /// Combined quota for all remote reads.
        fetch_quota: RemoteQuota = { RemoteQuota::read(from, "fetch") };
        index_cache_bytes: u64 = "remote.log.index.file.cache.total.size.bytes";
        /// -1 for no limit.
        index_cache_ttl_ms: i64 = "remote.log.index.file.cache.ttl.ms";
        cache_bytes: u64 = "ottla.remote.cache.bytes";
        /// -1 for no limit.
        copy_max_delay_ms: i64 = "ottla.remote.copy.max.delay.ms";
        /// True if the operator has set `ottla.remote.copy.max.delay.ms` explicitly. Only then can it force
        /// an upload earlier than a topic's `remote.copy.lag.*` settings allow.
        copy_max_delay_is_set: bool = { from.number_if_set("ottla.remote.copy.max.delay.ms").is_some() };
        scrub_interval_ms: i64 = "ottla.remote.scrub.interval.ms";
        /// 0 deletes objects at once.
        delete_grace_ms: i64 = "ottla.remote.delete.grace.ms";
        /// -1 turns backups off.
        backup_interval_ms: i64 = "ottla.remote.backup.interval.ms";
        /// Partitions of a new metadata topic.
        metadata_partitions: i32 = { metadata_number(from, PARTITIONS, 1..=i32::MAX).unwrap_or(50) };
        /// Replication factor of a new metadata topic. `None` if it is not set.
        metadata_replication_factor: Option<i16> = {
            metadata_number(from, REPLICATION_FACTOR, 1..=i16::MAX)
        };
        /// `min.insync.replicas` of a new metadata topic. `None` if it is not set.
        metadata_min_isr: Option<i16> = { metadata_number(from, MIN_ISR, 1..=i16::MAX) };
        /// `remote.log.metadata.manager.listener.name`, in upper case.
        metadata_listener: Option<String> = {
            from.layers.text("remote.log.metadata.manager.listener.name").map(|name| name.to_uppercase())
        };
    }
}

/// A limit of the traffic between this broker and the store (KIP-956).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteQuota {
    /// The limit. `i64::MAX` for none.
    pub bytes_per_second: i64,
    /// Number of samples over which the traffic is averaged.
    pub windows: i32,
    /// Length of a sample.
    pub window_seconds: i32,
}

impl RemoteQuota {
    fn read(from: &ConfigReader<'_>, direction: &str) -> Self {
        let key = |rest| format!("remote.log.manager.{direction}.{rest}");
        Self {
            bytes_per_second: from.layers.number(&key("max.bytes.per.second")),
            windows: from.layers.int(&key("quota.window.num")),
            window_seconds: from.layers.int(&key("quota.window.size.seconds")),
        }
    }
}

fn read_copy_quota(from: &mut ConfigReader<'_>) -> RemoteQuota {
    let quota = RemoteQuota::read(from, "copy");
    let limit = PlugIn::of_store(&from.layers.static_config).number(aiven::UPLOAD_LIMIT, 1..=i64::MAX);
    let limit = report_if_tiering_broker(from, limit).unwrap_or(i64::MAX);
    RemoteQuota { bytes_per_second: quota.bytes_per_second.min(limit), ..quota }
}

fn metadata_number<T>(from: &mut ConfigReader<'_>, name: &str, valid: RangeInclusive<T>) -> Option<T>
where
    T: std::str::FromStr + std::fmt::Display + PartialOrd,
{
    let number = PlugIn::of_metadata(&from.layers.static_config).number(name, valid);
    report_if_tiering_broker(from, number)
}

/// Unwraps the result of reading a plug-in setting. An error is only reported on brokers with tiered storage,
/// because Kafka does not load the plug-ins on other nodes.
fn report_if_tiering_broker<T>(
    from: &mut ConfigReader<'_>,
    read: Result<Option<T>, RuleViolation>,
) -> Option<T> {
    read.unwrap_or_else(|rule| {
        if from.layers.flag(REMOTE_STORAGE_SYSTEM_ENABLE) && from.has_role("broker") {
            from.violations.push(rule);
        }
        None
    })
}

/// Enables tiered storage if the URL is set and `remote.log.storage.system.enable` is not.
pub(crate) fn enable_if_url_is_set(settings: &mut Settings) {
    if non_blank(settings, URL).is_some() && settings.get(REMOTE_STORAGE_SYSTEM_ENABLE).is_none() {
        settings.set(REMOTE_STORAGE_SYSTEM_ENABLE, "true", Origin::Derived(URL));
    }
}

/// How Ottla treats a setting of a tiered storage plug-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlugInKey {
    /// The value takes effect.
    Read,
    /// The value has no effect, for this reason.
    Ignored(&'static str),
}

/// Returns how Ottla treats a setting with the prefix of a plug-in, so that startup can warn about those
/// without an effect. `None` if the setting is unknown.
pub(crate) fn plug_in_key(settings: &Settings, name: &str) -> Option<PlugInKey> {
    let behind = |plug_in: PlugIn<'_>| name.strip_prefix(plug_in.prefix);
    let of_store = behind(PlugIn::of_store(settings)).and_then(aiven::key);
    let treatment = of_store.or_else(|| behind(PlugIn::of_metadata(settings)).and_then(metadata_key))?;
    Some(
        if !non_blank(settings, REMOTE_STORAGE_SYSTEM_ENABLE)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
        {
            PlugInKey::Ignored("tiered storage is off")
        } else if of_store.is_some() && non_blank(settings, STORE_CLASS).is_none() {
            PlugInKey::Ignored("remote.log.storage.manager.class.name is not set")
        } else {
            treatment
        },
    )
}

fn metadata_key(name: &str) -> Option<PlugInKey> {
    if name == RETENTION {
        return Some(PlugInKey::Ignored(
            "Ottla deletes records of the metadata topic once no segment needs them",
        ));
    }
    if [PARTITIONS, REPLICATION_FACTOR, MIN_ISR].contains(&name) {
        return Some(PlugInKey::Read);
    }
    let rest = name.strip_prefix("remote.log.metadata.")?;
    let clients = ["common.client.", "producer.", "consumer.", "admin.", "consume.", "initialization."];
    let reason = "Ottla reaches the metadata topic with the broker's own connections";
    clients.iter().any(|client| rest.starts_with(client)).then_some(PlugInKey::Ignored(reason))
}

fn default_text(name: &str) -> &'static str {
    table::find(Scope::Broker, name).and_then(Key::default_text).expect("the key has a default")
}

/// The settings of one of Kafka's two tiered storage plug-ins: the remote storage manager or the remote log
/// metadata manager. Dynamic configs cannot change them.
///
/// These keys are not in Ottla's table of known keys, which says what is a password. All their values are
/// therefore treated as secrets, and errors never quote them.
#[derive(Clone, Copy)]
struct PlugIn<'a> {
    settings: &'a Settings,
    /// The setting that names the plug-in's class. Errors are attributed to it.
    class_key: &'static str,
    prefix: &'a str,
}

impl<'a> PlugIn<'a> {
    fn of_store(settings: &'a Settings) -> Self {
        Self::new(settings, STORE_CLASS, STORE_PREFIX)
    }

    fn of_metadata(settings: &'a Settings) -> Self {
        Self::new(settings, METADATA_CLASS, METADATA_PREFIX)
    }

    fn new(settings: &'a Settings, class_key: &'static str, prefix_key: &str) -> Self {
        let prefix = non_blank(settings, prefix_key).unwrap_or_else(|| default_text(prefix_key));
        Self { settings, class_key, prefix }
    }

    fn text(self, name: &str) -> Option<&'a str> {
        non_blank(self.settings, &format!("{}{name}", self.prefix))
    }

    fn required(self, name: &str) -> Result<&'a str, RuleViolation> {
        self.text(name).ok_or_else(|| self.violation(name, "is not set", "set it"))
    }

    fn flag(self, name: &str) -> Result<Option<bool>, RuleViolation> {
        let flag = self.text(name).map(|text| text.to_ascii_lowercase().parse::<bool>());
        flag.transpose().map_err(|_| self.violation(name, "is not a boolean", "write true or false"))
    }

    fn number<T>(self, name: &str, valid: RangeInclusive<T>) -> Result<Option<T>, RuleViolation>
    where
        T: std::str::FromStr + std::fmt::Display + PartialOrd,
    {
        let Some(text) = self.text(name) else { return Ok(None) };
        let number = text.parse::<T>().ok().filter(|number| valid.contains(number));
        let remedy = || format!("write a whole number, {} to {}", valid.start(), valid.end());
        number.map(Some).ok_or_else(|| self.violation(name, "is invalid", &remedy()))
    }

    /// Builds an error. `problem` continues a sentence that begins with the key.
    fn violation(self, name: &str, problem: &str, remedy: &str) -> RuleViolation {
        RuleViolation::new(self.class_key, format!("{}{name} {problem}", self.prefix), remedy)
    }
}
