//! The command line. `ottla [server.properties] [--override key=value]...` is like kafka-server-start.sh, and
//! `ottla storage ...` is like kafka-storage.sh. Also handles signals.

mod configuration;
mod security;
mod signals;
mod storage;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use lexopt::{Arg, Parser, ValueExt};
use ottla_config::closest;
use ottla_tools::TOOLS;

pub use configuration::{check_config, load_config, print_config, try_bucket};
pub use security::check_security;
pub use signals::stop;
pub use storage::{CheckArgs, FormatArgs, Quorum, RestoreArgs, StorageCommand};

/// The command to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cli {
    /// Run the node.
    Serve(ServeArgs),
    /// Run the storage tool.
    Storage(StorageCommand),
    /// Verify a log directory.
    Check(CheckArgs),
    /// Make the first node of a new cluster from the bucket.
    Restore(RestoreArgs),
    /// Print this usage and explanation, and exit 0.
    Help(&'static str, &'static str),
    /// Print the version and exit 0.
    Version,
    /// Print the names of all command line tools, one a line, and exit 0.
    Tools,
}

/// Arguments for running the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServeArgs {
    /// `server.properties`. Without it, the process is a cluster of one node.
    pub file: Option<PathBuf>,
    /// Values of all `--override`, unchanged.
    pub overrides: Vec<String>,
    /// `--auto-format`.
    pub auto_format: bool,
    /// `--check-config`: check the configuration, print the result, and exit.
    pub check_config: bool,
    /// `--try-bucket`: the check also writes, reads and deletes an object in the store.
    pub try_bucket: bool,
    /// `--print-config`: print all values that are in effect, and exit.
    pub print_config: bool,
}

impl ServeArgs {
    /// True if log directories are formatted at the start if necessary.
    pub fn formats_at_start(&self) -> bool {
        self.auto_format || self.file.is_none()
    }
}

/// An error in the arguments. Its text goes to standard error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("usage: {usage}\n{command}: error: {message}")]
pub struct CliError {
    /// Usage of the command.
    pub usage: &'static str,
    /// Name of the command.
    pub command: &'static str,
    /// Description of the error.
    pub message: String,
}

impl CliError {
    /// Exit code for wrong arguments. Kafka's tools use 1 for all errors.
    pub const EXIT_CODE: u8 = 1;

    fn new(usage: &'static str, command: &'static str, message: impl Into<String>) -> Self {
        Self { usage, command, message: message.into() }
    }
}

const USAGE: &str = "\
ottla [-h] [--version] [--check-config [--try-bucket] | --print-config]
             [--auto-format] [--override KEY=VALUE]...
             [SERVER.PROPERTIES]
       ottla cluster {status,balance,drain,can-stop,completions} ...
       ottla storage {info,format,random-uuid,check,restore} ...
       ottla {tools,help,version}";

/// First arguments that are commands, beside the names of tools.
const COMMANDS: [&str; 6] = ["cluster", "storage", "kafka-storage", "tools", "help", "version"];
const HELP: &str = "\
A broker that speaks Kafka's protocol. Without a file it is a cluster of one
node: clients on port 9092, data in ./data.

arguments:
  SERVER.PROPERTIES      Kafka's configuration file. KAFKA_* variables of the
                         environment override it (KAFKA_LOG_DIRS=/data sets
                         log.dirs=/data), and --override overrides both.

options:
  --override KEY=VALUE   Sets one key; may be repeated.
  --auto-format          Formats log directories that are not formatted yet
                         (the default without a configuration file). The
                         cluster id is CLUSTER_ID of the environment, or a
                         new one if this node is the only voter.
  --check-config         Checks the configuration and exits.
  --try-bucket           Like --check-config, but also writes, reads, lists and
                         deletes one object in the store of tiered storage.
  --print-config         Prints the values of all keys and exits.
  --version              Prints the version and exits.
  -h, --help             Prints this help and exits.

commands:
  cluster                Shows, balances and drains a running cluster; see
                         ottla cluster --help.
  storage                Formats log directories; see ottla storage --help.
  tools                  Prints the names of Kafka's tools that this binary has.
                         It is such a tool if its own name is that of the
                         tool, or its first argument: ottla kafka-topics --list
  help, version          Same as --help and --version.

environment:
  OTTLA_LOG              Log levels, for example info,ottla_raft=debug.
  OTTLA_LOG_FORMAT       Format of log lines: text (the default) or json.";

/// Parses the arguments. The first one is the program's name: if it is `kafka-storage`, the process is the
/// storage tool.
///
/// # Errors
/// The first wrong argument, with the usage of its command.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, CliError> {
    let mut args = args.into_iter();
    let program = args.next().unwrap_or_default();
    let stem = Path::new(&program).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if stem.trim_end_matches(".sh") == "kafka-storage" {
        return storage::parse(Parser::from_args(args));
    }
    let mut args = args.peekable();
    if args.next_if(|first| first == "storage" || first == "kafka-storage").is_some() {
        return storage::parse(Parser::from_args(args));
    }
    if args.next_if(|first| first == "tools").is_some() {
        return args.next().map_or(Ok(Cli::Tools), |extra| {
            let extra = extra.to_string_lossy();
            Err(CliError::new(USAGE, "ottla tools", format!("unrecognized arguments: '{extra}'")))
        });
    }
    match args.peek().and_then(|first| first.to_str()) {
        Some("help") => return Ok(Cli::Help(USAGE, HELP)),
        Some("version") => return Ok(Cli::Version),
        Some(word) => check_is_no_command(word).map_err(|message| CliError::new(USAGE, "ottla", message))?,
        None => {}
    }
    serve(Parser::from_args(args))
}

/// Refuses a first argument that looks like a command, unless there is such a file. Included tools never
/// reach this function.
fn check_is_no_command(word: &str) -> Result<(), String> {
    if word.starts_with('-') || Path::new(word).is_file() {
        return Ok(());
    }
    match closest(word, COMMANDS.into_iter().chain(TOOLS.iter().map(|tool| tool.name))) {
        Some(meant) => Err(format!("'{word}' is no command and no file. Did you mean '{meant}'?")),
        None if word.starts_with("kafka-") => Err(format!(
            "{word} is not included. `ottla tools` lists the tools that are. Kafka's own work, too"
        )),
        None => Ok(()),
    }
}

fn serve(mut parser: Parser) -> Result<Cli, CliError> {
    let error = |message: String| CliError::new(USAGE, "ottla", message);
    let mut serve = ServeArgs::default();
    while let Some(arg) = parser.next().map_err(|fault| error(fault.to_string()))? {
        match arg {
            Arg::Long("override") => {
                let value = parser.value().and_then(ValueExt::string);
                let value = value.map_err(|_| error("argument --override: expected KEY=VALUE".into()))?;
                if !value.contains('=') {
                    return Err(error(format!(
                        "argument --override: expected KEY=VALUE, but read '{value}'"
                    )));
                }
                serve.overrides.push(value);
            }
            Arg::Long("auto-format") => serve.auto_format = true,
            Arg::Long("check-config") => serve.check_config = true,
            Arg::Long("try-bucket") => (serve.check_config, serve.try_bucket) = (true, true),
            Arg::Long("print-config") => serve.print_config = true,
            Arg::Long("version") => return Ok(Cli::Version),
            Arg::Long("help") | Arg::Short('h') => return Ok(Cli::Help(USAGE, HELP)),
            Arg::Value(file) if serve.file.is_none() => serve.file = Some(file.into()),
            Arg::Value(extra) => {
                return Err(error(format!("unrecognized arguments: '{}'", extra.to_string_lossy())));
            }
            other => return Err(error(unrecognized(&other, USAGE))),
        }
    }
    Ok(Cli::Serve(serve))
}

/// Returns the error for an argument. Suggests the option in `usage` that it resembles.
fn unrecognized(arg: &Arg<'_>, usage: &str) -> String {
    match arg {
        Arg::Long(name) => {
            let words = usage.split(|c: char| c != '-' && !c.is_ascii_alphabetic());
            let options = words.filter_map(|word| word.strip_prefix("--")).chain(["help"]);
            let hint = closest(name, options).map(|meant| format!(". Did you mean '--{meant}'?"));
            format!("unrecognized arguments: '--{name}'{}", hint.unwrap_or_default())
        }
        Arg::Short(name) => format!("unrecognized arguments: '-{name}'"),
        Arg::Value(value) => format!("unrecognized arguments: '{}'", value.to_string_lossy()),
    }
}

#[cfg(test)]
mod tests;
