//! Loads a configuration from a file's text, the environment and arguments, and checks it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    broker::BrokerConfig,
    environment::{self, bitnami::Bitnami, zookeeper},
    error::{ConfigError, ConfigErrors},
    flat_source,
    jaas::parse_file,
    jvm::{self, JvmProperties},
    key::{ConfigType, Key},
    memory_limit::MemoryLimit,
    origin::Origin,
    placeholders::{ReadFile, ReadKubernetesSecret, Sources},
    properties,
    settings::{Layers, Setting, Settings},
    table,
    validate::tiering,
    value::{Value, ValueError},
};

/// The text of a configuration file.
#[derive(Clone, Copy, Debug)]
pub struct FileText<'a> {
    /// Path of the file, for messages.
    pub path: &'a str,
    /// Content of the file, decoded by [`properties::decode`].
    pub text: &'a str,
}

/// The sources of a configuration. Later fields override earlier ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConfigSources<'a> {
    /// `server.properties`. Without a file, the process starts as a single-node cluster.
    pub file: Option<FileText<'a>>,
    /// All environment variables. `KAFKA_*` variables set keys, and a few variables carry JVM options.
    pub environment: &'a [(String, String)],
    /// Arguments `--override`, each `key=value`.
    pub overrides: &'a [String],
    /// The JAAS file that `KAFKA_OPTS` names (see [`environment::login_file`]).
    pub jaas_file: Option<FileText<'a>>,
    /// Reads files for config providers. It is kept to resolve placeholders in dynamic configs later.
    pub files: ReadFile,
    /// Reads Secrets for Strimzi's config provider. It is called only during the load.
    pub kubernetes_secrets: Option<ReadKubernetesSecret>,
    /// The limit of the cgroup, or the memory of the machine.
    pub memory: MemoryLimit,
}

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// Every value that was set, with its origin.
    pub settings: Arc<Settings>,
    /// The typed configuration.
    pub broker: BrokerConfig,
    /// Warnings about keys without effect and about unsigned tokens, one line each.
    pub warnings: Vec<String>,
}

/// Loads and checks a configuration.
///
/// # Errors
/// All errors of the configuration. A syntax error in the file or an argument is reported alone.
pub fn load(inputs: &ConfigSources<'_>) -> Result<LoadedConfig, ConfigErrors> {
    let (loaded, errors) = inspect(inputs)?;
    if errors.is_empty() { Ok(loaded) } else { Err(ConfigErrors(errors)) }
}

/// Like [`load`], but continues after errors, so that a configuration check can list all of them. Invalid
/// values are replaced by their defaults. A node must not start from a result that has errors.
///
/// # Errors
/// If the sources cannot be read, for example after a syntax error.
pub fn inspect(inputs: &ConfigSources<'_>) -> Result<(LoadedConfig, Vec<ConfigError>), ConfigErrors> {
    let (mut settings, mut warnings) = merge_sources(inputs)?;
    let has_error_for = |errors: &[ConfigError], name: &str| {
        errors.iter().any(|error| matches!(error, ConfigError::Value { key, .. } if key == name))
    };
    let mut errors = fill_placeholders(&mut settings, inputs);
    let mut invalid = check_values(&settings);
    // Only the first error of each key is reported, here and for the violations below, because the later ones
    // would follow from it.
    invalid.retain(|error| !matches!(error, ConfigError::Value { key, .. } if has_error_for(&errors, key)));
    errors.extend(invalid);
    errors.extend(jvm::refusals(inputs.environment));
    errors.extend(environment::refusals(inputs.environment));
    let broker = BrokerConfig::with_violations(&Layers::static_only(settings));
    let mut violations = broker.violations.clone();
    // These checks are separate, because they have a different error message for dynamic changes.
    if broker.is_broker {
        violations.extend(tiering::violations_in_defaults(&broker.layers));
    }
    violations.retain(|rule| !has_error_for(&errors, rule.key));
    errors.extend(ConfigErrors::of_rules(violations, &broker.layers.static_config).0);
    warnings.extend(warnings::all(&broker));
    Ok((LoadedConfig { settings: Arc::clone(&broker.layers.static_config), broker, warnings }, errors))
}

/// Merges all sources. Returns their values, and the warnings about them.
fn merge_sources(inputs: &ConfigSources<'_>) -> Result<(Settings, Vec<String>), ConfigErrors> {
    let [mut file, mut variables, mut arguments]: [Settings; 3] = Default::default();
    read_file(inputs.file, &mut file)?;
    read_arguments(inputs.overrides, &mut arguments)?;
    let mut warnings = environment::read(inputs.environment, &mut variables);
    warnings.extend(jvm::warnings(inputs.environment));
    let mut settings = flat_source::merge(&[file, variables, arguments]);
    let bitnami = Bitnami::read(inputs.environment, inputs.files)?;
    if inputs.file.is_none() {
        // Bitnami's defaults come first, because they depend on whether the operator has set listeners.
        if let Some(bitnami) = &bitnami {
            bitnami.add_defaults(&mut settings)?;
        }
        zookeeper::adapt(&mut settings);
        single_node_defaults::add_defaults(&mut settings);
    }
    sync_node_id_and_broker_id(&mut settings);
    settings.memory = inputs.memory;
    settings.jvm = JvmProperties::read(inputs.environment);
    if let Some(file) = inputs.jaas_file {
        let error = |problem| ConfigError::LoginFile { path: file.path.into(), problem };
        settings.set_logins(parse_file(file.text).map_err(error)?);
    }
    if let Some(bitnami) = &bitnami {
        warnings.extend(bitnami.add_security_settings(&mut settings)?);
    }
    Ok((settings, warnings))
}

fn read_file(file: Option<FileText<'_>>, into: &mut Settings) -> Result<(), ConfigErrors> {
    let Some(file) = file else { return Ok(()) };
    let path: Arc<str> = file.path.into();
    let properties = properties::parse(file.text)
        .map_err(|bad| ConfigError::Escape { path: file.path.to_owned(), line: bad.line })?;
    for property in properties {
        into.set(property.key, property.value, Origin::File { path: Arc::clone(&path), line: property.line });
    }
    Ok(())
}

fn read_arguments(overrides: &[String], into: &mut Settings) -> Result<(), ConfigErrors> {
    for argument in overrides {
        let (key, value) = argument
            .split_once('=')
            .filter(|(key, _)| !key.trim().is_empty())
            .ok_or_else(|| ConfigError::Argument(key_part(argument)))?;
        into.set(key.trim(), value.trim(), Origin::Argument);
    }
    Ok(())
}

/// Copies `node.id` to the older `broker.id`, or the other way round, if only one is set.
fn sync_node_id_and_broker_id(settings: &mut Settings) {
    for (set, missing) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
        if let (Some(text), None) = (settings.text(set).map(str::to_owned), settings.text(missing)) {
            settings.set(missing, text, Origin::Derived(set));
        }
    }
}

/// Returns an error for each known key whose value has the wrong type or is out of range.
fn check_values(settings: &Settings) -> Vec<ConfigError> {
    let bad = known_settings(settings).filter_map(|(name, setting, key)| {
        let problem = match Value::parse(key, &setting.text).err()? {
            // The `ConfigError` names the key and the value already.
            ValueError::Invalid { problem, .. } => problem,
            error @ ValueError::EmptyItem { .. } => error.to_string(),
        };
        Some(bad_value(name, setting, key, &problem, remedy(key, &setting.text)))
    });
    bad.collect()
}

/// Replaces the placeholders of config providers.
fn fill_placeholders(settings: &mut Settings, inputs: &ConfigSources<'_>) -> Vec<ConfigError> {
    let sources = Sources { environment: inputs.environment.to_vec(), files: inputs.files };
    let read = inputs.kubernetes_secrets.unwrap_or(|_, _| Err("Kubernetes is not available here".into()));
    // Each Secret is read once, so that a certificate and its key come from the same version.
    let mut known = BTreeMap::new();
    let mut find =
        |name: &str| known.entry(name.to_owned()).or_insert_with(|| read(inputs.environment, name)).clone();
    let unfilled = settings.fill_placeholders(sources, &mut find).into_iter();
    let error = |(name, problem): (String, String)| {
        let key = table::find_broker(&name).unwrap_or(&table::UNKNOWN);
        let remedy = if name.ends_with(".class") {
            "use FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of \
             org.apache.kafka.common.config.provider"
                .to_owned()
        } else {
            format!("correct the placeholder, or set {} in the environment", environment::variable_of(&name))
        };
        Some(bad_value(&name, settings.get(&name)?, key, &problem, remedy))
    };
    unfilled.filter_map(error).collect()
}

/// Returns the known keys that were set, except derived values such as those from
/// `sync_node_id_and_broker_id`.
fn known_settings(settings: &Settings) -> impl Iterator<Item = (&str, &Setting, &'static Key)> {
    let set = settings.iter().filter(|(_, setting)| !matches!(setting.origin, Origin::Derived(_)));
    set.filter_map(|(name, setting)| Some((name, setting, table::find_broker(name)?)))
}

fn bad_value(name: &str, setting: &Setting, key: &Key, problem: &str, remedy: String) -> ConfigError {
    let hidden = key.kind == ConfigType::Password;
    ConfigError::Value {
        key: name.to_owned(),
        value: if hidden { "[hidden]".into() } else { setting.text.clone() },
        origin: setting.origin.clone(),
        problem: problem.trim_end_matches('.').to_owned(),
        remedy,
    }
}

/// Suggests a valid value.
fn remedy(key: &Key, text: &str) -> String {
    if let Some(suggestion) = in_unit(key, text) {
        return suggestion;
    }
    let valid = key.valid_values();
    let default = key.default_text().filter(|text| !text.is_empty());
    let form = match key.kind {
        ConfigType::Boolean => "write true or false".to_owned(),
        ConfigType::Int | ConfigType::Short | ConfigType::Long if valid.is_empty() => {
            "write a whole number".to_owned()
        }
        ConfigType::Int | ConfigType::Short | ConfigType::Long => format!("write a whole number, {valid}"),
        ConfigType::Double => "write a number".to_owned(),
        _ if valid.is_empty() => "change or remove it".to_owned(),
        _ => format!("write {valid}"),
    };
    match default {
        Some(default) => format!("{form} (default {default})"),
        None => form,
    }
}

/// Converts a value like `7d` or `64MB` to the unit of the key.
fn in_unit(key: &Key, text: &str) -> Option<String> {
    let unit = crate::Unit::of(key.name)?;
    let name = if matches!(unit, crate::Unit::Time(_)) { key.name.rsplit('.').next()? } else { "bytes" };
    Some(format!("write it in {name}: {}={}", key.name, unit.parse(text.trim())?))
}

mod single_node_defaults;
mod violations;
mod warnings;

/// Returns the leading part of an argument that could be a key, for an error message. The rest is left out
/// because it may be a password.
fn key_part(argument: &str) -> String {
    let key = argument.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c)).next().unwrap_or_default();
    if key == argument { key.to_owned() } else { format!("{key}...") }
}

#[cfg(test)]
mod safety_tests;
#[cfg(test)]
mod tests;
