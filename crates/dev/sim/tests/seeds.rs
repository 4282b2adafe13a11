//! Runs fifty seeds, eight with a share group, eight with tiered topics, 24 with the balancer, and 12 with
//! cuts. Each one is a cluster with faults.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

use ottla_sim::{
    BalanceCounts, FIRST_BALANCE_SEED, FIRST_CUT_SEED, FIRST_SHARE_SEED, FIRST_TIERED_SEED, Options, Report,
    ShareCounts, TierCounts, run,
};

/// Number of seeds. `scripts/test seeds` runs later ones.
const SEEDS: u64 = 50;
/// Number of seeds with a share group.
const SHARE_SEEDS: u64 = 8;
/// Number of seeds with tiered topics.
const TIERED_SEEDS: u64 = 8;
/// Number of seeds with the balancer.
const BALANCE_SEEDS: u64 = 24;
/// Number of seeds with brokers that are cut off.
const CUT_SEEDS: u64 = 12;

/// Runs the seeds on all processors. Panics if one fails.
fn run_all(seeds: Range<u64>) -> Vec<Report> {
    let next = AtomicU64::new(seeds.start);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let results: Vec<_> = std::thread::scope(|scope| {
        let live = || {
            let own = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            own.take_while(|seed| *seed < seeds.end)
                .map(|seed| run(seed, &Options::default()))
                .collect::<Vec<_>>()
        };
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(live)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("panics are failures of seeds")).collect()
    });
    let failures: Vec<_> = results.iter().filter_map(|it| Some(it.as_ref().err()?.to_string())).collect();
    assert!(
        failures.is_empty(),
        "{} of the seeds {seeds:?} failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    results.into_iter().flatten().collect()
}

#[test]
fn keeps_all_promises_in_fifty_seeds() {
    let reports = run_all(0..SEEDS);
    // A cluster without commits loses nothing, and an allowed loss relaxes some checks. Both would hide
    // faults.
    let sum = |count: fn(&Report) -> usize| reports.iter().map(count).sum::<usize>();
    let transactions = sum(|it| it.transactions);
    let committed = sum(|it| it.committed);
    let recoveries = sum(|it| it.recoveries);
    let tainted = sum(|it| it.tainted);
    assert!(transactions > 50, "only {transactions} transactions were committed");
    assert!(committed > 12_500, "only {committed} records were committed");
    assert!(recoveries > 25, "only {recoveries} recovery elections were held");
    let repairs = sum(|it| it.repairs);
    let starts_over = sum(|it| it.starts_over);
    assert!(
        repairs > 10 && starts_over > 2,
        "only {repairs} batches were repaired, {starts_over} replicas started over"
    );
    assert!(tainted < recoveries / 2, "{tainted} partitions had allowed losses");
    let handovers = sum(|it| it.handovers);
    let upgrades = sum(|it| it.upgrades);
    let downgrades = sum(|it| it.downgrades);
    assert!(handovers > 75, "only {handovers} partitions and tasks moved to another member");
    assert!(upgrades > 2 && downgrades > 2, "only {upgrades} upgrades and {downgrades} downgrades of groups");
}

#[test]
fn keeps_the_promises_of_share_groups() {
    let reports = run_all(FIRST_SHARE_SEED..FIRST_SHARE_SEED + SHARE_SEEDS);
    let counts: Vec<ShareCounts> = reports.iter().map(|report| report.shares).collect();
    let sum = |count: fn(&ShareCounts) -> usize| counts.iter().map(count).sum::<usize>();
    assert!(sum(|it| it.confirmed) > 1_000, "few outcomes were confirmed: {counts:?}");
    assert!(sum(|it| it.dead_letters) > 30, "few dead letters were written: {counts:?}");
    assert!(sum(|it| it.expired) > 30, "few locks ended: {counts:?}");
    assert!(sum(|it| it.taken_over) > 10, "few records were delivered by two leaders: {counts:?}");
    assert!(sum(|it| it.ordered) > 400, "few deliveries had to keep an order: {counts:?}");
}

#[test]
fn keeps_the_promises_of_tiered_storage() {
    let reports = run_all(FIRST_TIERED_SEED..FIRST_TIERED_SEED + TIERED_SEEDS);
    let counts: Vec<TierCounts> = reports.iter().map(|report| report.tiers).collect();
    let sum = |count: fn(&TierCounts) -> usize| counts.iter().map(count).sum::<usize>();
    assert!(sum(|it| it.copies) > 100, "few segments were copied: {counts:?}");
    assert!(sum(|it| it.offloads) > 100, "few local segments were deleted: {counts:?}");
    assert!(sum(|it| it.reads) > 200, "few batches were read from the bucket: {counts:?}");
    assert!(sum(|it| it.starts) > 2, "few followers started from the bucket: {counts:?}");
    assert!(sum(|it| it.expired) > 2, "few remote segments expired: {counts:?}");
    assert!(sum(|it| it.swept) > 5, "few failed copies were deleted: {counts:?}");
}

#[test]
fn balances_and_stops_when_the_faults_end() {
    let reports = run_all(FIRST_BALANCE_SEED..FIRST_BALANCE_SEED + BALANCE_SEEDS);
    let counts: Vec<BalanceCounts> = reports.iter().map(|report| report.balance).collect();
    let sum = |count: fn(&BalanceCounts) -> usize| counts.iter().map(count).sum::<usize>();
    assert!(sum(|it| it.moves) > 40, "few partitions were moved: {counts:?}");
    assert!(sum(|it| it.takeovers) > 1, "few balancers followed another one: {counts:?}");
    assert!(sum(|it| it.cordoned) > 1, "few brokers were cordoned: {counts:?}");
    assert!(sum(|it| it.dead) > 1, "few brokers died: {counts:?}");
}

#[test]
fn keeps_all_promises_when_brokers_are_cut_off() {
    let reports = run_all(FIRST_CUT_SEED..FIRST_CUT_SEED + CUT_SEEDS);
    let committed: usize = reports.iter().map(|report| report.committed).sum();
    assert!(committed > 3_000, "only {committed} records were committed");
}

#[test]
fn repeats_a_run_when_the_seed_is_equal() {
    for seed in [3, 17, 42, FIRST_SHARE_SEED + 3, FIRST_TIERED_SEED + 3, FIRST_BALANCE_SEED + 3] {
        let options = Options { steps: 2_000, ..Options::default() };
        let first = run(seed, &options);
        let second = run(seed, &options);
        match (first, second) {
            (Ok(first), Ok(second)) => assert_eq!(first, second, "seed {seed}"),
            (first, second) => panic!("seed {seed}: {first:?}, {second:?}"),
        }
    }
}

#[test]
fn continues_after_bucket_when_leader_is_behind() {
    let is_resumed = |seed| run_all(seed..seed + 1).iter().any(|report| report.tiers.resumes > 0);
    // The first seed has such a leader. A changed simulation may need the later ones.
    assert!((FIRST_TIERED_SEED + 151..FIRST_TIERED_SEED + 250).any(is_resumed));
}
