//! Tests of `ClockCorrector`. Each clock is specified by its error in days.

use super::*;
use crate::ClockReading;

const DAY_MS: i64 = 86_400_000;
const NOW: Millis = Millis(5_000);

fn clock(days: i64) -> ClockOffset {
    ClockOffset(1_700_000_000_000 + days * DAY_MS)
}

fn round(others: &[i64], silent: usize) -> ClockRound {
    let readings =
        others.iter().map(|days| ClockReading { machine: clock(*days), confirmed: None }).collect();
    ClockRound { connectivity: Connectivity::Connected, readings, silent }
}

fn after(mut keeper: ClockCorrector, own: i64, round: &ClockRound) -> ClockCorrector {
    keeper.decide(NOW, clock(own).at(NOW), round);
    keeper
}

fn confirmed() -> ClockCorrector {
    after(ClockCorrector::default(), 0, &round(&[0], 0))
}

/// Returns the error in days of the time used for timestamps, and of the time used for deletions.
fn errors(keeper: ClockCorrector, own: i64) -> [i64; 2] {
    let machine = clock(own).at(NOW);
    [keeper.wall(NOW, machine), keeper.earliest(NOW, machine)].map(|at| at.since(clock(0).at(NOW)) / DAY_MS)
}

#[test]
fn ignores_a_step_when_the_others_do_not_take_it() {
    for days in [30, -30] {
        assert_eq!(errors(confirmed(), days), [0, 0], "before any round");
        for others in [&[0, 0][..], &[0]] {
            let keeper = after(confirmed(), days, &round(others, 0));
            assert_eq!(errors(keeper, days), [0, 0]);
            assert_eq!(keeper.skew_ms(), days * DAY_MS);
        }
    }
}

#[test]
fn follows_the_machine_when_its_step_is_small() {
    let machine = clock(0).at(NOW).plus(-9_000);
    assert_eq!(confirmed().wall(NOW, machine), machine);
}

#[test]
fn takes_a_step_only_when_a_majority_takes_it() {
    assert_eq!(errors(after(confirmed(), 30, &round(&[30], 1)), 30), [30, 30]);
    assert_eq!(errors(after(confirmed(), 30, &round(&[30], 2)), 30), [0, 0]);
    assert_eq!(errors(after(confirmed(), 0, &round(&[-30, -30], 0)), 0), [-30, -30]);
}

#[test]
fn keeps_its_time_when_the_only_other_node_steps() {
    for days in [30, -30] {
        let keeper = after(confirmed(), 0, &round(&[days], 0));
        assert_eq!(errors(keeper, 0), [0, 0]);
        assert!(!keeper.is_skewed());
    }
}

#[test]
fn stamps_the_later_time_when_no_other_node_answers() {
    let silence = round(&[], 1);
    let woken = after(confirmed(), 30, &silence);
    assert_eq!((errors(woken, 30), woken.is_skewed()), ([30, 0], false));
    assert_eq!(errors(after(woken, 30, &silence), 30), [30, 0]);
    assert_eq!(errors(after(woken, 30, &round(&[0, 0], 0)), 30), [0, 0], "the step was wrong");
    assert_eq!(errors(after(confirmed(), -30, &silence), -30), [0, -30]);
}

#[test]
fn takes_the_time_of_the_others_when_it_starts_wrong() {
    let mut one = round(&[0], 0);
    one.readings[0].confirmed = Some(clock(0));
    for days in [30, -30] {
        assert_eq!(errors(after(ClockCorrector::default(), days, &round(&[0, 0], 0)), days), [0, 0]);
        assert_eq!(errors(after(ClockCorrector::default(), days, &one), days), [0, 0]);
    }
}

#[test]
fn deletes_by_the_earlier_clock_when_two_never_agreed() {
    let ahead = after(ClockCorrector::default(), 30, &round(&[0], 0));
    assert_eq!(errors(ahead, 30), [30, 0]);
    assert!(ahead.is_skewed());
    assert_eq!(errors(after(ahead, 30, &round(&[], 1)), 30), [30, 0], "the other node has stopped");
}

#[test]
fn believes_the_machine_when_it_is_the_whole_cluster() {
    let alone =
        after(confirmed(), 0, &ClockRound { connectivity: Connectivity::Alone, ..ClockRound::default() });
    assert_eq!(errors(alone, 30), [30, 30]);
    assert_eq!(errors(after(alone, 0, &round(&[], 1)), 30), [30, 0], "a second node has registered");
}

#[test]
fn ends_the_pause_after_an_hour_unless_it_is_isolated() {
    for (connectivity, stays_paused) in [(Connectivity::Connected, false), (Connectivity::Isolated, true)] {
        let round = ClockRound { connectivity, ..round(&[], 2) };
        let mut keeper = after(ClockCorrector::default(), 0, &round);
        assert_eq!(keeper.earliest(NOW, clock(0).at(NOW)), Millis(0));
        let later = NOW.plus(TRUST_UNCONFIRMED_AFTER_MS);
        keeper.decide(later, clock(0).at(later), &round);
        assert_eq!(keeper.is_expiry_paused(), stays_paused);
    }
}

#[test]
fn never_believes_a_machine_that_another_contradicts() {
    let mut keeper = after(confirmed(), 30, &round(&[0], 0));
    let later = NOW.plus(2 * TRUST_UNCONFIRMED_AFTER_MS);
    keeper.decide(later, clock(30).at(later), &round(&[0], 0));
    assert_eq!(errors(keeper, 30), [0, 0]);
}

#[test]
fn takes_files_for_new_when_the_machine_was_behind() {
    let mut keeper = confirmed();
    keeper.observe(NOW, clock(-30).at(NOW));
    assert!(keeper.file_time(clock(-30).at(NOW)) >= clock(0).at(NOW));
    assert_eq!(keeper.file_time(clock(-8).at(NOW)), clock(-8).at(NOW));
}

#[test]
fn ignores_answers_when_they_are_slow_or_absurd() {
    assert_eq!(ClockReading::new(Millis(0), Millis(60_000), Millis(1), None), None);
    let absurd = [i64::MIN, i64::MAX].map(|ms| ClockReading::new(NOW, NOW, Millis(ms), Some(Millis(ms))));
    let round = ClockRound { readings: absurd.into_iter().flatten().collect(), ..round(&[], 0) };
    assert_eq!(errors(after(confirmed(), 0, &round), 0), [0, 0]);
}
