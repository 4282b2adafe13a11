//! `ottla storage check`: verifies all logs of a stopped broker, and cuts out damage on request.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    process::ExitCode,
    sync::Arc,
};

use anyhow::{Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use ottla_storage::{Collect, Damage, DirOptions, Fault, Loader, Log, LogDir, MissingLog, PartitionLoader};
use ottla_types::{Clock, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::cli::CheckArgs;

/// The logs of a dir, and texts about those that cannot be opened.
#[derive(Default)]
struct Found {
    logs: Collect,
    problems: Mutex<Vec<String>>,
}

impl Loader for Found {
    fn begin(&self, partition: &TopicPartition, topic_id: TopicId) -> Box<dyn PartitionLoader> {
        self.logs.begin(partition, topic_id)
    }

    fn missing(&self, log: MissingLog) {
        self.problems.lock().push(format!("{} has lost records: its directory is gone", log.partition));
    }

    fn failed(&self, partition: &TopicPartition, fault: Fault) -> Result<(), Fault> {
        self.problems.lock().push(format!("{partition} cannot be opened: {fault}"));
        Ok(())
    }
}

/// Runs the command. The exit code is 0 if no damage is left, and 1 otherwise.
pub fn run(args: &CheckArgs, clock: Arc<dyn Clock>) -> ExitCode {
    // Opening a log may cut off a torn end, which the operator must hear of.
    drop(crate::logging::start(&[("OTTLA_LOG".into(), "warn".into())], Arc::clone(&clock)));
    match check(args, clock) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(problem) => ottla_tools::print("", &format!("{problem}\n"), 1),
    }
}

/// Returns the number of problems that are left.
fn check(args: &CheckArgs, clock: Arc<dyn Clock>) -> Result<usize> {
    let dir = open(&args.dir, clock)?;
    let found = Found::default();
    let removed = dir.load(&found)?.truncated_bytes;
    let mut problems = found.problems.into_inner();
    let mut logs = found.logs.into_logs();
    if removed > 0 {
        problems.push(format!("Removed {removed} bytes of damaged log ends after a crash, as a start does"));
    }
    let total = logs.iter().map(|log| log.reader().size()).sum();
    let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {eta} left")?;
    let bar = ProgressBar::new(total).with_style(style);
    logs.iter().for_each(|log| verify(log, &bar, &mut problems));
    bar.finish_and_clear();

    let mut left = problems.len();
    let count = logs.len();
    problems.iter().try_for_each(|problem| writeln!(io::stdout(), "{problem}"))?;
    for log in &mut logs {
        for ranges in log.reader().damage().chunk_by(|a, b| a.segment == b.segment) {
            left += if offer_to_cut(log, ranges, args)? { 0 } else { ranges.len() };
        }
    }
    let was_clean = dir.was_clean();
    let epoch = dir.previous_broker_epoch();
    let has_loss = !problems.is_empty();
    logs.into_iter().try_for_each(Log::close)?;
    if was_clean {
        // The epoch promises the controller that no record is missing.
        dir.close(if has_loss { -1 } else { epoch.unwrap_or(-1) })?;
    }
    writeln!(io::stdout(), "Logs checked: {count}, with {total} bytes. Problems left: {left}")?;
    if left > problems.len() && !args.cut {
        let hint =
            "A running broker copies damaged records from other replicas. Without a healthy copy, use --cut";
        writeln!(io::stdout(), "{hint}")?;
    }
    Ok(left)
}

fn open(path: &Path, clock: Arc<dyn Clock>) -> Result<LogDir> {
    let shown = path.display();
    let user = rustix::process::geteuid();
    let owner = fs::metadata(path.join(".lock")).map_or(0, |lock| lock.uid());
    ensure!(
        !user.is_root() || owner == 0,
        "The broker of {shown} could not open files that root writes. Run the check with `sudo -u '#{owner}'`"
    );
    match LogDir::open(path, DirOptions::default(), clock) {
        Err(Fault::NotFormatted { .. }) => {
            bail!("{shown} has no meta.properties. Name one entry of log.dirs")
        }
        Err(Fault::Locked { .. }) => bail!("{shown} is locked by another process. Stop its broker first"),
        opened => Ok(opened?),
    }
}

/// Verifies a log. Adds the problems that cannot be cut out.
fn verify(log: &Log, bar: &ProgressBar, problems: &mut Vec<String>) {
    let reader = log.reader();
    let name = log.partition();
    let mut buffer = Vec::new();
    if log.loss().is_some() {
        problems
            .push(format!("{name} has lost records. Its broker fetches them from another replica if it can"));
    }
    let mut next = Some(0);
    while let Some(from) = next {
        next = match reader.scrub(from, &mut buffer) {
            Ok(scrubbed) => {
                scrubbed.inspect(|scrubbed| bar.inc(scrubbed.bytes)).map(|scrubbed| scrubbed.next)
            }
            Err(fault) => {
                problems.push(format!("{name}: {fault}. Restore or remove the file"));
                reader.segment_after(&fault)
            }
        };
    }
}

/// Prints the damaged ranges of one segment, and cuts them out if the operator agrees. Returns true if they
/// are gone.
fn offer_to_cut(log: &mut Log, ranges: &[Damage], args: &CheckArgs) -> Result<bool> {
    let name = log.partition().clone();
    let path = log.reader().segment_path(ranges[0].segment);
    for Damage { bytes, offsets, .. } in ranges {
        let first = offsets.start;
        let last = offsets.end - 1;
        let file = path.display();
        let place = format!("bytes {} to {}", bytes.start, bytes.end - 1);
        writeln!(
            io::stdout(),
            "{name} is damaged: offsets {first} to {last} cannot be read from {file} ({place})"
        )?;
    }
    if !args.cut
        || !(args.yes || ask("Cut them out? Their records are lost, unless another replica has them.")?)
    {
        return Ok(false);
    }
    log.cut_out(ranges)
        .map_err(|fault| anyhow!("Cannot cut the damage out of {}: {fault}", path.display()))?;
    writeln!(io::stdout(), "{name}: cut the damage out of {}", path.display())?;
    Ok(true)
}

fn ask(question: &str) -> io::Result<bool> {
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer)? == 0 {
        writeln!(io::stderr(), "no answer. In a script, use --yes")?;
    }
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
