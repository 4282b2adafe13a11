//! Determines the object store for tiered storage, from `ottla.remote.storage.url` or from the settings of
//! Aiven's plug-in.

use super::{
    METADATA_CLASS, OPTIONS, PlugIn, REMOTE_STORAGE_SYSTEM_ENABLE, STORE_CLASS, URL, aiven, default_text,
    non_blank, report_if_tiering_broker,
    store_config::{StoreConfig, StoreLocation, is_prefix},
};
use crate::{
    reader::ConfigReader,
    rule::{RuleViolation, custom_class_violation},
    settings::Settings,
};

const FORMS: &str =
    "write s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory";

/// Returns the store, if tiered storage is on and the settings are valid.
pub(super) fn read(from: &mut ConfigReader<'_>) -> Option<StoreConfig> {
    let layers = from.layers;
    let timeout_ms = layers.number("ottla.remote.request.timeout.ms");
    // The URL is validated even if tiered storage is disabled, because DescribeConfigs would reveal a
    // password in it.
    let from_url = non_blank(&layers.static_config, URL).map(|url| parse_url(url, timeout_ms));
    let from_url = from_url.transpose().map_err(|rule| from.violations.push(rule)).ok()?;
    if !layers.flag(REMOTE_STORAGE_SYSTEM_ENABLE) {
        return None;
    }
    report_if_tiering_broker(from, choose(&layers.static_config, from_url, timeout_ms).map(Some))
}

/// Combines the store from the URL (`from_url`) with the plug-in settings and the additional options.
fn choose(
    settings: &Settings,
    from_url: Option<StoreConfig>,
    timeout_ms: i64,
) -> Result<StoreConfig, RuleViolation> {
    if let Some(class) =
        non_blank(settings, METADATA_CLASS).filter(|set| *set != default_text(METADATA_CLASS))
    {
        let remedy =
            "remove it if no topic is tiered: Ottla finds remote segments only in __remote_log_metadata";
        return Err(custom_class_violation(METADATA_CLASS, class, remedy.into()));
    }
    let from_plug_in = match non_blank(settings, STORE_CLASS) {
        None => None,
        Some(aiven::CLASS) => Some(aiven::store(PlugIn::of_store(settings), timeout_ms)?),
        Some(class) => {
            let remedy = format!(
                "Ottla reads only the objects of {}. Turn tiering off for all topics while still on Kafka, \
                 then replace this setting with {URL}",
                aiven::CLASS
            );
            return Err(custom_class_violation(STORE_CLASS, class, remedy));
        }
    };
    let mut store = match (from_url, from_plug_in) {
        (Some(from_url), Some(from_plug_in)) if from_url.to_string() != from_plug_in.to_string() => {
            let problem = format!("The settings of the plug-in name another store, {from_plug_in}");
            return Err(RuleViolation::new(URL, problem, format!("remove {URL} or {STORE_CLASS}")));
        }
        (_, Some(store)) | (Some(store), None) => store,
        (None, None) => {
            let remedy = format!(
                "set {URL}, for example to s3://bucket/prefix, or remove {REMOTE_STORAGE_SYSTEM_ENABLE}"
            );
            return Err(RuleViolation::new(
                REMOTE_STORAGE_SYSTEM_ENABLE,
                "Tiered storage is on, but has no store",
                remedy,
            ));
        }
    };
    store.options.extend(parse_options(non_blank(settings, OPTIONS).unwrap_or_default())?);
    // The endpoint must not contain credentials, because the errors of failed requests quote it.
    let is_endpoint = |name: &str| name.contains("endpoint") || name.ends_with("base_url");
    if store.options.iter().any(|(name, value)| is_endpoint(name) && value.contains(['@', '?'])) {
        let problem = "The endpoint of the store has a user, a password or a query";
        return Err(RuleViolation::new(OPTIONS, problem, "give credentials as options of their own"));
    }
    Ok(store)
}

/// Parses the URL of an object store. It is not percent-decoded, so `%20` does not become a space.
fn parse_url(url: &str, request_timeout_ms: i64) -> Result<StoreConfig, RuleViolation> {
    let refuse = |problem: &str| RuleViolation::new(URL, problem, FORMS);
    if url.contains('?') || url.contains('@') && !url.starts_with("file:///") {
        let remedy = format!("put credentials into {OPTIONS}, or into the environment");
        return Err(RuleViolation::new(URL, "The URL must not have a user, a password or a query", remedy));
    }
    let (scheme, rest) = url
        .split_once("://")
        .ok_or_else(|| refuse("The URL does not begin with a scheme and two slashes"))?;
    let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = path.trim_end_matches('/');
    let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
    let (location, prefix) = match scheme {
        "file" if name.is_empty() && !path.is_empty() => {
            (StoreLocation::Directory(format!("/{path}").into()), String::new())
        }
        "file" => return Err(refuse("The URL has no absolute path of a directory")),
        "s3" => (StoreLocation::S3 { bucket: name.into() }, prefix),
        "gs" => (StoreLocation::Google { bucket: name.into() }, prefix),
        "az" => (StoreLocation::Azure { container: name.into() }, prefix),
        _ => return Err(refuse("The URL has an unknown scheme")),
    };
    if scheme != "file" && !is_bucket_name(name) {
        let remedy = format!("{FORMS}. The address of a server is the option endpoint in {OPTIONS}");
        return Err(RuleViolation::new(URL, "The URL has no valid bucket name", remedy));
    }
    if !is_prefix(&prefix) {
        return Err(refuse("The URL's prefix has an empty path segment, a control character, . or .."));
    }
    Ok(StoreConfig { location, prefix, options: Vec::new(), request_timeout_ms })
}

fn is_bucket_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Parses `name=value,name=value`. An error gives only the position of the entry, because its text may be a
/// secret.
fn parse_options(text: &str) -> Result<Vec<(String, String)>, RuleViolation> {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    };
    let option = |(index, entry): (usize, &str)| match entry.split_once('=') {
        Some((name, value)) if is_name(name.trim()) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err(RuleViolation::new(
            OPTIONS,
            format!("Entry {} is not name=value with a name in lower case", index + 1),
            "write for example endpoint=https://s3.example.com,region=eu-west-1. Values cannot have commas",
        )),
    };
    text.split(',').enumerate().filter(|(_, entry)| !entry.trim().is_empty()).map(option).collect()
}
