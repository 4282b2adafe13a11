//! `ottla-sim`: runs seeds, shows the progress, and prints the command that replays a failure.
#![expect(clippy::disallowed_methods, reason = "shows the elapsed time")]

use std::{
    io::{IsTerminal, Write},
    ops::Range,
    process::ExitCode,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant, SystemTime},
};

use lexopt::prelude::*;
use ottla_sim::{Failure, InjectedBug, Options, Report, options_of_seed, run};

const USAGE: &str = "\
Runs simulated clusters, one per seed. Checks at every step that no record is lost, duplicated or out of order.

Usage: cargo run --profile sim -p ottla-sim -- [OPTIONS]

  --seeds A..B    run the seeds from A up to but not including B (default: 0..200)
  --for TIME      run new seeds for this long, such as 90s, 20m or 1h; every tenth one uses --mirrors
  --mirrors       run two clusters that mirror each other, with one cutover per 2000 steps
  --seed N        run this seed
  --with A,B      run only the seeds that enable these features and faults, named as in a failure report
  --steps N       number of events during which faults happen (default: 6000)
  --threads N     number of seeds to run at a time (default: number of processors)
  --trace [N]     after a failure, print the last N events (default: 200)
  --fault NAME    inject a bug to verify that a check detects it; `--fault list` prints all names
  --control NAME  do the same runs as --fault, but without injecting the bug
  --keep-going    run all seeds, even after one has failed
  -h, --help      print this text

Exit code: 0 if all seeds pass, 1 if one fails, 2 if the arguments are invalid.";

/// With `--for`, every seed that is a multiple of this number runs two clusters that mirror each other.
const MIRRORS_EVERY: u64 = 10;

struct Arguments {
    seeds: Range<u64>,
    /// How long to keep starting new seeds.
    duration: Duration,
    /// Names of options in `variant.rs`. A seed is skipped unless it enables all of them.
    required_options: Vec<String>,
    options: Options,
    threads: usize,
    keep_going: bool,
}

impl Arguments {
    fn options(&self, seed: u64) -> Options {
        let mixes =
            self.duration < Duration::MAX && self.required_options.is_empty() && self.options.bug.is_none();
        let mirrors = self.options.mirrors || (mixes && seed.is_multiple_of(MIRRORS_EVERY));
        Options { mirrors, ..self.options }
    }

    fn wants(&self, seed: u64) -> bool {
        let drawn = options_of_seed(seed);
        self.required_options.iter().all(|name| drawn.contains(&name.as_str()))
    }
}

enum CliCommand {
    Help,
    ListFaults,
    Run(Arguments),
}

fn main() -> ExitCode {
    match parse() {
        Ok(CliCommand::Help) => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        Ok(CliCommand::ListFaults) => {
            InjectedBug::ALL.iter().for_each(|bug| println!("{}", bug.name()));
            ExitCode::SUCCESS
        }
        Ok(CliCommand::Run(arguments)) => run_seeds(&arguments),
        Err(error) => {
            eprintln!("ottla-sim: {error}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn parse() -> Result<CliCommand, lexopt::Error> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut arguments = Arguments {
        seeds: 0..200,
        duration: Duration::MAX,
        required_options: Vec::new(),
        options: Options::default(),
        threads,
        keep_going: false,
    };
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("seeds") => arguments.seeds = range(&parser.value()?.string()?)?,
            Long("seed") => {
                let seed: u64 = parser.value()?.parse()?;
                arguments.seeds = seed..seed.saturating_add(1);
            }
            Long("for") => {
                arguments.duration = duration(&parser.value()?.string()?)?;
                // Each second of the clock gets a range of a million seeds. Running a seed takes more than a
                // microsecond, so a later invocation never repeats one.
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                arguments.seeds = now.as_secs() * 1_000_000..u64::MAX;
            }
            Long("with") => {
                arguments.required_options = parser.value()?.string()?.split(',').map(Into::into).collect()
            }
            Long("steps") => arguments.options.steps = parser.value()?.parse()?,
            Long("threads") => arguments.threads = parser.value()?.parse::<usize>()?.max(1),
            Long("trace") => {
                let given = parser.optional_value();
                let given = match given {
                    Some(value) => Some(value),
                    None => parser.values().ok().and_then(|mut values| values.next()),
                };
                arguments.options.trace = given.map_or(Ok(200), |value| value.parse())?;
            }
            Long(option @ ("fault" | "control")) => {
                arguments.options.is_control = option == "control";
                let name = parser.value()?.string()?;
                if name == "list" {
                    return Ok(CliCommand::ListFaults);
                }
                let bug = InjectedBug::by_name(&name)
                    .ok_or(format!("unknown bug {name}; --fault list prints all names"))?;
                arguments.options.bug = Some(bug);
            }
            Long("mirrors") => arguments.options.mirrors = true,
            Long("keep-going") => arguments.keep_going = true,
            Short('h') | Long("help") => return Ok(CliCommand::Help),
            other => return Err(other.unexpected()),
        }
    }
    if !arguments.seeds.clone().take(1_000_000).any(|seed| arguments.wants(seed)) {
        return Err("no seed enables all options of --with; src/variant.rs lists their names".into());
    }
    Ok(CliCommand::Run(arguments))
}

fn duration(text: &str) -> Result<Duration, lexopt::Error> {
    let in_unit =
        |(unit, seconds): (char, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds);
    let seconds = [('s', 1), ('m', 60), ('h', 3_600)].into_iter().find_map(in_unit).filter(|it| *it > 0);
    Ok(Duration::from_secs(seconds.ok_or(format!("--for needs a time such as 20m, not {text}"))?))
}

fn range(text: &str) -> Result<Range<u64>, lexopt::Error> {
    let wrong = || format!("--seeds needs a range such as 0..200, not {text}");
    let (first, end) = text.split_once("..").ok_or_else(wrong)?;
    let first = first.parse().map_err(|_| wrong())?;
    let end = end.parse().map_err(|_| wrong())?;
    if first < end { Ok(first..end) } else { Err(wrong().into()) }
}

#[derive(Default)]
struct Totals {
    finished: AtomicU64,
    steps: AtomicU64,
    millis: AtomicU64,
    committed: AtomicUsize,
    tainted: AtomicUsize,
    recoveries: AtomicUsize,
    repairs: AtomicUsize,
    transactions: AtomicUsize,
    cutovers: AtomicUsize,
}

impl Totals {
    fn add(&self, report: &Report) {
        self.steps.fetch_add(report.steps, Ordering::Relaxed);
        self.millis.fetch_add(report.millis, Ordering::Relaxed);
        self.committed.fetch_add(report.committed, Ordering::Relaxed);
        self.tainted.fetch_add(report.tainted, Ordering::Relaxed);
        self.recoveries.fetch_add(report.recoveries, Ordering::Relaxed);
        self.cutovers.fetch_add(report.mirrors.planned + report.mirrors.emergencies, Ordering::Relaxed);
        self.repairs.fetch_add(report.repairs + report.resyncs, Ordering::Relaxed);
        self.transactions.fetch_add(report.transactions, Ordering::Relaxed);
    }
}

fn run_seeds(arguments: &Arguments) -> ExitCode {
    // Silence the panic hook, because a panic is caught and reported as the failure of its seed.
    std::panic::set_hook(Box::new(|_| {}));
    let next = AtomicU64::new(arguments.seeds.start);
    let failed = AtomicUsize::new(0);
    let sums = Totals::default();
    let started = Instant::now();
    let shows = std::io::stderr().is_terminal();
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.seeds.end
                        || started.elapsed() >= arguments.duration
                        || (!arguments.keep_going && failed.load(Ordering::Relaxed) > 0)
                    {
                        return;
                    }
                    if !arguments.wants(seed) {
                        continue;
                    }
                    match run(seed, &arguments.options(seed)) {
                        Ok(report) => sums.add(&report),
                        Err(failure) => {
                            failed.fetch_add(1, Ordering::Relaxed);
                            report(&failure);
                        }
                    }
                    let finished = sums.finished.fetch_add(1, Ordering::Relaxed) + 1;
                    if shows {
                        eprint!("\r{finished} seeds, {} failed ", failed.load(Ordering::Relaxed));
                        // A failure to show the progress does not matter.
                        let _ = std::io::stderr().flush();
                    }
                }
            });
        }
    });
    if shows {
        eprintln!();
    }
    let failed = failed.into_inner();
    println!(
        "{} seeds from {} in {:.1} s, {failed} failed: {} events, {} s of virtual time, {} records and {} \
         transactions committed, {} recovery elections, {} repairs, {} partitions with allowed losses, \
         {} mirror cutovers",
        sums.finished.into_inner(),
        arguments.seeds.start,
        started.elapsed().as_secs_f64(),
        sums.steps.into_inner(),
        sums.millis.into_inner() / 1000,
        sums.committed.into_inner(),
        sums.transactions.into_inner(),
        sums.recoveries.into_inner(),
        sums.repairs.into_inner(),
        sums.tainted.into_inner(),
        sums.cutovers.into_inner(),
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn report(failure: &Failure) {
    println!("{failure}");
}
