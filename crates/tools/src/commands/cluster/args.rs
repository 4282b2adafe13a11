//! The command line of `ottla cluster`. The doc comments are the text of `--help`.

use bytesize::ByteSize;
use clap::{Subcommand, value_parser};
use ottla_types::NodeId;

/// Lowest throttle in bytes per second. A smaller number most likely lacks its unit.
const MIN_THROTTLE: u64 = 1000;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Shows the problems of the cluster and its groups, with brokers, disks and running moves
    #[command(aliases = ["info", "health"])]
    #[command(after_help = "Examples:\n  ottla cluster status\n  ottla cluster status --brokers-only --json")]
    Status {
        /// Ignores groups, racks and the object store. Useful for waiting until the cluster has recovered
        /// from a restart
        #[arg(long)]
        brokers_only: bool,
    },
    /// Spreads replicas and leaders evenly, after showing the plan and asking for confirmation
    #[command(after_help = "Examples:\n  ottla cluster balance --throttle 200MiB")]
    Balance(Options),
    /// Cordons brokers, moves their replicas away, and reports when they can be stopped
    #[command(
        after_help = "Examples:\n  ottla cluster drain 3 4 --dry-run\n  ottla cluster drain 3 --unregister"
    )]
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
    #[command(after_help = "Examples:\n  ottla cluster set-replication-factor orders 3")]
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
    #[command(after_help = "Examples:\n  ottla cluster resend-dead-letters workers --dry-run")]
    ResendDeadLetters(super::resend::Args),
    /// Checks whether it is safe to restart a node now
    #[command(after_help = "Examples:\n  ottla cluster can-stop 2")]
    CanStop {
        /// Id of the broker or controller
        id: NodeId,
    },
    /// Makes the schema registry skip ids that it may have forgotten, as after a start from old disks
    #[command(after_help = "Examples:\n  ottla cluster skip-schema-ids")]
    SkipSchemaIds {
        /// Skips the confirmation prompt
        #[arg(long, short)]
        yes: bool,
    },
    /// Deletes a part of the state that Ottla keeps in the cluster metadata
    #[command(after_help = "Examples:\n  ottla cluster forget schema-ids")]
    Forget {
        /// The part to delete
        part: super::forget::StateKind,
        /// Skips the confirmation prompt
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct Options {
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
pub struct Throttle(pub Option<u64>);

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
