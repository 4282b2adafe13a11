//! Tests of the settings of tiered storage.

use super::*;
use crate::{
    ConfigSources, LoadedConfig, Overrides, TopicTiering, describe_broker, environment::variable_of, load,
};

const AIVEN: &str = "remote.log.storage.system.enable=true \
    remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager \
    rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.";
const BUCKET: &str = "ottla.remote.storage.url=s3://b/p";

/// Loads `key=value key=value` as environment variables.
fn start(text: &str) -> Result<LoadedConfig, String> {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    let environment: Vec<_> = pairs.map(|(key, value)| (variable_of(key), value.to_owned())).collect();
    load(&ConfigSources { environment: &environment, ..ConfigSources::default() })
        .map_err(|errors| errors.to_string())
}

/// Returns the URL and the options of the store.
fn store(text: &str) -> String {
    let store = start(text).unwrap().broker.remote.store.expect("a store");
    let options = store.options.iter().map(|(name, value)| format!(" {name}={value}"));
    format!("{store}{}", options.collect::<Vec<_>>().concat())
}

fn s3(more: &str) -> String {
    format!("{AIVEN}s3.S3Storage rsm.config.storage.s3.bucket.name=b {more}")
}

#[test]
fn turns_tiering_on_when_the_url_is_set() {
    for (url, shown) in [
        ("s3://b", "s3://b/"),
        ("gs://b/p/q", "gs://b/p/q/"),
        ("az://c/p/", "az://c/p/"),
        ("file:///a@b/c", "file:///a@b/c/"),
    ] {
        assert_eq!(store(&format!("{URL}={url}")), shown);
    }
    assert_eq!(store(&format!("{BUCKET} {OPTIONS}=region=r,token=a==,")), "s3://b/p/ region=r token=a==");
    assert_eq!(start(BUCKET).unwrap().warnings, Vec::<String>::new());
    assert_eq!(start("").unwrap().broker.remote.store, None);
    assert_eq!(
        start(&format!("{BUCKET} {REMOTE_STORAGE_SYSTEM_ENABLE}=false")).unwrap().broker.remote.store,
        None
    );
}

#[test]
fn maps_settings_of_aivens_plug_in() {
    let directory = format!("{AIVEN}filesystem.FileSystemStorage rsm.config.storage.root=/r/");
    assert_eq!(store(&format!("{directory} rsm.config.key.prefix=p-")), "file:///r/p-");
    assert_eq!(store(&format!("{directory} rsm.config.key.prefix=p/ {URL}=file:///r/p")), "file:///r/p/");
    let endpoint = s3("rsm.config.storage.s3.endpoint.url=https://h/ rsm.config.storage.s3.region=r");
    assert_eq!(store(&endpoint), "s3://b/ region=r endpoint=https://h");
    assert_eq!(
        store(&format!("{endpoint} rsm.config.storage.s3.path.style.access.enabled=false")),
        "s3://b/ region=r endpoint=https://b.h virtual_hosted_style_request=true"
    );
    let google = format!(
        "{AIVEN}gcs.GcsStorage rsm.config.storage.gcs.bucket.name=b \
         rsm.config.storage.gcs.credentials.path=/k"
    );
    assert_eq!(store(&google), "gs://b/ application_credentials=/k");
    let azure = format!(
        "{AIVEN}azure.AzureBlobStorage rsm.config.storage.azure.container.name=c \
         rsm.config.storage.azure.connection.string=AccountName=a;AccountKey=k==;EndpointSuffix=s"
    );
    assert_eq!(store(&azure), "az://c/ account_name=a account_key=k== endpoint=https://a.blob.s");
}

#[test]
fn reads_plug_ins_behind_their_own_prefixes() {
    let text = format!(
        "{} {STORE_PREFIX}=a. {METADATA_PREFIX}=b. b.{PARTITIONS}=3 b.{MIN_ISR}=2 rlmm.config.{REPLICATION_FACTOR}=7",
        s3("rsm.config.upload.rate.limit.bytes.per.second=9").replace("rsm.config.", "a.")
    );
    let remote = start(&text).unwrap().broker.remote;
    assert_eq!((remote.copy_quota.bytes_per_second, remote.fetch_quota.bytes_per_second), (9, i64::MAX));
    assert_eq!(remote.metadata_partitions, 3);
    assert_eq!((remote.metadata_min_isr, remote.metadata_replication_factor), (Some(2), None));
}

#[test]
fn keeps_the_store_when_dynamic_values_name_another() {
    let config = start(&s3("")).unwrap().broker;
    let dynamic = Overrides::from([
        ("rsm.config.storage.s3.bucket.name".into(), "other".into()),
        ("ottla.remote.cache.bytes".into(), "5000000000".into()),
    ]);
    let remote = config.with_dynamic_configs(&dynamic, &Overrides::new()).remote;
    assert_eq!((remote.store, remote.cache_bytes), (config.remote.store, 5_000_000_000));
}

#[test]
fn refuses_start_without_showing_a_secret() {
    for (text, reason) in [
        (format!("{REMOTE_STORAGE_SYSTEM_ENABLE}=true"), "has no store"),
        (format!("{URL}=s3://a:hunter2/x@b/p {REMOTE_STORAGE_SYSTEM_ENABLE}=false"), "must not have a user"),
        (format!("{URL}=az://c/p?sig=hunter2"), "must not have a user"),
        (format!("{URL}=s3://host:9000/b"), "no valid bucket name"),
        (format!("{URL}=s3://b/../p"), "has an empty path segment"),
        (format!("{URL}=file://data"), "no absolute path"),
        (format!("{URL}=https://b"), "unknown scheme"),
        (format!("{BUCKET} {OPTIONS}=region=r,hunter2"), "Entry 2 is not name=value"),
        (format!("{BUCKET} {OPTIONS}=endpoint=https://a:hunter2@h"), "endpoint of the store has a user"),
        (format!("{BUCKET} {STORE_CLASS}=a.B"), "class a.B cannot be loaded"),
        (format!("{BUCKET} {METADATA_CLASS}=a.B"), "class a.B cannot be loaded"),
        (format!("{BUCKET} rlmm.config.{PARTITIONS}=0"), "num.partitions is invalid"),
        (format!("{BUCKET} log.local.retention.ms=-1"), "must not be -1 as log.retention.ms"),
        (format!("{AIVEN}other.Storage"), "rsm.config.storage.backend.class names a Java class"),
        (format!("{AIVEN}s3.S3Storage"), "rsm.config.storage.s3.bucket.name is not set"),
        (s3(BUCKET), "name another store, s3://b/"),
        (s3("rsm.config.key.prefix=/p"), "begins with a slash"),
        (s3("rsm.config.encryption.enabled=TRUE"), "lacks the plug-in's encryption"),
        (s3("rsm.config.segment.format=iceberg"), "is not kafka"),
        (s3("rsm.config.storage.s3.sse.key=hunter2"), "server_side_encryption"),
    ] {
        let refused = start(&text).map(drop).expect_err(&text);
        assert!(refused.contains(reason) && !refused.contains("hunter2"), "{refused}");
    }
}

#[test]
fn needs_no_store_when_the_node_is_only_a_controller() {
    let controller =
        format!("process.roles=controller listeners=CONTROLLER://:9093 {REMOTE_STORAGE_SYSTEM_ENABLE}=true");
    assert_eq!(start(&controller).unwrap().broker.remote.store, None);
}

#[test]
fn hides_credentials_when_the_config_is_shown() {
    let text = s3(&format!("rsm.config.storage.aws.secret.access.key=hunter2 {OPTIONS}=token=hunter2"));
    assert_eq!(store(&text), "s3://b/ secret_access_key=hunter2 token=hunter2");
    let LoadedConfig { broker, warnings, .. } = start(&text).unwrap();
    let shown = format!("{:?} {:?} {warnings:?}", broker.remote, describe_broker(&broker.layers));
    assert!(!shown.contains("hunter2"));
}

#[test]
fn calls_no_key_of_the_plug_in_unknown() {
    let warnings = start(&s3("rsm.config.chunk.size=1 rsm.config.chunk.sise=1")).unwrap().warnings;
    let [unknown, needless] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(unknown.contains("unknown key rsm.config.chunk.sise"), "{unknown}");
    assert!(needless.contains(": rsm.config.chunk.size has no effect: Ottla chooses"), "{needless}");
    for key in ["storage.proxy.password", "storage.aws.credentials.provider.class", "key.prefix.mask"] {
        let warnings = start(&s3(&format!("rsm.config.{key}=true"))).unwrap().warnings;
        assert!(warnings.concat().contains(&format!("{key} has no effect: ")), "{warnings:?}");
    }
}

fn tiering(broker: &str, topic: &str) -> Option<TopicTiering> {
    let pairs = topic.split(' ').filter_map(|pair| pair.split_once('='));
    let pairs = [("remote.storage.enable", "true")].into_iter().chain(pairs);
    let own: Overrides = pairs.map(|(key, value)| (key.into(), value.into())).collect();
    start(broker).unwrap().broker.topic(&own).tiering
}

#[test]
fn tiers_a_topic_only_when_the_broker_can() {
    assert!(tiering(BUCKET, "").is_some_and(|tiering| tiering.uploads_enabled));
    assert_eq!(tiering("", ""), None);
    assert_eq!(tiering(BUCKET, "remote.storage.enable=false"), None);
    assert!(tiering(BUCKET, "cleanup.policy=compact").is_some());
}

#[test]
fn resolves_local_retention_and_copy_lag() {
    let broker = format!("{BUCKET} log.retention.ms=9 log.local.retention.ms=7");
    for (topic, expected) in [
        ("", [7, -1, 0, -1]),
        ("local.retention.ms=-2 retention.bytes=5", [9, 5, 0, 5]),
        ("remote.copy.lag.ms=-1 remote.copy.lag.bytes=3", [7, -1, 7, 3]),
        ("remote.log.copy.disable=true", [9, -1, 0, -1]),
        ("retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=-1", [-1, -1, i64::MAX, -1]),
    ] {
        let is = tiering(&broker, topic).expect("tiered");
        let found = [is.local_retention_ms, is.local_retention_bytes, is.copy_lag_ms, is.copy_lag_bytes];
        assert_eq!(found, expected, "{topic}");
    }
}
