//! Deterministic simulation of a cluster on one thread. The real cores of Raft, the controller, partitions
//! and groups run under a virtual clock, while the network drops messages, disks lose unsynced data,
//! processes die and clocks drift. A single seed determines everything that happens in a run.
//!
//! [`run`] runs one seed. Producers, group members and an operator keep working while faults are injected,
//! and `oracle` checks the invariants after every step. At the end, all faults are healed and the cluster
//! must recover.
//!
//! Each run chooses its features and faults at random, independently of each other (`variant.rs`,
//! docs/adr/0058):
//!
//! - Clients copy records in transactions (`client/copier.rs`), with `transaction.version` 0 to 2. Messages
//!   of old transactions arrive late, and clients fence each other.
//! - Consumer groups and a Streams group rebalance (`client/modern.rs`). One group changes its protocol.
//! - Share consumers work on a queue with dead letters (`client/worker.rs`), without share sessions. They
//!   also read the records that the transactional clients write.
//! - Topics are tiered (`broker/tiers.rs`). The bucket and the remote log metadata are simulated.
//! - The continuous balancer runs (`balancer.rs`). Brokers join, get cordoned and fail permanently.
//! - Replicas compact the topics of groups and transactions with the real cleaner (`log/compaction.rs`).
//! - Brokers have racks, or two log directories (`broker/dirs.rs`).
//! - Isolated brokers fence themselves, and leaders hand over leadership (`broker/connectivity.rs`).
//!
//! The production logic runs for the coordinators, the replica fetcher with its sessions, the observer of the
//! metadata quorum, log recovery, and recovery elections. The drivers in this crate (`replica`, `broker`,
//! `quorum`, `log`) replace the threads, sockets and files around that logic. The leader's side of fetch
//! sessions is a simplified model.
//!
//! Simulated disks have segments and a page cache. They lose unsynced data (in each file independently), fail
//! syncs, lose synced files, or are replaced, and all nodes may lose power at once. `variant.rs` chooses
//! among these faults for each run. A controller's disk only loses unsynced data or is replaced.
//!
//! Most syncs for acknowledgements go through a write-ahead journal, which leaves the recovery point behind
//! (`log/journal.rs`). Runs that lose files also lose journals.
//!
//! The disks that hold partitions can also corrupt batches, hang and fill up, which exercises the real repair
//! logic (ADR 0027).
//!
//! The wall clock of one machine may jump by days (`world/clocks.rs`).
//!
//! With [`Options::mirrors`], two clusters mirror each other, and cut over back and forth (`pair.rs`).
//!
//! An [`InjectedBug`] injects a bug into the drivers, to show that the checks detect it.

mod balancer;
mod broker;
mod client;
mod disk;
mod env;
mod faulty_controller;
mod injected_bug;
mod log;
mod member_state;
mod message;
mod mirroring;
mod nemesis;
mod network;
mod node;
mod oracle;
mod pair;
mod quorum;
mod remedies;
mod replica;
mod rng;
mod setup;
mod sharing;
mod skew;
mod tiering;
mod trace;
mod variant;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use injected_bug::InjectedBug;
pub use mirroring::MirrorCounts;
pub use oracle::{BalanceCounts, Violation};
pub use sharing::ShareCounts;
pub use tiering::TierCounts;

use client::Client;
use oracle::Oracle;
use pair::Pair;
use variant::RunFeatures;
use world::World;

/// Options for one run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of events during which faults happen. Runs with many features take up to five times as many.
    pub steps: u64,
    /// Number of last events to keep for the report of a failure.
    pub trace: usize,
    /// A bug to inject.
    pub bug: Option<InjectedBug>,
    /// True for the control run of an injected bug, which has the same options but not the bug.
    pub is_control: bool,
    /// True to simulate two clusters that mirror each other. Ignored if `bug` is set, because the bug then
    /// determines the options.
    pub mirrors: bool,
}

impl Options {
    fn variant(&self, seed: u64) -> RunFeatures {
        match self.bug {
            Some(bug) => bug.variant(),
            None if self.mirrors => RunFeatures::of(seed).with_mirrors(),
            None => RunFeatures::of(seed),
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self { steps: 6_000, trace: 0, bug: None, is_control: false, mirrors: false }
    }
}

/// Result of a successful run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Number of events.
    pub steps: u64,
    /// Virtual time in milliseconds.
    pub millis: u64,
    /// Number of committed records.
    pub committed: usize,
    /// Number of partitions that lost records in a way that is allowed.
    pub tainted: usize,
    /// Number of elections after all in-sync and eligible replicas were gone.
    pub recoveries: usize,
    /// Number of corrupt batches that were repaired in place.
    pub repairs: usize,
    /// Number of corrupt replicas that discarded their logs and resynced.
    pub resyncs: usize,
    /// Number of batches that compaction has rewritten or removed.
    pub compacted: usize,
    /// Number of committed transactions.
    pub transactions: usize,
    /// Number of checked moves of a partition or active task between members of modern groups.
    pub handovers: usize,
    /// Number of classic groups that became consumer groups.
    pub upgrades: usize,
    /// Number of consumer groups that became classic groups.
    pub downgrades: usize,
    /// The checked events of the share group.
    pub shares: ShareCounts,
    /// The checked events of tiered storage.
    pub tiers: TierCounts,
    /// The checked events of the balancer.
    pub balance: BalanceCounts,
    /// The checked events of mirrors.
    pub mirrors: MirrorCounts,
    /// Checksum of all events. Equal runs have equal checksums.
    pub checksum: u64,
}

/// A failed run.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// Number of the event at which the run failed.
    pub step: u64,
    /// Virtual time in milliseconds.
    pub millis: u64,
    /// The check that failed.
    pub violation: Violation,
    /// The last events, oldest first, as many as requested.
    pub trace: Vec<String>,
    /// The options of the run.
    pub options: Options,
    /// The features and faults that were chosen for the run.
    pub variant: Vec<&'static str>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { seed, step, millis, violation, options, trace, variant } = self;
        for line in trace {
            writeln!(f, "{line}")?;
        }
        writeln!(
            f,
            "seed {seed} failed at step {step}, {millis} ms: {}: {}",
            violation.check, violation.what
        )?;
        writeln!(f, "the run has: {}", variant.join(" "))?;
        let option = if options.is_control { "control" } else { "fault" };
        let bug = options.bug.map(|bug| format!(" --{option} {}", bug.name())).unwrap_or_default();
        let mirrors = if options.mirrors { " --mirrors" } else { "" };
        write!(
            f,
            "replay: cargo run --profile sim -p ottla-sim -- --seed {seed} --steps {}{bug}{mirrors} \
             --trace 200",
            options.steps
        )
    }
}

/// Address of the operator. Other clients have higher addresses.
const OPERATOR: i32 = 1000;
/// Addresses of the classic group's members.
const MEMBERS: std::ops::Range<i32> = 1200..1203;
/// Address of the client that watches the classic group.
const WATCHER: i32 = 1250;
/// Id of the classic group.
const GROUP: &str = "group";

/// Returns the names of the features and faults that a seed selects.
#[must_use]
pub fn options_of_seed(seed: u64) -> Vec<&'static str> {
    RunFeatures::of(seed).names()
}

/// Runs one seed.
///
/// # Errors
/// Returns the first check that failed. A panic in a core counts as a failed check.
pub fn run(seed: u64, options: &Options) -> Result<Report, Box<Failure>> {
    let bug = if options.is_control { None } else { options.bug };
    faulty_controller::inject_bug(bug);
    let new = |seed| World::new(seed, options.variant(seed), bug, options.trace);
    let mut worlds = vec![new(seed)];
    if worlds[0].variant.mirrors {
        worlds.push(new(!seed));
    }
    let result = catch_unwind(AssertUnwindSafe(|| match &mut worlds[..] {
        [world] => run_world(world, options).map(|()| MirrorCounts::default()),
        both => Pair::run(both, options.steps.div_ceil(STEPS_PER_CUTOVER), bug),
    }));
    let violation = match result {
        Ok(Ok(mirrors)) => return Ok(report(&worlds, mirrors)),
        Ok(Err(violation)) => violation,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Violation { check: "no-panic", what: text.unwrap_or_default() }
        }
    };
    let names: Vec<_> = worlds.iter().map(|world| world.variant.names()).collect();
    Err(Box::new(Failure {
        seed,
        step: worlds.iter().map(|world| world.steps).sum(),
        millis: worlds[0].now / 1000,
        violation,
        trace: trace::merge(worlds.iter_mut().map(|world| world.trace.take()).collect(), options.trace),
        options: *options,
        variant: names.join(&"and in cluster B:"),
    }))
}

fn report(worlds: &[World], mirrors: MirrorCounts) -> Report {
    let sum = |count: fn(&Oracle) -> usize| worlds.iter().map(|world| count(&world.oracle)).sum();
    let oracle = &worlds[0].oracle;
    Report {
        steps: worlds.iter().map(|world| world.steps).sum(),
        millis: worlds[0].now / 1000,
        committed: sum(Oracle::committed),
        tainted: sum(Oracle::partitions_with_allowed_loss),
        recoveries: sum(|it| it.recoveries),
        repairs: oracle.repairs,
        resyncs: oracle.resyncs,
        compacted: sum(|it| it.compacted),
        transactions: sum(|it| it.transactions.committed()),
        handovers: oracle.ownership.handovers,
        upgrades: oracle.groups.upgrades,
        downgrades: oracle.groups.downgrades,
        shares: oracle.shares.counts,
        tiers: oracle.tiers.counts,
        balance: oracle.balance.counts(&oracle.image),
        mirrors,
        checksum: worlds.iter().fold(0, |sum, world| sum ^ world.trace.checksum()),
    }
}

/// Number of [`Options::steps`] per cutover in a run with two clusters.
const STEPS_PER_CUTOVER: u64 = 2_000;
/// Virtual time in microseconds within which all topics must be created, or the run fails.
const STARTUP_TIMEOUT_US: u64 = 20_000_000;
/// Virtual time in microseconds within which the cluster must recover from the last faults, or the run fails.
const RECOVERY_TIMEOUT_US: u64 = 40_000_000;
/// Virtual time in microseconds for which unrepaired corruption can keep extending the recovery deadline.
/// Repairs back off for up to 30 s, and may do so three times: once until an intact replica leads, and once
/// for each of two replicas that resync in turn.
const REPAIRS_US: u64 = RECOVERY_TIMEOUT_US + 3 * 30_000_000;

/// Virtual time in microseconds after the last fault at which the operator starts to intervene (see
/// `remedies`).
const INTERVENTION_DELAY_US: u64 = 8_000_000;
/// Virtual time in microseconds between two checks for recovery. It must not be a multiple of a client's
/// interval, because otherwise every check could find one of that client's writes in flight.
const CHECK_INTERVAL_US: u64 = 211_000;

fn run_world(world: &mut World, options: &Options) -> Result<(), Violation> {
    setup::populate(world);
    world.network.heal_all();
    while !is_set_up(world) {
        world.step()?;
        if world.now > STARTUP_TIMEOUT_US {
            return oracle::violation("cluster-starts", "topics could not be created");
        }
    }
    nemesis::run_opening_scenario(world)?;
    let end = world.steps + options.steps * world.variant.length();
    world.nemesis_after(100_000);
    while world.steps < end {
        world.step()?;
    }
    recover(world)
}

/// Heals all faults, and waits until the cluster has recovered.
fn recover(world: &mut World) -> Result<(), Violation> {
    world.heal();
    let healed = world.now;
    let mut deadline = healed + RECOVERY_TIMEOUT_US;
    loop {
        let until = world.now + CHECK_INTERVAL_US;
        while world.now < until {
            world.step()?;
        }
        let Err(unfinished) = world.check_recovered() else { return Ok(()) };
        // Trace every attempt, because a write in flight can hide the persistent cause in the last one.
        world.trace_line(0, &format!("not recovered: {unfinished:?}"));
        if world.now > healed + INTERVENTION_DELAY_US {
            remedies::apply(world);
        }
        if world.now < healed + REPAIRS_US && nemesis::has_corruption(world) {
            // The balancer starts only when all replicas are intact, so it needs the full recovery time from
            // then on.
            let rest = if world.variant.balances { RECOVERY_TIMEOUT_US } else { RECOVERY_TIMEOUT_US / 2 };
            deadline = deadline.max(world.now + rest);
        }
        if world.now > deadline {
            return Err(unfinished);
        }
    }
}

fn is_set_up(world: &World) -> bool {
    matches!(world.client(OPERATOR), Some(Client::Operator(operator)) if operator.is_ready())
}
