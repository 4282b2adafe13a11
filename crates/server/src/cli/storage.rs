//! Arguments of `ottla storage`, the same as those of kafka-storage.sh.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ottla_backup::restore::{OffsetChoice, UnknownGroups};
use ottla_types::{NodeId, TopicId};

/// A command of `ottla storage`.
#[derive(Debug, PartialEq, Eq, Subcommand)]
pub enum Storage {
    /// A command that kafka-storage.sh has, too.
    #[command(flatten)]
    Kafka(StorageCommand),
    /// Verifies all records in a log directory of a stopped broker
    ///
    /// Exits with 1 if corruption remains. A running broker repairs corruption automatically from a healthy
    /// replica.
    Check(CheckArgs),
    /// Discards missing and corrupt records in a log directory of a stopped broker
    ///
    /// Shows what each log would lose, and asks for confirmation before it changes anything. Use it only if
    /// no other replica and no backup has the records. Exits with 1 if a log still needs to be salvaged.
    Salvage(SalvageArgs),
    /// Creates the first node of a new cluster from the tiered storage bucket
    ///
    /// Run it instead of format, on empty log directories. The new cluster becomes the bucket's owner.
    ///
    /// All brokers of the old cluster must be permanently stopped, except with --test or --dry-run.
    Restore(RestoreArgs),
}

/// A command of kafka-storage.sh.
#[derive(Debug, PartialEq, Eq, Subcommand)]
pub enum StorageCommand {
    /// Shows the log directories of this node. Exits with 1 if one has a problem
    Info {
        /// The configuration file
        #[arg(short, long)]
        config: PathBuf,
    },
    /// Formats the log directories of this node
    Format(FormatArgs),
    /// Prints a random UUID for a new cluster or directory
    RandomUuid,
}

/// Arguments of `check`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct CheckArgs {
    /// The log directory
    #[arg(value_name = "LOG_DIR")]
    pub dir: PathBuf,
}

/// Arguments of `salvage`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct SalvageArgs {
    /// The log directory
    #[arg(value_name = "LOG_DIR")]
    pub dir: PathBuf,
    /// The partitions, such as orders-0. The default is all closed or corrupt logs in the directory
    #[arg(value_name = "PARTITION")]
    pub partitions: Vec<String>,
    /// Answers all questions with yes
    #[arg(short, long)]
    pub yes: bool,
}

/// Arguments of `restore`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct RestoreArgs {
    /// The configuration file of this node. Without it, the settings come from the environment
    #[arg(short, long)]
    pub config: Option<PathBuf>,
    /// The id of the backup, if the bucket has backups of several clusters
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub from: Option<TopicId>,
    /// The node ids of all new brokers. Topics then keep their replication factor
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = node_id)]
    pub brokers: Vec<NodeId>,
    /// Where consumers resume: at the log start offsets (earliest), at the newest offsets whose output was
    /// fully restored (covered, the default), or at their last commits (newest)
    #[arg(long, value_name = "earliest|covered|newest")]
    pub offsets: Option<OffsetChoice>,
    /// Where groups that are not in the backup start: at the log start offsets, or by their reset policy
    #[arg(long, value_name = "earliest|reset", default_value = "earliest")]
    pub unknown_groups: UnknownGroups,
    /// Prints the summary, and writes nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Creates a cluster for a restore test, which can never write to the bucket. The old cluster may keep
    /// running
    #[arg(long)]
    pub test: bool,
    /// Restores what it can, even if some objects are corrupt or missing
    #[arg(long)]
    pub accept_corruption: bool,
    /// Restores even if this node's settings protect the data less than those of the lost cluster
    #[arg(long)]
    pub accept_settings: bool,
    /// Confirms that you have reviewed the security settings that the restore cannot check, which a dry run
    /// lists. Required if the lost cluster had authentication or an authorizer
    #[arg(long)]
    pub security_reviewed: bool,
    /// Confirms that no Kafka broker still uses the bucket. This cannot be detected, because Kafka writes no
    /// heartbeats to it
    #[arg(long)]
    pub kafka_is_stopped: bool,
    /// Lets a restore test read deleted topics, and deleted or lost records, that are still in the bucket
    #[arg(long, requires = "test")]
    pub with_deleted: bool,
}

fn node_id(text: &str) -> Result<NodeId, &'static str> {
    text.trim().parse().ok().filter(|id| *id >= 0).ok_or("expected node ids, such as 1,2,3")
}

/// Arguments of `format`.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct FormatArgs {
    /// The configuration file
    #[arg(short, long)]
    pub config: PathBuf,
    /// The cluster id; see ottla storage random-uuid
    #[arg(short = 't', long, value_name = "ID", allow_hyphen_values = true)]
    pub cluster_id: String,
    /// Skips directories that are formatted already
    #[arg(short = 'g', long)]
    pub ignore_formatted: bool,
    /// The Kafka release that determines the initial feature levels
    #[arg(short, long, value_name = "VERSION")]
    pub release_version: Option<String>,
    /// The level of one feature; may be repeated
    #[arg(short, long = "feature", value_name = "NAME=LEVEL")]
    pub features: Vec<String>,
    /// The SCRAM credential of an initial user; may be repeated
    #[arg(short = 'S', long = "add-scram", value_name = "CREDENTIAL")]
    pub scram: Vec<String>,
    /// Makes this controller the only initial voter
    #[arg(short, long, group = "quorum")]
    pub standalone: bool,
    /// Joins an existing quorum through controller.quorum.bootstrap.servers
    #[arg(short = 'N', long, group = "quorum")]
    pub no_initial_controllers: bool,
    /// The initial voters, as ID@HOST:PORT:DIRECTORY,ID@HOST:PORT:DIRECTORY
    #[arg(short = 'I', long, group = "quorum", value_name = "LIST")]
    pub initial_controllers: Option<String>,
    /// Joins a restored cluster even if this node's settings protect the data less
    #[arg(long)]
    pub accept_settings: bool,
}

impl FormatArgs {
    /// Returns how the initial controllers are chosen.
    pub fn quorum(&self) -> InitialQuorum {
        match &self.initial_controllers {
            Some(list) => InitialQuorum::InitialControllers(list.clone()),
            None if self.standalone => InitialQuorum::Standalone,
            None if self.no_initial_controllers => InitialQuorum::NoInitialControllers,
            None => InitialQuorum::Unspecified,
        }
    }
}

/// The initial controllers of a dynamic quorum (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialQuorum {
    /// No option was given.
    Unspecified,
    /// `--standalone`: only this process.
    Standalone,
    /// `--no-initial-controllers`: this process finds them over the network.
    NoInitialControllers,
    /// `--initial-controllers`: `id@host:port:directory`, separated by commas.
    InitialControllers(String),
}
