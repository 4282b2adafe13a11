//! `ottla storage salvage`: discards missing and corrupt records with the operator's consent (docs/adr/0081).
//!
//! A broker never skips records that it had synced to disk: it copies them from another replica, or waits. If
//! no copy exists, the operator stops the broker and accepts the loss with this command. A *salvage* replaces
//! the lost records with empty batches, so that all others keep their offsets and the log can be used again.
//!
//! Each selected log goes through these steps, and every change is shown and confirmed first:
//!
//! 1. If the log is *closed*, its missing offsets are filled and it is opened. A log is closed if its segment
//!    files contradict its checkpoint (their description in RocksDB), for example because one was deleted.
//! 2. If the log is open but is known to lack its newest records, as on a replaced disk, that loss is
//!    recorded as accepted. This happens only if the command line names the partition.
//! 3. All batches are verified, and the corrupt ones are discarded, one segment at a time.

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
};

use anyhow::{Result, anyhow, ensure};
use ottla_storage::{CollectingLoader, Loader, Log, SalvagePlan};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{Clock, TopicPartition, UNCLEAN_ELECTION_COMMAND};

use super::check::{verify_all, with_logs};
use crate::cli::SalvageArgs;

/// Runs the command. The exit code is 1 if a log still needs to be salvaged.
pub fn run(args: &SalvageArgs, clock: Arc<dyn Clock>) -> ExitCode {
    with_logs(&args.dir, clock, |logs, mut problems| {
        for name in &args.partitions {
            let exists = logs.iter().any(|log| log.partition().to_string() == *name);
            ensure!(exists, "{} has no log named {name} that can be opened", args.dir.display());
        }
        let mut session = Session { args, salvaged: 0, declined: 0 };
        let is_chosen = |log: &&mut Log| {
            args.partitions.is_empty() || args.partitions.contains(&log.partition().to_string())
        };
        for log in logs.iter_mut().filter(is_chosen) {
            let name = log.partition().clone();
            session.salvage(log, &mut problems).map_err(|error| anyhow!("Cannot salvage {name}: {error}"))?;
        }
        problems.iter().try_for_each(|problem| writeln!(io::stdout(), "{problem}"))?;
        let is_complete = problems.is_empty() && session.declined == 0;
        writeln!(io::stdout(), "{}", summary(session.salvaged, is_complete))?;
        Ok(is_complete)
    })
}

/// Returns the last line of the output. `salvaged` is the number of changes that the operator accepted.
fn summary(salvaged: usize, is_complete: bool) -> String {
    let next_step = match salvaged {
        0 => return "Nothing was salvaged".to_owned(),
        _ if is_complete => "The salvage is complete. Start the broker now",
        _ => {
            "The salvage is incomplete, because a change was declined or a problem is listed above. Resolve \
             that, and run this command again. Then start the broker"
        }
    };
    format!(
        "{next_step}, which reports the loss once more. If another replica leads, it replaces the salvaged \
         log. If the partition stays without a leader, `{UNCLEAN_ELECTION_COMMAND}` elects the salvaged log. \
         In a replicated partition, consumers may then read again from the first lost offset"
    )
}

/// Counts the operator's answers so far.
struct Session<'a> {
    args: &'a SalvageArgs,
    salvaged: usize,
    declined: usize,
}

impl Session<'_> {
    /// Takes the steps listed in the module documentation for one log.
    fn salvage(&mut self, log: &mut Log, problems: &mut Vec<String>) -> Result<()> {
        let name = log.partition().clone();
        let is_named = !self.args.partitions.is_empty();
        let lacks_end = log.loss().is_some_and(LogLoss::lacks_end);
        if log.is_closed() {
            // A closed `Log` is an empty stand-in. The salvage passes the real log to this loader, unless the
            // operator declines.
            let opened = CollectingLoader::default();
            log.salvage(opened.begin(&name, log.topic_id()), &mut |plan| self.confirm(&name, plan))?;
            opened.into_logs().into_iter().for_each(|opened| *log = opened);
        } else if lacks_end && is_named && self.confirm(&name, &SalvagePlan::default()) {
            // While its loss is not accepted, such a replica marks itself ineligible for leadership.
            // Accepting it ends that, so that Kafka's controllers can elect the replica.
            let former_start = None; // Only the end of the log is missing, so its start has not moved.
            log.set_loss(Some(LogLoss::salvaged(log.loss(), former_start, log.log_end())))?;
        }
        verify_all(std::slice::from_ref(log), problems)?;
        for ranges in log.reader().corruption().chunk_by(|a, b| a.segment == b.segment) {
            log.discard_corrupt_ranges(ranges, &mut |plan| self.confirm(&name, plan))?;
        }
        Ok(())
    }

    /// Prints what the salvage would discard, asks the operator unless `--yes` was given, and counts the
    /// answer.
    fn confirm(&mut self, name: &TopicPartition, plan: &SalvagePlan) -> bool {
        let shown = writeln!(io::stdout(), "{name}: the salvage {plan}");
        let agrees = shown.and_then(|()| if self.args.yes { Ok(true) } else { ask() }).unwrap_or(false);
        *(if agrees { &mut self.salvaged } else { &mut self.declined }) += 1;
        agrees
    }
}

fn ask() -> io::Result<bool> {
    write!(io::stderr(), "This cannot be undone. Continue? [y/N] ")?;
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer)? == 0 {
        writeln!(io::stderr(), "no answer. In a script, use --yes")?;
    }
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_completion_only_when_no_problem_remains() {
        assert!(summary(1, true).starts_with("The salvage is complete. Start the broker now"));
        assert!(summary(1, false).starts_with("The salvage is incomplete"));
        assert_eq!(summary(0, false), "Nothing was salvaged");
    }
}
