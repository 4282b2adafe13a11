//! `ottla storage`: shows and formats log directories, with the output of kafka-storage.sh. Also formats
//! directories when the broker starts.

pub mod check;
mod format;
mod identity;
mod info;
pub(crate) mod join_check;
pub mod restore;
pub mod salvage;
pub(crate) mod scram;

use std::path::Path;

use base64::{
    Engine as _, alphabet,
    engine::general_purpose::{GeneralPurpose, NO_PAD},
};
use ottla_config::{BrokerConfig, ConfigError, ConfigErrors};
use ottla_types::show_id;
use rand::Rng;
use uuid::Uuid;

use crate::cli::{StorageCommand, inspect_config};

pub use identity::ensure_formatted;
pub(crate) use identity::identity_problems;

/// Output and exit code of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandOutput {
    /// Text for standard output.
    pub out: String,
    /// Text for standard error.
    pub err: String,
    /// Exit code: 0, or 1 for all errors, as in Kafka.
    pub code: u8,
}

impl CommandOutput {
    /// Adds a line for standard output.
    fn say(&mut self, line: impl AsRef<str>) {
        self.out.push_str(line.as_ref());
        self.out.push('\n');
    }
}

/// Loads a configuration. As in Kafka, the SASL settings may be incomplete, because the JAAS file is often
/// named only in the environment of the service.
fn load_config(file: &Path, environment: &[(String, String)]) -> Result<BrokerConfig, String> {
    let (loaded, mut errors) = inspect_config(Some(file), environment, &[])?;
    errors.retain(|error| !matches!(error, ConfigError::Rule { place, .. } if place.starts_with("sasl.")));
    if errors.is_empty() { Ok(loaded.broker) } else { Err(ConfigErrors(errors).to_string()) }
}

/// Runs a command of the storage tool.
pub fn run(command: &StorageCommand, environment: &[(String, String)], rng: &mut dyn Rng) -> CommandOutput {
    let load = |config: &Path| load_config(config, environment);
    let mut outcome = CommandOutput::default();
    let result = match command {
        StorageCommand::RandomUuid => {
            outcome.say(show_id(random_id(rng)));
            Ok(())
        }
        StorageCommand::Info { config } => load(config).map(|config| outcome = info::run(&config)),
        StorageCommand::Format(args) => {
            load(&args.config).and_then(|config| format::run(args, &config, rng, &mut outcome))
        }
    };
    if let Err(message) = result {
        outcome.err += &format!("{message}\n");
        outcome.code = 1;
    }
    outcome
}

/// Returns a random id (version 4) whose text does not begin with a dash. On a command line, a dash would
/// begin an option.
pub fn random_id(rng: &mut dyn Rng) -> Uuid {
    loop {
        let mut bytes = [0; 16];
        rng.fill_bytes(&mut bytes);
        let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
        if !show_id(id).starts_with('-') {
            return id;
        }
    }
}

/// Parses the 22 characters of an id. As in Kafka, the last four bits may have any value.
fn parse_id(text: &str) -> Option<Uuid> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
    Some(Uuid::from_bytes(LENIENT.decode(text).ok()?.try_into().ok()?))
}

/// Returns the log directories. The one with the metadata comes first, as in Kafka.
fn directories(config: &BrokerConfig) -> Vec<String> {
    let metadata = &config.dirs.metadata_log_dir;
    let rest = config.dirs.log_dirs.iter().filter(|dir| *dir != metadata);
    std::iter::once(metadata).chain(rest).cloned().collect()
}

#[cfg(test)]
mod tests;
