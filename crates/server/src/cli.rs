//! The command line. `ottla [server.properties] [--override key=value]...` is like kafka-server-start.sh, and
//! `ottla storage ...` is like kafka-storage.sh. Also handles signals.
//!
//! The doc comments of commands and options are the texts of `--help`.

mod configuration;
mod remote;
mod security;
mod signals;
mod storage;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{
    Args, CommandFactory as _, Parser, Subcommand,
    error::{ContextKind, ErrorKind},
};
use ottla_config::closest;
use ottla_tools::TOOLS;

pub(crate) use configuration::inspect_config;
pub use configuration::{check_config, check_store, load_config, print_config, try_bucket};
pub use remote::{RemoteArgs, RemoteCommand, TopicChoice};
pub use security::check_security;
pub use signals::shutdown_signal;
pub use storage::{CheckArgs, FormatArgs, InitialQuorum, RestoreArgs, SalvageArgs, Storage, StorageCommand};

const ENVIRONMENT: &str = "\
Environment:
  KAFKA_*           Settings that override the file: KAFKA_LOG_DIRS=/data sets log.dirs
  CLUSTER_ID        The id for --auto-format. The only voter of a cluster needs none
  OTTLA_LOG         Log levels, for example info,ottla_raft=debug
  OTTLA_LOG_FORMAT  Format of log lines: text (the default) or json";

/// A broker that speaks Kafka's protocol.
/// Without a configuration file, runs a single-node cluster: clients on port 9092, data in ./data.
#[derive(Debug, PartialEq, Eq, Parser)]
#[command(name = "ottla", version, verbatim_doc_comment, after_help = ENVIRONMENT)]
#[command(args_conflicts_with_subcommands = true, args_override_self = true)]
pub struct Cli {
    /// The command. Without one, the process runs the node.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Arguments for running the node.
    #[command(flatten)]
    pub serve: ServeArgs,
}

/// A command that does not run the node.
#[derive(Debug, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Shows, balances and drains a running cluster
    #[command(disable_help_flag = true)]
    Cluster {
        /// See ottla cluster --help
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Lists, undeletes and purges topics in the tiered storage bucket
    Remote(RemoteArgs),
    /// Prepares log directories, as kafka-storage.sh does
    #[command(subcommand, alias = "kafka-storage")]
    Storage(Storage),
    /// Lists the included Kafka tools. Run one through a symlink with its name, or as: ottla kafka-topics
    Tools,
    /// Prints the version
    Version,
}

/// Arguments for running the node.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct ServeArgs {
    /// Kafka's configuration file
    #[arg(value_name = "SERVER.PROPERTIES")]
    pub file: Option<PathBuf>,
    /// Overrides one setting of the file and the environment; may be repeated
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub overrides: Vec<String>,
    /// Formats new log directories (the default without a file)
    #[arg(long)]
    pub auto_format: bool,
    /// Checks the configuration and exits
    #[arg(long, default_value_if("try_bucket", "true", "true"))]
    pub check_config: bool,
    /// Like --check-config, but also reads the log directories. Read-only, so Kafka may keep running
    #[arg(long, conflicts_with_all = ["try_bucket", "print_config"])]
    pub check_data: bool,
    /// Like --check-config, but also writes, reads and deletes an object in the bucket
    #[arg(long)]
    pub try_bucket: bool,
    /// Prints the values of all settings and exits
    #[arg(long)]
    pub print_config: bool,
}

impl ServeArgs {
    /// True if unformatted log directories are formatted at startup.
    pub fn formats_at_start(&self) -> bool {
        self.auto_format || self.file.is_none()
    }
}

fn key_and_value(text: &str) -> Result<String, &'static str> {
    if text.contains('=') { Ok(text.to_owned()) } else { Err("expected KEY=VALUE") }
}

/// Parses the arguments. The first one is the program's name: if it is `kafka-storage`, the process is the
/// storage tool.
///
/// # Errors
/// The first invalid argument, or the output of `--help` or `--version`.
pub fn parse(mut args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let program = args.first().and_then(|program| Path::new(program).file_name()?.to_str());
    if matches!(program, Some("kafka-storage" | "kafka-storage.sh")) {
        args.splice(..1, ["ottla".into(), "storage".into()]);
    }
    if let Some(problem) = args.get(1).and_then(|first| unknown_command(first.to_str()?)) {
        return Err(Cli::command().error(ErrorKind::InvalidSubcommand, problem));
    }
    Cli::try_parse_from(args).map_err(|error| {
        match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
            // clap reports any word after the file as a subcommand, which would be misleading.
            (ErrorKind::ArgumentConflict, Some(word)) => Cli::command()
                .error(ErrorKind::UnknownArgument, format!("unexpected argument '{word}' found")),
            _ => error,
        }
    })
}

/// Returns an error if the first argument looks like a misspelled command or a Kafka tool that is not
/// included, because clap would take it for the configuration file. Included tools never reach this function.
fn unknown_command(word: &str) -> Option<String> {
    const COMMANDS: [&str; 7] = ["cluster", "remote", "storage", "kafka-storage", "tools", "help", "version"];
    if word.starts_with('-') || COMMANDS.contains(&word) || Path::new(word).is_file() {
        return None;
    }
    match closest(word, COMMANDS.into_iter().chain(TOOLS.iter().map(|tool| tool.name))) {
        Some(meant) => Some(format!("'{word}' is not a command or a file. Did you mean '{meant}'?")),
        None => word.starts_with("kafka-").then(|| {
            format!("{word} is not included. Use Kafka's own tool, or see `ottla tools` for those included")
        }),
    }
}

#[cfg(test)]
mod tests;
