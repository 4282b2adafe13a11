//! The command line. `ottla [server.properties] [--override key=value]...` is like kafka-server-start.sh, and
//! `ottla storage ...` is like kafka-storage.sh. All of Ottla's own commands are in the same tree (ADR 0086).
//! Also handles signals.
//!
//! The doc comments of commands and options are the texts of `--help`.

mod configuration;
mod dev;
mod kubernetes;
mod remote;
mod security;
mod shell;
mod signals;
mod storage;
mod usage;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueHint};
use clap_complete::Shell;
use ottla_tools::commands::ClientCommand;

pub(crate) use configuration::inspect_config;
pub use configuration::{check_config, check_store, load_config, print_config, try_bucket};
pub use dev::DevArgs;
pub(crate) use dev::{MAX_NODES, Role, TopicSpec};
pub use remote::{RemoteArgs, RemoteCommand, TopicChoice};
pub use security::check_security;
pub use shell::{print_completions, write_man_pages};
pub use signals::shutdown_signal;
pub use storage::{CheckArgs, FormatArgs, InitialQuorum, RestoreArgs, SalvageArgs, Storage, StorageCommand};
pub use usage::Usage;

const AFTER_HELP: &str = "\
Examples:
  ottla dev --topic orders
  echo hello | ottla topic produce orders
  ottla topic consume orders
  ottla cluster status --bootstrap-server broker:9092
  ottla server.properties

Environment of a node:
  KAFKA_*           Settings that override the file: KAFKA_LOG_DIRS=/data sets log.dirs
  CLUSTER_ID        The id for --auto-format. The only voter of a cluster needs none
  OTTLA_LOG         Log levels, for example info,ottla_raft=debug
  OTTLA_LOG_FORMAT  Format of log lines: text (the default) or json";

/// A broker that speaks Kafka's protocol, and its command line client
#[derive(Debug, Parser)]
#[command(name = "ottla", version, after_help = AFTER_HELP)]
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
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs a disposable broker or cluster, for development and tests
    Dev(DevArgs),
    /// A command that acts on a running cluster.
    #[command(flatten)]
    Client(Box<ClientCommand>),
    /// Lists, undeletes and purges topics in the tiered storage bucket
    Remote(RemoteArgs),
    /// Prepares log directories, as kafka-storage.sh does
    #[command(subcommand, alias = "kafka-storage")]
    Storage(Storage),
    /// Lists the included Kafka tools. Run one through a symlink with its name, or as: ottla kafka-topics
    Tools,
    /// Prints a script that completes commands and options in a shell
    #[command(after_help = "Examples:
  ottla completions bash > ~/.local/share/bash-completion/completions/ottla
  ottla completions fish > ~/.config/fish/completions/ottla.fish")]
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Writes a man page for each command
    #[command(after_help = "Examples:\n  ottla man ~/.local/share/man/man1")]
    Man {
        /// The directory, which is created if it is missing
        #[arg(value_hint = ValueHint::DirPath)]
        dir: PathBuf,
    },
    /// Prints the version
    Version,
}

/// Arguments for running the node.
#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Without a command")]
pub struct ServeArgs {
    /// Runs a node with Kafka's configuration file [default: one node, with port 9092 and data in ./data]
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
pub fn parse(mut args: Vec<OsString>) -> Result<Cli, Usage> {
    let program = args.first().and_then(|program| Path::new(program).file_name()?.to_str());
    if matches!(program, Some("kafka-storage" | "kafka-storage.sh")) {
        args.splice(..1, ["ottla".into(), "storage".into()]);
    }
    let mut tree = Cli::command();
    if let Some(word) = args.get(1).and_then(|first| first.to_str()) {
        Usage::check_command(word, &mut tree)?;
    }
    let parsed = tree.try_get_matches_from_mut(&args).and_then(|mut it| Cli::from_arg_matches_mut(&mut it));
    parsed.map_err(|error| Usage::from_clap(error, &mut tree, &args))
}

#[cfg(test)]
mod tests;
