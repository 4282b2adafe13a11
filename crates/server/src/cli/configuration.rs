//! Loads the configuration from the file, the environment and the arguments.

use std::{
    fs,
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use ottla_bucket::{Bucket, StoreCapabilities};
use ottla_config::{
    ConfigError, ConfigErrors, ConfigSources, FileText, Layers, LoadedConfig, ReadFile, describe_broker,
    environment, inspect, load, properties,
};

/// Maximum size in bytes of a file that a config provider reads. Placeholders that refer to a larger file are
/// not resolved.
const MAX_PROVIDED_FILE: u64 = 1 << 20;

/// Reads the file, if there is one, and loads the configuration.
///
/// # Errors
/// One line per error, with its location and a remedy.
pub fn load_config(
    file: Option<&Path>,
    environment: &[(String, String)],
    overrides: &[String],
) -> Result<LoadedConfig, String> {
    with_inputs(file, environment, overrides, load)
}

/// Like [`load_config`], but returns validation errors together with the configuration. Fails only if a
/// source cannot be read.
pub(crate) fn inspect_config(
    file: Option<&Path>,
    environment: &[(String, String)],
    overrides: &[String],
) -> Result<(LoadedConfig, Vec<ConfigError>), String> {
    with_inputs(file, environment, overrides, inspect)
}

/// Reads the sources of the configuration, and passes them to `load`.
fn with_inputs<T>(
    file: Option<&Path>,
    environment: &[(String, String)],
    overrides: &[String],
    load: fn(&ConfigSources<'_>) -> Result<T, ConfigErrors>,
) -> Result<T, String> {
    let jaas_file = match environment::login_file(environment) {
        Some(path) => {
            let text = fs::read_to_string(path);
            Some((
                path,
                text.map_err(|error| format!("cannot read the JAAS file {path} from KAFKA_OPTS: {error}"))?,
            ))
        }
        None => None,
    };
    let jaas_file = jaas_file.as_ref().map(|(path, text)| FileText { path, text });
    let sources = ConfigSources {
        file: None,
        environment,
        overrides,
        jaas_file,
        files: ReadFile(read),
        kubernetes_secrets: Some(super::kubernetes::read_secret),
        memory: crate::memory_limit::find(),
    };
    let Some(path) = file else { return load(&sources).map_err(|errors| errors.to_string()) };
    let path_text = path.to_string_lossy();
    let bytes = fs::read(path).map_err(|error| {
        format!("cannot read the configuration file {path_text}: {error}. Without a file argument, a cluster of one node starts")
    })?;
    let text = properties::decode(&bytes);
    let file = Some(FileText { path: &path_text, text: &text });
    load(&ConfigSources { file, ..sources }).map_err(|errors| errors.to_string())
}

/// Reads a file for a config provider. Unlike `server.properties`, Kafka reads such files as UTF-8.
fn read(path: &Path) -> Result<String, String> {
    let bytes = read_small(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(String::from_utf8(bytes).unwrap_or_else(|invalid| properties::decode(invalid.as_bytes())))
}

/// Reads a small regular file. A dynamic config may name any path, including a device or a pipe that never
/// ends.
fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // Reads of some regular files in /proc block until data arrives.
    let file = fs::File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    let mut bytes = Vec::new();
    if file.take(MAX_PROVIDED_FILE + 1).read_to_end(&mut bytes)? as u64 > MAX_PROVIDED_FILE {
        return Err(io::Error::other(format!("it has more than {MAX_PROVIDED_FILE} bytes")));
    }
    Ok(bytes)
}

/// Returns the output of `--check-config` for a valid configuration: warnings, then the main settings.
pub fn check_config(loaded: &LoadedConfig) -> String {
    let mut text: String = loaded.warnings.iter().map(|warning| format!("WARN {warning}\n")).collect();
    let broker = &loaded.broker;
    let roles = [("broker", broker.is_broker), ("controller", broker.is_controller)];
    let roles: Vec<&str> = roles.iter().filter(|(_, is)| *is).map(|(role, _)| *role).collect();
    let listeners: Vec<String> =
        broker.listeners.listeners.iter().map(|listener| listener.endpoint.to_string()).collect();
    let advertised: Vec<String> = broker.listeners.advertised.iter().map(ToString::to_string).collect();
    let lines = [
        ("node.id", broker.node_id.to_string()),
        ("process.roles", roles.join(",")),
        ("listeners", listeners.join(",")),
        ("advertised.listeners", advertised.join(",")),
        ("log.dirs", broker.dirs.log_dirs.join(",")),
    ];
    text.extend(lines.map(|(key, value)| format!("{key}={value}\n")));
    text.extend(broker.remote.store.iter().map(|store| format!("Tiered storage uses {store}\n")));
    text + "The configuration is valid."
}

/// Checks the options and environment variables of the object store, if one is configured. Sends no request.
///
/// # Errors
/// The first invalid setting, with a remedy. The text contains no secrets.
pub fn check_store(loaded: &LoadedConfig) -> Result<(), String> {
    let Some(store) = &loaded.broker.remote.store else { return Ok(()) };
    Bucket::open(store).map(drop).map_err(|error| error.to_string())
}

/// Writes, reads, lists and deletes one object in the object store, for `--try-bucket`, and returns the lines
/// to print. `random` makes the object's name unique.
///
/// # Errors
/// No object store is configured, or a request fails. The text includes a remedy and contains no secrets.
pub fn try_bucket(loaded: &LoadedConfig, random: u64) -> Result<String, String> {
    let store = loaded.broker.remote.store.as_ref();
    let store = store.ok_or("There is no bucket to try. Set ottla.remote.storage.url")?;
    let runtime =
        ottla_net::blocking::runtime(tokio::runtime::Builder::new_multi_thread().enable_all(), usize::MAX)
            .map_err(|error| format!("cannot start threads to try the bucket: {error}"))?;
    let unique = format!("ottla-probe-{random:016x}");
    let tried = runtime.block_on(async { Bucket::open(store)?.probe(&unique).await });
    // If the store is a directory whose file system hangs, that must not delay the exit.
    runtime.shutdown_background();
    let StoreCapabilities { objects, parts, has_conditional_writes } =
        tried.map_err(|error| format!("The store {store} does not work: {error}"))?;
    let has = if has_conditional_writes { "has" } else { "lacks" };
    Ok(format!(
        "Small uploads are verified by {objects}, and multipart uploads by {parts}.\n\
         The store {has} conditional writes.\n\
         The store {store} works: an object was written, read, listed and deleted."
    ))
}

/// Returns the output of `--print-config`: one line `key=value` for each key that has a value. Passwords, and
/// values of unknown keys, are hidden.
pub fn print_config(loaded: &LoadedConfig) -> String {
    let layers = Layers::new(loaded.settings.clone(), Default::default(), Default::default());
    let lines = describe_broker(&layers).into_iter().filter_map(|entry| {
        let value = if entry.is_sensitive && layers.explicit_text(&entry.name).is_some() {
            "[hidden]".to_owned()
        } else {
            entry.value?
        };
        Some(format!("{}={value}", entry.name))
    });
    lines.collect::<Vec<_>>().join("\n")
}
