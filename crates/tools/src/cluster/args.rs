//! The command line of `ottla cluster`. The doc comments are the text of `--help`.

use bytesize::ByteSize;
use clap::{Parser, Subcommand, value_parser};
use clap_complete::Shell;
use ottla_diagnosis::text::quoted;
use ottla_types::NodeId;

/// Lowest throttle in bytes per second. A smaller number most likely lacks its unit.
const MIN_THROTTLE: u64 = 1000;
/// The address of a node with the default configuration.
const DEFAULT_SERVER: &str = "localhost:9092";

// Shell completion scripts need the whole command line, starting with the program name.
#[derive(Debug, Parser)]
#[command(name = "ottla", bin_name = "ottla", disable_help_subcommand = true)]
pub(super) struct Ottla {
    #[command(subcommand)]
    pub program: Program,
}

#[derive(Debug, Subcommand)]
pub(super) enum Program {
    /// Shows, balances and drains a running cluster
    #[command(
        after_help = "Exit codes: 0 done, 1 error or refusal, 2 wrong usage, 3 unhealthy or not safe, \
                            130 interrupted."
    )]
    Cluster(Args),
}

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Brokers to connect to first, separated by commas
    #[arg(long, global = true, value_name = "HOST:PORT", default_value = DEFAULT_SERVER)]
    pub bootstrap_server: String,
    /// File with settings for TLS and SASL, as for Kafka's tools
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<String>,
    /// Prints one JSON object for scripts
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// Returns the shell-quoted prefix for another command against the same cluster.
    pub(super) fn command_prefix(&self) -> String {
        let mut line = String::from("ottla cluster");
        if self.bootstrap_server != DEFAULT_SERVER {
            line += &format!(" --bootstrap-server {}", quoted(&self.bootstrap_server));
        }
        if let Some(file) = &self.command_config {
            line += &format!(" --command-config {}", quoted(file));
        }
        line
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Shows the problems of the cluster and its groups, with brokers, disks and running moves
    Status {
        /// Ignores groups and racks. Useful for waiting until the cluster has recovered from a restart
        #[arg(long)]
        brokers_only: bool,
    },
    /// Spreads replicas and leaders evenly, after showing the plan and asking for confirmation
    Balance(Options),
    /// Cordons brokers, moves their replicas away, and reports when they can be stopped
    Drain {
        /// Ids of the brokers
        #[arg(required = true, value_name = "ID")]
        ids: Vec<NodeId>,
        /// After draining, waits until the brokers have stopped, and unregisters them
        #[arg(long)]
        unregister: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Changes the replication factor of a topic by adding or removing replicas
    SetReplicationFactor {
        /// Name of the topic
        topic: String,
        /// Number of replicas of each partition
        #[arg(value_parser = value_parser!(u16).range(1..))]
        factor: u16,
        #[command(flatten)]
        options: Options,
    },
    /// Resends the dead letters of a share group to their original topics, with keys and headers
    ResendDeadLetters(super::resend::Args),
    /// Checks whether it is safe to restart a node now
    CanStop {
        /// Id of the broker or controller
        id: NodeId,
    },
    /// Deletes a part of the state that Ottla keeps in the cluster metadata
    Forget {
        /// The part to delete
        part: super::forget::StateKind,
        /// Skips the confirmation prompt
        #[arg(long, short)]
        yes: bool,
    },
    /// Prints a shell completion script for these commands
    Completions {
        /// Name of the shell
        shell: Shell,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Shows the plan, and changes nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    pub yes: bool,
    /// Accepts a plan that reduces the rack diversity of partitions; --yes alone does not
    #[arg(long)]
    pub allow_fewer_racks: bool,
    /// Bytes per second that each broker may send and fetch for moves, or "none"
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = throttle)]
    pub throttle: Throttle,
    /// Maximum number of replica copies that a broker sends or receives at a time
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=200))]
    pub moves_per_broker: u16,
    /// Maximum disk usage; no replica is moved to a disk that would then exceed it
    #[arg(long, value_name = "PERCENT", default_value_t = 85, value_parser = value_parser!(u8).range(1..=100))]
    pub disk_limit: u8,
}

/// Bytes per second. `None` for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Throttle(pub Option<u64>);

fn throttle(text: &str) -> Result<Throttle, &'static str> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Throttle(None));
    }
    match text.trim_end_matches("/s").parse() {
        Ok(ByteSize(rate)) if rate >= MIN_THROTTLE => Ok(Throttle(Some(rate))),
        _ => Err("give a size of at least 1KB, such as 50MB, or \"none\""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_a_throttle_when_it_lacks_its_unit() {
        assert_eq!(throttle("50MB/s"), Ok(Throttle(Some(50_000_000))));
        assert_eq!(throttle("None"), Ok(Throttle(None)));
        assert!(["50", "0", "-1", "fast", ""].iter().all(|text| throttle(text).is_err()));
    }
}
