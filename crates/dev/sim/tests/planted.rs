//! Shows that the checks work: each planted fault is found within a limited number of seeds.
//! The short run plants every fifth fault.

#[path = "../../xtask/tests/size/mod.rs"]
mod size;

use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_sim::{Options, PlantedFault, run};

/// Number of seeds to try if the stored one no longer shows a fault. The test fails if none of them does.
const SEEDS: u64 = 2_000;

/// Returns a seed that shows the fault, and the check that found it.
fn find(fault: PlantedFault) -> Option<(u64, &'static str)> {
    let options = Options { fault: Some(fault), ..Options::default() };
    let mut seeds = std::iter::once(fault.seed()).chain(0..SEEDS);
    seeds.find_map(|seed| run(seed, &options).err().map(|failure| (seed, failure.violation.check)))
}

#[test]
fn finds_a_fault_when_it_is_planted() {
    let next = AtomicUsize::new(0);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let missed: Vec<&str> = std::thread::scope(|scope| {
        let look = || {
            let mut missed = Vec::new();
            while let Some(fault) =
                PlantedFault::ALL.get(next.fetch_add(size::sized(5, 1), Ordering::Relaxed))
            {
                match find(*fault) {
                    Some((seed, check)) => {
                        let advice =
                            if seed == fault.seed() { "" } else { "; store this seed in src/fault.rs" };
                        println!("{}: seed {seed}, by {check}{advice}", fault.name());
                    }
                    None => missed.push(fault.name()),
                }
            }
            missed
        };
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(look)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("panics are failures of seeds")).collect()
    });
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
}
