//! Runs the first seeds. Each one is a cluster with its own mix of features and faults.

mod parallel;
#[path = "../../xtask/tests/size/mod.rs"]
mod size;

use ottla_sim::{InjectedBug, Options, Report, run};

/// Number of seeds that always run in the full size. `scripts/test explore` runs fresh ones.
const FEWEST_SEEDS: u64 = 40;
/// The limit for the seeds that are added until each kind of event has occurred often enough. The test fails
/// if one is still too rare by then.
const MOST_SEEDS: u64 = 300;

/// The short run has a quarter of the seeds and of the events, but still each kind of event.
fn divisor() -> usize {
    size::sized(4, 1)
}

/// Returns the kinds of events that were too rare. A check proves nothing if the events that it checks never
/// occur.
fn rare_events(reports: &[Report]) -> Vec<(&'static str, usize, usize)> {
    let sum = |count: fn(&Report) -> usize| reports.iter().map(count).sum::<usize>();
    let counts = [
        ("transactions", sum(|it| it.transactions), 50),
        ("committed", sum(|it| it.committed), 12_500),
        ("recoveries", sum(|it| it.recoveries), 25),
        ("repairs", sum(|it| it.repairs), 10),
        ("starts_over", sum(|it| it.resyncs), 2),
        ("compacted", sum(|it| it.compacted), 200),
        ("handovers", sum(|it| it.handovers), 75),
        ("upgrades", sum(|it| it.upgrades), 2),
        ("downgrades", sum(|it| it.downgrades), 2),
        ("shares.confirmed", sum(|it| it.shares.confirmed), 1_000),
        ("shares.dead_letters", sum(|it| it.shares.dead_letters), 30),
        ("shares.expired", sum(|it| it.shares.expired), 30),
        ("shares.taken_over", sum(|it| it.shares.taken_over), 10),
        ("shares.ordered", sum(|it| it.shares.ordered), 400),
        ("shares.isolated", sum(|it| it.shares.isolated), 30),
        ("shares.aborted", sum(|it| it.shares.aborted), 10),
        ("tiers.copies", sum(|it| it.tiers.copies), 100),
        ("tiers.offloads", sum(|it| it.tiers.offloads), 100),
        ("tiers.reads", sum(|it| it.tiers.reads), 200),
        ("tiers.starts", sum(|it| it.tiers.starts), 2),
        ("tiers.resumes", sum(|it| it.tiers.resumes), 0),
        ("tiers.expired", sum(|it| it.tiers.expired), 2),
        ("tiers.swept", sum(|it| it.tiers.swept), 5),
        ("balance.moves", sum(|it| it.balance.moves), 40),
        ("balance.takeovers", sum(|it| it.balance.takeovers), 1),
        ("balance.cordoned", sum(|it| it.balance.cordoned), 1),
        ("balance.dead", sum(|it| it.balance.dead), 1),
    ];
    counts.into_iter().filter(|(_, count, too_few)| *count <= too_few / divisor()).collect()
}

fn passed(seed: u64) -> Result<Report, String> {
    run(seed, &Options::default()).map_err(|failure| failure.to_string())
}

#[test]
fn keeps_all_promises_when_features_and_faults_mix() {
    let mut reports = Vec::new();
    let mut seeds = 0..FEWEST_SEEDS / divisor() as u64;
    while seeds.end <= MOST_SEEDS {
        for result in parallel::map(&seeds.clone().collect::<Vec<_>>(), passed) {
            reports.push(result.unwrap_or_else(|failure| panic!("{failure}")));
        }
        let rare = rare_events(&reports);
        if rare.is_empty() {
            // An allowed loss relaxes some checks, so most recoveries must lose nothing.
            let tainted: usize = reports.iter().map(|it| it.tainted).sum();
            let recoveries: usize = reports.iter().map(|it| it.recoveries).sum();
            assert!(tainted < recoveries / 2, "{tainted} partitions had allowed losses");
            return;
        }
        println!("too rare in {} seeds: {rare:?}", seeds.end);
        seeds = seeds.end..seeds.end + 4;
    }
    panic!("these counts do not exceed their limits: {:?}", rare_events(&reports));
}

#[test]
fn repeats_a_run_when_the_seed_is_equal() {
    let options = Options { steps: 1_000, ..Options::default() };
    for seed in 0..size::sized(2, 6) {
        let result = || run(seed, &options).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(result(), result(), "seed {seed}");
    }
}

#[test]
fn keeps_all_promises_when_mirrors_cut_over_and_fail_back() {
    let cutover =
        |seed| run(seed, &Options { mirrors: true, steps: size::sized(2_000, 6_000), ..Options::default() });
    let seeds: Vec<u64> = (0..size::sized(1, 6)).collect();
    for result in parallel::map(&seeds, cutover) {
        let counts = result.unwrap_or_else(|failure| panic!("{failure}")).mirrors;
        assert!(counts.batches > 0 && counts.planned + counts.emergencies > 0, "{counts:?}");
    }
}

#[test]
fn repeats_a_run_when_two_clusters_mirror() {
    // The control run of this injected bug has single-node clusters, which are the fastest to simulate.
    let bug = Some(InjectedBug::SkipDrain);
    let options = Options { steps: 2_000, bug, is_control: true, ..Options::default() };
    let result = || run(0, &options).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(result(), result());
}
