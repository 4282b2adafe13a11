//! Shows that the checks work, by injecting bugs. Each injected bug names a check, which must fail in some
//! run, and the same run must pass without the bug.
//!
//! The test searches for that run instead of storing its seed, so nothing needs updating when a core changes.

mod parallel;
#[path = "../../xtask/tests/size/mod.rs"]
mod size;

use std::collections::BTreeMap;

use ottla_sim::{InjectedBug, Options, run};

/// The bugs that the short version of the test injects. They cover all features, and most seeds expose them.
const QUICK: &[InjectedBug] = &[
    InjectedBug::DropLastSegment,
    InjectedBug::SkipReplay,
    InjectedBug::AckBeforeReplication,
    InjectedBug::ApplyUncommitted,
    InjectedBug::SkipSequenceCheck,
    InjectedBug::AnswerBeforeDurable,
    InjectedBug::AnswerDeletionEarly,
    InjectedBug::FollowerSkipsSync,
    InjectedBug::HideLoss,
    InjectedBug::MarkerLost,
    InjectedBug::HideAborted,
    InjectedBug::ConfirmRevocation,
    InjectedBug::FinishBeforeDeadLetter,
    InjectedBug::ShareUncommitted,
    InjectedBug::TrustStartedCopy,
    InjectedBug::MoveToOneReplica,
    InjectedBug::TakeSilentForDead,
    InjectedBug::WriteToMirror,
];

/// Returns an error text if no seed exposes the bug, or if the control run without the bug fails too.
fn miss(bug: InjectedBug) -> Option<String> {
    let injected = Options { bug: Some(bug), ..Options::default() };
    let control = Options { is_control: true, ..injected };
    let mut others: BTreeMap<&str, usize> = BTreeMap::new();
    for failure in (0..size::sized(100, 2_000)).filter_map(|seed| run(seed, &injected).err()) {
        if failure.violation.check != bug.check() {
            *others.entry(failure.violation.check).or_default() += 1;
            continue;
        }
        println!("{}: seed {}", bug.name(), failure.seed);
        return run(failure.seed, &control).err().map(|failure| failure.to_string());
    }
    Some(format!("{} does not find {}; other checks have failed: {others:?}", bug.check(), bug.name()))
}

#[test]
fn fails_the_named_check_only_when_a_fault_is_planted() {
    let faults = size::sized(QUICK, InjectedBug::ALL);
    let missed: Vec<String> = parallel::map(faults, miss).into_iter().flatten().collect();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
