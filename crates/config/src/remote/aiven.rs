//! Reads the settings of Aiven's tiered storage plug-in. Ottla uses the same object layout, so a cluster can
//! keep its `rsm.config.*` settings when it migrates. The names in this file omit that prefix.

use super::{
    PlugIn, PlugInKey,
    store_config::{StoreConfig, StoreLocation, is_prefix},
};
use crate::rule::RuleViolation;

/// The plug-in's class.
pub(super) const CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
/// Limit of uploads in bytes per second.
pub(super) const UPLOAD_LIMIT: &str = "upload.rate.limit.bytes.per.second";

const BACKEND: &str = "storage.backend.class";
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";
const KEY_PREFIX: &str = "key.prefix";
const ENCRYPTION: &str = "encryption.enabled";
const FORMAT: &str = "segment.format";
const ROOT: &str = "storage.root";
const S3_BUCKET: &str = "storage.s3.bucket.name";
const S3_ENDPOINT: &str = "storage.s3.endpoint.url";
const S3_PATH_STYLE: &str = "storage.s3.path.style.access.enabled";
const S3_CERTIFICATES: &str = "storage.aws.certificate.check.enabled";
const S3_CHECKSUMS: &str = "storage.aws.checksum.check.enabled";
const GOOGLE_BUCKET: &str = "storage.gcs.bucket.name";
const GOOGLE_DEFAULT: &str = "storage.gcs.credentials.default";
const AZURE_CONTAINER: &str = "storage.azure.container.name";
const AZURE_CONNECTION: &str = "storage.azure.connection.string";

/// Keys that the code below reads one by one.
const READ: &[&str] = &[
    UPLOAD_LIMIT,
    BACKEND,
    KEY_PREFIX,
    ENCRYPTION,
    FORMAT,
    ROOT,
    S3_BUCKET,
    S3_ENDPOINT,
    S3_PATH_STYLE,
    S3_CERTIFICATES,
    S3_CHECKSUMS,
    GOOGLE_BUCKET,
    GOOGLE_DEFAULT,
    AZURE_CONTAINER,
    AZURE_CONNECTION,
];

/// Settings whose values are passed unchanged to the `object_store` crate, each with the name of its option
/// there.
type PassThroughSettings = &'static [(&'static str, &'static str)];
const S3: PassThroughSettings = &[
    ("storage.s3.region", "region"),
    ("storage.aws.access.key.id", "access_key_id"),
    ("storage.aws.secret.access.key", "secret_access_key"),
    ("storage.aws.session.token", "session_token"),
];
const GOOGLE: PassThroughSettings = &[
    ("storage.gcs.endpoint.url", "base_url"),
    ("storage.gcs.credentials.json", "service_account_key"),
    ("storage.gcs.credentials.path", "application_credentials"),
];
const AZURE: PassThroughSettings = &[
    ("storage.azure.endpoint.url", "endpoint"),
    ("storage.azure.account.name", "account_name"),
    ("storage.azure.account.key", "account_key"),
    ("storage.azure.sas.token", "sas_token"),
];

const OWN_PARTS: &str = "Ottla chooses the sizes of reads and uploads itself";

/// Prefixes of the settings that have no effect, each with the reason.
const IGNORED: &[(&str, &str)] = &[
    ("chunk.size", OWN_PARTS),
    ("storage.s3.multipart.upload.", OWN_PARTS),
    ("storage.gcs.resumable.upload.", OWN_PARTS),
    ("storage.azure.upload.", OWN_PARTS),
    ("compression.", "Ottla uploads segments as they are"),
    ("fetch.", "Ottla has its own cache, see ottla.remote.cache.bytes"),
    ("metrics.", "Ottla has its own metrics"),
    ("custom.metadata.", "Ottla writes no custom metadata"),
    ("encryption.key.", "the plug-in's encryption is off"),
    ("iceberg.", "the format of segments is kafka"),
    ("structure.provider.", "the format of segments is kafka"),
    ("key.prefix.mask", "Ottla logs object names without masking the prefix"),
    ("storage.aws.credentials.", "Ottla uses the access keys, AWS's variables, or the role of its machine"),
    ("storage.proxy.", "use the option proxy_url in ottla.remote.storage.options"),
    ("storage.overwrite.enabled", "each upload of a segment has a new name"),
    ("storage.s3.api.call.", "ottla.remote.request.timeout.ms limits requests"),
    ("storage.s3.legacy.md5.", "Ottla does not use Amazon's library"),
    (
        "storage.s3.storage.class",
        "objects get the default class. A lifecycle rule of the bucket can change it",
    ),
];

type Options = Vec<(String, String)>;

/// Returns how Ottla treats a setting. `None` if it is unknown.
pub(super) fn key(name: &str) -> Option<PlugInKey> {
    if READ.contains(&name) || [S3, GOOGLE, AZURE].into_iter().flatten().any(|(key, _)| *key == name) {
        return Some(PlugInKey::Read);
    }
    IGNORED.iter().find(|(start, _)| name.starts_with(start)).map(|&(_, reason)| PlugInKey::Ignored(reason))
}

/// Returns the store that the plug-in would use.
///
/// # Errors
/// The first setting that is missing, invalid or unsupported.
pub(super) fn store(plug_in: PlugIn<'_>, request_timeout_ms: i64) -> Result<StoreConfig, RuleViolation> {
    refuse_restrictions(plug_in)?;
    let name = |key| plug_in.required(key).map(str::to_owned);
    let (location, options) = match plug_in.required(BACKEND)?.strip_prefix(BACKEND_PACKAGE) {
        Some("filesystem.FileSystemStorage") => (StoreLocation::Directory(name(ROOT)?.into()), Vec::new()),
        Some("s3.S3Storage") => (StoreLocation::S3 { bucket: name(S3_BUCKET)? }, s3(plug_in)?),
        Some("gcs.GcsStorage") => (StoreLocation::Google { bucket: name(GOOGLE_BUCKET)? }, google(plug_in)?),
        Some("azure.AzureBlobStorage") => {
            (StoreLocation::Azure { container: name(AZURE_CONTAINER)? }, azure(plug_in))
        }
        _ => {
            let remedy = "use the plug-in's FileSystemStorage, S3Storage, GcsStorage or AzureBlobStorage";
            return Err(plug_in.violation(BACKEND, "names a Java class that cannot be loaded", remedy));
        }
    };
    let prefix = plug_in.text(KEY_PREFIX).unwrap_or_default().to_owned();
    if !is_prefix(&prefix) {
        let problem = "begins with a slash, or has an empty path segment, a control character, . or ..";
        return Err(plug_in.violation(KEY_PREFIX, problem, "move the objects to a prefix such as kafka/"));
    }
    Ok(StoreConfig { location, prefix, options, request_timeout_ms })
}

/// Refuses the settings without which Ottla could not read the objects, or would store them unencrypted.
fn refuse_restrictions(plug_in: PlugIn<'_>) -> Result<(), RuleViolation> {
    let remedy = "turn tiering off for all topics while still on Kafka, then remove this setting";
    if plug_in.flag(ENCRYPTION)? == Some(true) {
        return Err(plug_in.violation(
            ENCRYPTION,
            "is true, but Ottla lacks the plug-in's encryption",
            remedy,
        ));
    }
    if plug_in.text(FORMAT).is_some_and(|format| !format.eq_ignore_ascii_case("kafka")) {
        return Err(plug_in.violation(FORMAT, "is not kafka, the only format that Ottla reads", remedy));
    }
    let encrypts = |name: &str| name.split('.').any(|word| matches!(word, "sse" | "kms" | "encryption"));
    let mut names = plug_in.settings.iter().filter_map(|(name, _)| name.strip_prefix(plug_in.prefix));
    let found =
        names.find(|name| name.starts_with("storage.") && encrypts(name) && plug_in.text(name).is_some());
    let remedy = "replace it by the option server_side_encryption in ottla.remote.storage.options";
    found.map_or(Ok(()), |name| Err(plug_in.violation(name, "is not supported", remedy)))
}

fn option(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

fn pass_through(plug_in: PlugIn<'_>, copied: PassThroughSettings) -> Options {
    copied.iter().filter_map(|(key, name)| Some(option(name, plug_in.text(key)?))).collect()
}

/// Translates the plug-in's S3 settings to `object_store` options.
fn s3(plug_in: PlugIn<'_>) -> Result<Options, RuleViolation> {
    let mut options = pass_through(plug_in, S3);
    let is_virtual = plug_in.flag(S3_PATH_STYLE)? == Some(false);
    if let Some(endpoint) = plug_in.text(S3_ENDPOINT) {
        // With virtual-hosted-style requests, `object_store` expects the bucket name in the endpoint.
        let start =
            if is_virtual { format!("://{}.", plug_in.required(S3_BUCKET)?) } else { "://".to_owned() };
        options.push(option("endpoint", &endpoint.trim_end_matches('/').replacen("://", &start, 1)));
    }
    if is_virtual {
        options.push(option("virtual_hosted_style_request", "true"));
    }
    if plug_in.flag(S3_CERTIFICATES)? == Some(false) {
        options.push(option("allow_invalid_certificates", "true"));
    }
    if plug_in.flag(S3_CHECKSUMS)? == Some(true) {
        options.push(option("checksum_algorithm", "sha256"));
    }
    Ok(options)
}

/// Translates the plug-in's Google Cloud Storage settings to `object_store` options. Requests are unsigned if
/// the default credentials are turned off and no others are given.
fn google(plug_in: PlugIn<'_>) -> Result<Options, RuleViolation> {
    let mut options = pass_through(plug_in, GOOGLE);
    let has_credentials = options.iter().any(|(name, _)| name != "base_url");
    if plug_in.flag(GOOGLE_DEFAULT)? == Some(false) && !has_credentials {
        options.push(option("skip_signature", "true"));
    }
    Ok(options)
}

/// Translates the plug-in's Azure settings, including the parts of a connection string, to `object_store`
/// options.
fn azure(plug_in: PlugIn<'_>) -> Options {
    let mut options = pass_through(plug_in, AZURE);
    let Some(connection) = plug_in.text(AZURE_CONNECTION) else { return options };
    let part = |wanted: &str| {
        let mut parts = connection.split(';').filter_map(|part| part.trim().split_once('='));
        parts.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    };
    let copied = [
        ("AccountName", "account_name"),
        ("AccountKey", "account_key"),
        ("SharedAccessSignature", "sas_token"),
        ("UseDevelopmentStorage", "use_emulator"),
    ];
    options.extend(copied.into_iter().filter_map(|(key, name)| Some(option(name, part(key)?))));
    let endpoint = part("BlobEndpoint").map(str::to_owned).or_else(|| {
        let scheme = part("DefaultEndpointsProtocol").unwrap_or("https");
        Some(format!("{scheme}://{}.blob.{}", part("AccountName")?, part("EndpointSuffix")?))
    });
    options.extend(endpoint.map(|endpoint| option("endpoint", &endpoint)));
    options
}
