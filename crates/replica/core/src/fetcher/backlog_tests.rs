//! Requests of a fetcher whose partitions have a backlog.

use ottla_types::ErrorCode;

use super::{
    tests::{at, core, fetch, key, named},
    *,
};

const MIB: usize = 1 << 20;
const LIMITS: FetchLimits = FetchLimits { may_raise: true, memory_bytes: 20 * MIB, ..FetchLimits::KAFKA };
const NOW: Millis = Millis(0);

fn started(partitions: i32, limits: FetchLimits) -> FetcherCore {
    let mut core = core(partitions);
    core.set_limits(limits);
    fetch(&mut core, 0);
    core
}

/// Answers with this many bytes for each partition. Returns true if other tasks should append them.
fn receive(core: &mut FetcherCore, partitions: std::ops::Range<i32>, bytes: usize) -> bool {
    assert!(core.on_response(NOW, ErrorCode::NONE, 7));
    let sizes: Vec<_> = partitions.map(|partition| (key(partition), bytes)).collect();
    core.record_response_sizes(&sizes, |key| key.partition == 99)
}

fn append(core: &mut FetcherCore, partitions: std::ops::Range<i32>, log_end: Offset) {
    partitions.for_each(|partition| core.record_progress(&key(partition), 3, at(log_end)));
}

/// Returns the limits of the next request after a response that was appended at once.
fn limits_after(
    core: &mut FetcherCore,
    partitions: std::ops::Range<i32>,
    bytes: usize,
    end: Offset,
) -> Vec<usize> {
    receive(core, partitions.clone(), bytes);
    append(core, partitions, end);
    fetch(core, 0).partition_max_bytes
}

#[test]
fn shares_the_response_among_lagging_partitions() {
    let mut core = started(100, LIMITS);
    assert_eq!(limits_after(&mut core, 0..1, 600_000, 11), [9 * MIB]);
    assert_eq!(limits_after(&mut core, 0..3, 600_000, 12), [3 * MIB; 3]);
    assert_eq!(limits_after(&mut core, 0..12, 600_000, 13), [MIB; 12]);
    assert_eq!(limits_after(&mut core, 0..1, 9 * MIB, 14), [9 * MIB], "the others have caught up");
    assert_eq!(limits_after(&mut core, 0..1, 1000, 15), [MIB]);
    assert_eq!(limits_after(&mut core, 99..100, MIB, 16), [MIB], "a throttled partition");
}

#[test]
fn raises_the_limit_only_to_what_arrives_in_a_second() {
    for (took_ms, limit) in [(100, 9 * MIB), (250, 4 * MIB), (4_000, MIB)] {
        let mut core = started(1, LIMITS);
        assert!(core.on_response(Millis(took_ms), ErrorCode::NONE, 7));
        core.record_response_sizes(&[(key(0), MIB)], |_| false);
        append(&mut core, 0..1, 11);
        assert_eq!(fetch(&mut core, took_ms).partition_max_bytes, [limit]);
    }
}

#[test]
fn keeps_the_limits_of_the_operator_and_of_memory() {
    let mut core = started(1, FetchLimits { may_raise: false, ..LIMITS });
    assert_eq!(limits_after(&mut core, 0..1, MIB, 11), [MIB]);
    core.set_limits(FetchLimits { memory_bytes: 3 * MIB, ..LIMITS });
    receive(&mut core, 0..1, MIB);
    append(&mut core, 0..1, 12);
    let request = fetch(&mut core, 0);
    assert_eq!((request.max_bytes, request.partition_max_bytes), (3 * MIB, vec![2 * MIB]));
    core.set_limits(FetchLimits { partition_bytes: 0, response_bytes: 0, ..LIMITS });
    assert_eq!(limits_after(&mut core, 0..1, MIB, 13), [0]);
}

#[test]
fn hands_over_only_large_responses_of_several_partitions() {
    let hands_over = |appenders, partitions, bytes| {
        receive(&mut started(8, FetchLimits { appenders, ..LIMITS }), 0..partitions, bytes)
    };
    assert!(hands_over(4, 8, MIB / 8));
    assert!(!hands_over(4, 8, 1000) && !hands_over(4, 1, 9 * MIB) && !hands_over(1, 8, MIB));
}

#[test]
fn waits_for_all_appends_and_then_syncs_once() {
    let mut core = core(2).with_sync(true);
    core.set_limits(FetchLimits { appenders: 4, ..LIMITS });
    core.assign(key(0), 3, at(10));
    assert_eq!(core.next(NOW), Step::Sync(vec![key(0)]));
    fetch(&mut core, 0);
    assert!(receive(&mut core, 0..2, MIB));
    assert!(core.hand_over(&key(0), 3) && core.hand_over(&key(1), 3));
    append(&mut core, 1..2, 11);
    assert_eq!(core.next(NOW), Step::Wait(None));
    append(&mut core, 0..1, 11);
    assert_eq!(core.next(NOW), Step::Sync(vec![key(0), key(1)]));
    assert_eq!(named(&fetch(&mut core, 0)), [(0, 11), (1, 11)]);
}

/// Returns a fetcher that has received two full responses, and has handed the second one, with partitions 10
/// to 19, to other tasks.
fn after_two_responses(mut core: FetcherCore) -> FetcherCore {
    receive(&mut core, 0..10, MIB);
    append(&mut core, 0..10, 11);
    while matches!(core.next(NOW), Step::Sync(_)) {}
    receive(&mut core, 10..20, MIB);
    for partition in 10..20 {
        core.hand_over(&key(partition), 3);
    }
    core
}

#[test]
fn fetches_other_backlogs_while_a_response_is_appended() {
    let mut core = after_two_responses(started(21, LIMITS));
    assert!(core.hand_over(&key(20), 3), "the leader must hear of a partition without a backlog at once");
    assert_eq!(core.next(NOW), Step::Wait(None));
    append(&mut core, 20..21, 11);
    let request = fetch(&mut core, 0);
    assert!(request.is_ahead);
    assert_eq!(named(&request), [(20, 11)], "no offset of records that are not appended");
    assert_eq!(request.forgotten, (10..20).map(key).collect::<Vec<_>>());
    append(&mut core, 10..19, 11);
    assert!(!core.wants_interrupt(), "the request in flight has no wait");

    assert!(receive(&mut core, 0..10, MIB));
    assert!((0..10).all(|partition| !core.hand_over(&key(partition), 3)));
    assert_eq!(core.next(NOW), Step::Wait(None), "a third response would exceed the memory");
    append(&mut core, 19..20, 11);
    assert_eq!(named(&fetch(&mut core, 0)), (10..20).map(|partition| (partition, 11)).collect::<Vec<_>>());
}

#[test]
fn waits_for_appends_when_a_fetch_would_not_help() {
    let few = FetchLimits { response_bytes: 21 * MIB / 2, memory_bytes: 100 * MIB, ..LIMITS };
    let small = FetchLimits { memory_bytes: 19 * MIB, ..LIMITS };
    for core in [started(20, few), started(20, small), started(20, LIMITS).with_sync(true)] {
        assert_eq!(after_two_responses(core).next(NOW), Step::Wait(None));
    }
}

#[test]
fn stops_waiting_when_an_append_fails_or_is_outdated() {
    let mut core = started(4, FetchLimits { appenders: 4, ..LIMITS });
    receive(&mut core, 0..4, MIB);
    assert!((0..4).all(|partition| core.hand_over(&key(partition), 3)));
    core.pause(&key(0), false, NOW);
    core.mark_failed(&key(1));
    core.remove(&key(2));
    assert!(core.awaits_appends());
    core.assign(key(3), 4, at(8));
    append(&mut core, 3..4, 11);
    assert_eq!(named(&fetch(&mut core, 0)), [(3, 8)]);
}
