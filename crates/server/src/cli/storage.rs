//! Arguments of `ottla storage`, the same as those of kafka-storage.sh.

use std::{collections::BTreeSet, path::PathBuf};

use lexopt::{Arg, Parser, ValueExt};
use ottla_types::{NodeId, TopicId};

use super::{Cli, CliError, unrecognized};

/// A command of the storage tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageCommand {
    /// Show the contents of the log directories.
    Info {
        /// `--config`.
        config: PathBuf,
    },
    /// Format the log directories.
    Format(FormatArgs),
    /// Print a new cluster or directory id.
    RandomUuid,
}

/// Arguments of `check`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckArgs {
    /// The log directory.
    pub dir: PathBuf,
    /// `--cut`.
    pub cut: bool,
    /// `--yes`.
    pub yes: bool,
}

/// Arguments of `restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreArgs {
    /// `--config`. Without it, the settings come from the environment, as for a broker.
    pub config: Option<PathBuf>,
    /// `--from`: the id of a backup.
    pub from: Option<TopicId>,
    /// `--brokers`: the brokers of the new cluster. Empty for this node alone.
    pub brokers: BTreeSet<NodeId>,
    /// `--dry-run`.
    pub dry_run: bool,
    /// `--accept-damage`.
    pub accept_damage: bool,
}

/// Arguments of `format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatArgs {
    /// `--config`.
    pub config: PathBuf,
    /// `--cluster-id`, any text.
    pub cluster_id: String,
    /// `--ignore-formatted`.
    pub ignore_formatted: bool,
    /// `--release-version`.
    pub release_version: Option<String>,
    /// Values of all `--feature`: `name=level`.
    pub features: Vec<String>,
    /// Values of all `--add-scram`.
    pub scram: Vec<String>,
    /// First controllers of the cluster.
    pub quorum: Quorum,
}

/// First controllers of a dynamic quorum (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// No option was given.
    Unspecified,
    /// `--standalone`: only this process.
    Standalone,
    /// `--no-initial-controllers`: this process finds them over the network.
    NoInitialControllers,
    /// `--initial-controllers`: `id@host:port:directory`, separated by commas.
    InitialControllers(String),
}

const USAGE: &str = "ottla storage [-h] {info,format,random-uuid,check,restore} ...";

const HELP: &str = "\
Prepares log directories, as kafka-storage.sh does.

commands:
  info                   Get information about the log directories of this node.
  format                 Format the log directories of this node.
  random-uuid            Print a random UUID.
  check                  Verify all records in a log directory of a stopped broker.
  restore                Make the first node of a new cluster from the bucket.

options:
  -h, --help             Prints this help and exits.";

const FORMAT_USAGE: &str = "\
ottla storage format [-h] --config CONFIG --cluster-id CLUSTER_ID
                            [--ignore-formatted]
                            [--release-version RELEASE_VERSION]
                            [--feature FEATURE] [--add-scram ADD_SCRAM]
                            [--standalone | --no-initial-controllers |
                            --initial-controllers INITIAL_CONTROLLERS]";

const FORMAT_HELP: &str = "\
Formats the log directories of this node.

options:
  -c, --config CONFIG    The configuration file.
  -t, --cluster-id ID    The cluster id; see ottla storage random-uuid.
                         Write -t=ID for one that begins with a dash.
  -g, --ignore-formatted Skips directories that are formatted already.
  -s, --standalone       This controller is a quorum of its own at first.
  -N, --no-initial-controllers
                         The quorum is found by
                         controller.quorum.bootstrap.servers.
  -I, --initial-controllers ID@HOST:PORT:DIRECTORY,...
                         The controllers the quorum begins with.
  -r, --release-version VERSION
                         The release whose features the cluster begins with.
  -f, --feature NAME=LEVEL
                         The level of one feature; may be repeated.
  -S, --add-scram CREDENTIAL
                         A user the cluster begins with; may be repeated.
  -h, --help             Prints this help and exits.";

const INFO_USAGE: &str = "ottla storage info [-h] --config CONFIG";

const INFO_HELP: &str = "\
Shows the log directories of this node and their problems. Exits with 1 if
there is a problem.

options:
  -c, --config CONFIG    The configuration file.
  -h, --help             Prints this help and exits.";

const UUID_USAGE: &str = "ottla storage random-uuid [-h]";

const UUID_HELP: &str = "\
Prints a random UUID for a new cluster or directory.

options:
  -h, --help             Prints this help and exits.";

const CHECK_USAGE: &str = "ottla storage check [-h] [--cut [--yes]] LOG_DIR";
const CHECK_HELP: &str = "\
Verifies all partitions in a log directory of a stopped broker. Exits with 1 if damage is left.
A running broker repairs damage by itself if another replica has a healthy copy.

options:
  --cut                  Asks for each damaged segment whether to give up its damaged records.
  -y, --yes              Answers all questions with yes.
  -h, --help             Prints this help and exits.";

const RESTORE_USAGE: &str = "\
ottla storage restore [-h] [--config CONFIG] [--brokers ID,...] [--from ID]
                             [--dry-run] [--accept-damage]";

const RESTORE_HELP: &str = "\
Makes the first node of a new cluster from the bucket of tiered storage, in
place of format. Needs empty log directories, and only reads the bucket. All
brokers of the old cluster must be stopped for good.

options:
  -c, --config CONFIG    The configuration file of this node.
  --brokers ID,...       The node ids of all new brokers. Topics then keep
                         their replication factor.
  --from ID              The backup, if the bucket has those of several clusters.
  --dry-run              Prints the summary, and writes nothing.
  --accept-damage        Restores the rest if objects are damaged or missing.
  -h, --help             Prints this help and exits.";

/// Parses the arguments after `storage`.
pub(super) fn parse(mut parser: Parser) -> Result<Cli, CliError> {
    let error = |message: String| CliError::new(USAGE, "ottla storage", message);
    match parser.next().map_err(|fault| error(fault.to_string()))? {
        None => Err(error("too few arguments".into())),
        Some(Arg::Long("help") | Arg::Short('h')) => Ok(Cli::Help(USAGE, HELP)),
        Some(Arg::Value(command)) => match command.to_string_lossy().as_ref() {
            "info" => info(parser),
            "format" => format(parser),
            "check" => check(parser),
            "restore" => restore(parser),
            "random-uuid" => random_uuid(parser),
            other => {
                let choices = "(choose from 'info', 'format', 'random-uuid', 'check', 'restore')";
                Err(error(format!("invalid choice: '{other}' {choices}")))
            }
        },
        Some(other) => Err(error(unrecognized(&other, USAGE))),
    }
}

/// Returns the value of an option. It may begin with a dash.
fn value(
    parser: &mut Parser,
    usage: &'static str,
    command: &'static str,
    option: &str,
) -> Result<String, CliError> {
    parser
        .value()
        .and_then(ValueExt::string)
        .map_err(|_| CliError::new(usage, command, format!("argument {option}: expected one argument")))
}

fn info(mut parser: Parser) -> Result<Cli, CliError> {
    const COMMAND: &str = "ottla storage info";
    let error = |message: String| CliError::new(INFO_USAGE, COMMAND, message);
    let mut config = None;
    while let Some(arg) = parser.next().map_err(|fault| error(fault.to_string()))? {
        match arg {
            Arg::Long("config") | Arg::Short('c') => {
                config = Some(value(&mut parser, INFO_USAGE, COMMAND, "--config/-c")?);
            }
            Arg::Long("help") | Arg::Short('h') => return Ok(Cli::Help(INFO_USAGE, INFO_HELP)),
            other => return Err(error(unrecognized(&other, INFO_USAGE))),
        }
    }
    let config = config.ok_or_else(|| error("argument --config/-c is required".into()))?;
    Ok(Cli::Storage(StorageCommand::Info { config: config.into() }))
}

fn check(mut parser: Parser) -> Result<Cli, CliError> {
    let error = |message: String| CliError::new(CHECK_USAGE, "ottla storage check", message);
    let mut dir = None;
    let mut cut = false;
    let mut yes = false;
    while let Some(arg) = parser.next().map_err(|fault| error(fault.to_string()))? {
        match arg {
            Arg::Value(path) if dir.is_none() => dir = Some(path.into()),
            Arg::Long("cut") => cut = true,
            Arg::Long("yes") | Arg::Short('y') => yes = true,
            Arg::Long("help") | Arg::Short('h') => return Ok(Cli::Help(CHECK_USAGE, CHECK_HELP)),
            other => return Err(error(unrecognized(&other, CHECK_USAGE))),
        }
    }
    let dir = dir.ok_or_else(|| error("argument LOG_DIR is required".into()))?;
    if yes && !cut {
        return Err(error("argument --yes needs --cut".into()));
    }
    Ok(Cli::Check(CheckArgs { dir, cut, yes }))
}

fn restore(mut parser: Parser) -> Result<Cli, CliError> {
    const COMMAND: &str = "ottla storage restore";
    let error = |message: String| CliError::new(RESTORE_USAGE, COMMAND, message);
    let mut args = RestoreArgs::default();
    while let Some(arg) = parser.next().map_err(|fault| error(fault.to_string()))? {
        match arg {
            Arg::Long("config") | Arg::Short('c') => {
                args.config = Some(value(&mut parser, RESTORE_USAGE, COMMAND, "--config/-c")?.into());
            }
            Arg::Long("from") => {
                let id = value(&mut parser, RESTORE_USAGE, COMMAND, "--from")?;
                let invalid = |_| error(format!("argument --from: '{id}' is not the id of a backup"));
                args.from = Some(id.parse::<TopicId>().map_err(invalid)?);
            }
            Arg::Long("brokers") => {
                let ids = value(&mut parser, RESTORE_USAGE, COMMAND, "--brokers")?;
                let parse = |id: &str| id.trim().parse::<NodeId>().ok().filter(|id| *id >= 0);
                let ids: Option<BTreeSet<NodeId>> = ids.split(',').map(parse).collect();
                let invalid = || error("argument --brokers: expected node ids, such as 1,2,3".into());
                args.brokers = ids.ok_or_else(invalid)?;
            }
            Arg::Long("dry-run") => args.dry_run = true,
            Arg::Long("accept-damage") => args.accept_damage = true,
            Arg::Long("help") | Arg::Short('h') => return Ok(Cli::Help(RESTORE_USAGE, RESTORE_HELP)),
            other => return Err(error(unrecognized(&other, RESTORE_USAGE))),
        }
    }
    Ok(Cli::Restore(args))
}

fn random_uuid(mut parser: Parser) -> Result<Cli, CliError> {
    let error = |message: String| CliError::new(UUID_USAGE, "ottla storage random-uuid", message);
    match parser.next().map_err(|fault| error(fault.to_string()))? {
        None => Ok(Cli::Storage(StorageCommand::RandomUuid)),
        Some(Arg::Long("help") | Arg::Short('h')) => Ok(Cli::Help(UUID_USAGE, UUID_HELP)),
        Some(other) => Err(error(unrecognized(&other, UUID_USAGE))),
    }
}

fn format(mut parser: Parser) -> Result<Cli, CliError> {
    const COMMAND: &str = "ottla storage format";
    let error = |message: String| CliError::new(FORMAT_USAGE, COMMAND, message);
    let mut config = None;
    let mut cluster_id = None;
    let mut quorum: Option<(&str, Quorum)> = None;
    let mut ignore_formatted = false;
    let mut release_version = None;
    let mut features = Vec::new();
    let mut scram = Vec::new();
    while let Some(arg) = parser.next().map_err(|fault| error(fault.to_string()))? {
        let option = match &arg {
            Arg::Long("config") | Arg::Short('c') => "--config/-c",
            Arg::Long("cluster-id") | Arg::Short('t') => "--cluster-id/-t",
            Arg::Long("release-version") | Arg::Short('r') => "--release-version/-r",
            Arg::Long("feature") | Arg::Short('f') => "--feature/-f",
            Arg::Long("add-scram") | Arg::Short('S') => "--add-scram/-S",
            Arg::Long("initial-controllers") | Arg::Short('I') => "--initial-controllers/-I",
            Arg::Long("standalone") | Arg::Short('s') => "--standalone/-s",
            Arg::Long("no-initial-controllers") | Arg::Short('N') => "--no-initial-controllers/-N",
            Arg::Long("ignore-formatted") | Arg::Short('g') => "--ignore-formatted/-g",
            Arg::Long("help") | Arg::Short('h') => return Ok(Cli::Help(FORMAT_USAGE, FORMAT_HELP)),
            other => return Err(error(unrecognized(other, FORMAT_USAGE))),
        };
        let mut take = || value(&mut parser, FORMAT_USAGE, COMMAND, option);
        let mut first_controllers = |chosen| match quorum.replace((option, chosen)) {
            Some((before, _)) if before != option => {
                Err(error(format!("argument {option}: not allowed with argument {before}")))
            }
            _ => Ok(()),
        };
        match option {
            "--config/-c" => config = Some(take()?),
            "--cluster-id/-t" => cluster_id = Some(take()?),
            "--release-version/-r" => release_version = Some(take()?),
            "--feature/-f" => features.push(take()?),
            "--add-scram/-S" => scram.push(take()?),
            "--ignore-formatted/-g" => ignore_formatted = true,
            "--standalone/-s" => first_controllers(Quorum::Standalone)?,
            "--no-initial-controllers/-N" => first_controllers(Quorum::NoInitialControllers)?,
            _ => first_controllers(Quorum::InitialControllers(take()?))?,
        }
    }
    let cluster_id = cluster_id.ok_or_else(|| error("argument --cluster-id/-t is required".into()))?;
    let config = config.ok_or_else(|| error("argument --config/-c is required".into()))?.into();
    let quorum = quorum.map_or(Quorum::Unspecified, |(_, quorum)| quorum);
    let args = FormatArgs { config, cluster_id, ignore_formatted, release_version, features, scram, quorum };
    Ok(Cli::Storage(StorageCommand::Format(args)))
}
