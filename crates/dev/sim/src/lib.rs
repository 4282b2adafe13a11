//! Simulates a cluster on one thread. The real cores of raft, controller, partitions and groups run under a
//! virtual clock. Networks lose messages, disks lose unsynced data, processes die and clocks drift. One seed
//! determines everything.
//!
//! [`run`] runs one seed. Producers, group members and an operator work while faults happen, and `oracle`
//! checks every step. At the end all faults are healed, and the cluster must recover.
//!
//! In some runs, clients copy records in transactions (`client/copier.rs`) instead of reading them in groups,
//! with `transaction.version` 0 to 2. Messages of old transactions arrive late, and clients fence each other.
//!
//! In other runs, consumer groups and a Streams group rebalance (`client/modern.rs`). One group changes
//! between the classic and the new protocol.
//!
//! From [`FIRST_SHARE_SEED`] on, share consumers work on a queue with dead letters (`client/worker.rs`).
//! `oracle/shares.rs` says what is promised to them. Share sessions are not simulated.
//!
//! From [`FIRST_TIERED_SEED`] on, topics are tiered (`broker/tiers.rs`). The bucket and the log of remote
//! segments are stand-ins (`tiering.rs`), and `oracle/tiers.rs` has the promises. These runs delete no
//! topics, and their disks neither damage batches nor lose single files.
//!
//! From [`FIRST_BALANCE_SEED`] on, the continuous balancer runs (`balancer.rs`). Brokers join, get cordoned
//! and die for good (`nemesis/brokers.rs`). `oracle/balance.rs` has the promises. Brokers have no racks, and
//! one log dir without a limit.
//!
//! From [`FIRST_CUT_SEED`] on, brokers step aside and leaders hand over (`broker/standing.rs`). Each run
//! begins with one lasting cut, which the cluster must work around (`nemesis/gray.rs`).
//!
//! The real rules run: coordinators, the fetcher with its sessions, the observer of the metadata quorum, the
//! recovery of logs, and recovery elections. The drivers of this crate (`replica`, `broker`, `quorum`, `log`)
//! replace the threads, sockets and files around them. The leader's side of fetch sessions is a stand-in.
//!
//! Disks have segments and a page cache. They lose unsynced files out of order, fail syncs, lose synced
//! files, or are replaced. All nodes may lose power at once. `variant.rs` chooses among these for each run.
//! The disk of a controller only loses unsynced data, or is replaced.
//!
//! Disks of partitions also damage batches, hang and fill. The real rules of repair then run (ADR 0027).
//!
//! The wall clock of one machine may step by days (`world/clocks.rs`).
//!
//! [`PlantedFault`] plants a fault in the drivers, to show that the checks find it.

mod balancer;
mod broker;
mod client;
mod disk;
mod env;
mod fault;
mod holding;
mod log;
mod machine;
mod message;
mod nemesis;
mod network;
mod node;
mod oracle;
mod quorum;
mod replica;
mod rng;
mod sharing;
mod skew;
mod tiering;
mod trace;
mod variant;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

pub use fault::PlantedFault;
pub use oracle::{BalanceCounts, Violation};
pub use sharing::ShareCounts;
pub use tiering::TierCounts;
pub use variant::{FIRST_BALANCE_SEED, FIRST_CUT_SEED, FIRST_SHARE_SEED, FIRST_TIERED_SEED};

use client::{
    Auditor, Client, Copier, Deleter, INPUT, Member, ModernMember, OUTPUT, Operator, Producer, Rereader,
    Wanted, Watcher, Worker,
};
use sharing::{DEAD_LETTERS, JOBS};
use world::World;

/// Options for one run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of events during which faults happen. Runs with newer groups, tiers, cuts or the balancer take
    /// twice as many.
    pub steps: u64,
    /// Number of last events to keep for the report of a failure.
    pub trace: usize,
    /// A fault to plant.
    pub fault: Option<PlantedFault>,
}

impl Default for Options {
    fn default() -> Self {
        Self { steps: 6_000, trace: 0, fault: None }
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
    /// Number of damaged batches that were replaced in place.
    pub repairs: usize,
    /// Number of damaged replicas that started over.
    pub starts_over: usize,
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
    /// Checksum of all events. Equal runs have equal checksums.
    pub sum: u64,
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
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { seed, step, millis, violation, options, trace } = self;
        for line in trace {
            writeln!(f, "{line}")?;
        }
        writeln!(
            f,
            "seed {seed} failed at step {step}, {millis} ms: {}: {}",
            violation.check, violation.what
        )?;
        let fault = options.fault.map(|fault| format!(" --fault {}", fault.name())).unwrap_or_default();
        write!(
            f,
            "replay: cargo run -p ottla-sim -- --seed {seed} --steps {}{fault} --trace 200",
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

/// Runs one seed.
///
/// # Errors
/// Returns the first check that failed. A panic in a core counts as a failed check.
pub fn run(seed: u64, options: &Options) -> Result<Report, Box<Failure>> {
    machine::plant(options.fault);
    let mut world = World::new(seed, options.fault, options.trace);
    let result = catch_unwind(AssertUnwindSafe(|| run_world(&mut world, options)));
    let violation = match result {
        Ok(Ok(())) => {
            return Ok(Report {
                steps: world.steps,
                millis: world.now / 1000,
                committed: world.oracle.committed(),
                tainted: world.oracle.tainted(),
                recoveries: world.oracle.recoveries,
                repairs: world.oracle.repairs,
                starts_over: world.oracle.starts_over,
                transactions: world.oracle.transactions.committed(),
                handovers: world.oracle.ownership.handovers,
                upgrades: world.oracle.groups.upgrades,
                downgrades: world.oracle.groups.downgrades,
                shares: world.oracle.shares.counts,
                tiers: world.oracle.tiers.counts,
                balance: world.oracle.balance.counts(&world.oracle.image),
                sum: world.trace.sum(),
            });
        }
        Ok(Err(violation)) => violation,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Violation { check: "no-panic", what: text.unwrap_or_default() }
        }
    };
    let step = world.steps;
    let millis = world.now / 1000;
    let trace = world.trace.take();
    Err(Box::new(Failure { seed, step, millis, violation, trace, options: *options }))
}

/// Longest virtual time in microseconds until all topics are created. After that, the run fails.
const FOUNDING_US: u64 = 20_000_000;
/// Longest virtual time in microseconds until the cluster recovers from the last faults. After that, the run
/// fails.
const HEALING_US: u64 = 40_000_000;
/// Longest virtual time in microseconds for which damage extends that limit. Repairs pause for up to 30 s:
/// once until a healthy replica leads, and once for each of two replicas that start over in turn.
const REPAIRS_US: u64 = HEALING_US + 3 * 30_000_000;

fn run_world(world: &mut World, options: &Options) -> Result<(), Violation> {
    populate(world);
    world.network.calm();
    let failure = |world: &World, why: &str| Violation {
        check: "recovers",
        what: format!("{why}: {:?}, {:?}", world.unfinished(), world.oracle.difference(&world.disks())),
    };
    while !is_founded(world) {
        world.step()?;
        if world.now > FOUNDING_US {
            return Err(failure(world, "topics could not be created"));
        }
    }
    if world.variant.cuts {
        nemesis::hold_one_cut(world)?;
    } else if world.variant.balances && world.rng.permille(400) {
        nemesis::replace_host(world)?;
    } else if world.variant.watches_stable && world.client(WATCHER).is_some() {
        nemesis::replace_coordinator(world, GROUP, MEMBERS)?;
    }
    // Several sessions of groups, segments of tiers or plans of the balancer must fit into a run.
    let variant = world.variant;
    let is_long = variant.modern_groups || variant.share_groups || variant.tiers || variant.balances;
    let end = world.steps + options.steps * if is_long || variant.cuts { 2 } else { 1 };
    world.nemesis_after(100_000);
    while world.steps < end {
        world.step()?;
    }
    world.heal();
    let healed = world.now;
    let mut deadline = healed + HEALING_US;
    loop {
        let until = world.now + 200_000;
        while world.now < until {
            world.step()?;
        }
        if world.unfinished().is_none() && world.oracle.difference(&world.disks()).is_none() {
            return Ok(());
        }
        if world.now > healed + HEALING_US / 2 {
            world.known.leaderless = world.oracle.needs_operator();
            nemesis::restore_deleted(world);
        }
        if world.now < healed + REPAIRS_US && nemesis::has_damage(world) {
            deadline = deadline.max(world.now + HEALING_US / 2);
        }
        if world.now > deadline {
            return Err(failure(world, "the cluster did not recover"));
        }
    }
}

fn is_founded(world: &World) -> bool {
    matches!(world.client(OPERATOR), Some(Client::Operator(operator)) if operator.is_ready())
}

/// Adds nodes and clients.
fn populate(world: &mut World) {
    let layout = world.rng.below(5);
    let brokers = match layout {
        _ if world.variant.single => 1,
        0 | 1 => 3,
        2 => 4,
        _ => 3 + world.rng.below(2),
    };
    let brokers = i32::try_from(brokers).expect("few");
    if layout < 3 || world.variant.single {
        (1..=brokers).for_each(|id| world.add_node(id, id <= 3, true));
    } else {
        (1..=3).for_each(|id| world.add_node(id, true, false));
        (11..11 + brokers).for_each(|id| world.add_node(id, false, true));
    }
    let min_isr = |world: &mut World| i32::try_from(world.rng.between(1, 2)).expect("few");
    (21..21 + world.variant.joiners).for_each(|id| world.add_node(id, true, false));
    let unclean = world.variant.unclean;
    let transactions = world.variant.transactions.is_some();
    let share_groups = world.variant.share_groups;
    let mut topic = |name: &str, partitions| {
        let min_isr = min_isr(world);
        Wanted { name: name.to_owned(), partitions, min_isr, unclean: unclean.contains(&name) }
    };
    let plan = if share_groups {
        vec![topic(OFFSETS_TOPIC, 1), topic(SHARE_STATE_TOPIC, 2), topic(DEAD_LETTERS, 1), topic(JOBS, 2)]
    } else if transactions {
        vec![topic(OFFSETS_TOPIC, 1), topic(TRANSACTIONS_TOPIC, 2), topic(INPUT, 2), topic(OUTPUT, 3)]
    } else {
        vec![topic(OFFSETS_TOPIC, 1), topic("orders", 3), topic("events", 2)]
    };
    let hint = world.known.controllers[0];
    let factor = if world.variant.single { 1 } else { 3 };
    world.add_client(OPERATOR, Client::Operator(Operator::new(hint, factor, plan, world.variant)));
    for number in 0..2 {
        let pace = world.rng.between(10, 60);
        world.add_client(1100 + number, Client::Producer(Producer::new(pace)));
    }
    if world.variant.tiers {
        world.add_client(1600, Client::Rereader(Rereader::new()));
    }
    if transactions {
        for number in 0..4 {
            let is_new = world.rng.permille(700);
            world.add_client(1400 + number, Client::Copier(Copier::new(number / 2, is_new)));
        }
        world.add_client(1500, Client::Auditor(Auditor::new()));
        return;
    }
    add_members(world);
    if world.variant.deletes_records {
        world.add_client(1300, Client::Deleter(Deleter::new()));
    }
}

fn add_members(world: &mut World) {
    if world.variant.share_groups {
        return (1200..1203).for_each(|addr| world.add_client(addr, Client::Worker(Worker::new())));
    }
    if world.variant.modern_groups {
        for (addr, member) in (1200..).zip(ModernMember::all(&mut world.rng, world.variant.deletes)) {
            world.add_client(addr, Client::Modern(Box::new(member)));
        }
        return;
    }
    for (number, addr) in MEMBERS.enumerate() {
        let member = Member::new(GROUP, "orders", format!("member-{number}"));
        world.add_client(addr, Client::Member(member));
    }
    world.add_client(WATCHER, Client::Watcher(Watcher::new(GROUP, "orders")));
}
