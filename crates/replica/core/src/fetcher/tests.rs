//! Requests of a fetcher after different responses.

use ottla_types::{ErrorCode, TopicId};
use uuid::Uuid;

use super::*;

pub(super) fn key(partition: i32) -> TopicPartitionId {
    TopicPartitionId { topic: TopicId(Uuid::from_u128(1)), partition }
}

pub(super) fn at(log_end: Offset) -> LogPosition {
    LogPosition { log_start: 0, log_end, last_epoch: 0, must_resync: false }
}

/// Returns a core that follows partitions 0 to `partitions` in epoch 3.
pub(super) fn core(partitions: i32) -> FetcherCore {
    let mut core = FetcherCore::new(1000);
    for partition in 0..partitions {
        core.assign(key(partition), 3, at(10));
    }
    core
}

pub(super) fn fetch(core: &mut FetcherCore, now: i64) -> SessionRequest {
    match core.next(Millis(now)) {
        Step::Fetch(request) => request,
        other => panic!("not a fetch: {other:?}"),
    }
}

pub(super) fn named(request: &SessionRequest) -> Vec<(i32, Offset)> {
    request.partitions.iter().map(|(key, fetch)| (key.partition, fetch.offset)).collect()
}

#[test]
fn sends_only_changed_partitions_in_a_session() {
    let mut core = core(3);
    let request = fetch(&mut core, 0);
    assert_eq!((request.session_id, request.session_epoch), (0, 0));
    assert_eq!(named(&request), [(0, 10), (1, 10), (2, 10)]);
    assert!(core.on_response(Millis(1), ErrorCode::NONE, 7));
    let sent = PartitionFetch { leader_epoch: 3, offset: 10, last_epoch: 0, log_start: 0 };
    assert_eq!(core.check(&key(1), ErrorCode::NONE, Millis(1)), Some(sent));
    core.record_progress(&key(1), 3, at(15));
    let request = fetch(&mut core, 1);
    assert_eq!((request.session_id, request.session_epoch), (7, 1));
    assert_eq!(named(&request), [(1, 15)]);
    core.remove(&key(0));
    assert!(core.on_response(Millis(2), ErrorCode::NONE, 7));
    let request = fetch(&mut core, 2);
    assert_eq!((request.session_epoch, named(&request), request.forgotten), (2, vec![], vec![key(0)]));
    // The leader first has no session, then an unexpected session epoch, then an unknown session.
    assert!(core.on_response(Millis(3), ErrorCode::NONE, 0));
    let request = fetch(&mut core, 3);
    assert_eq!((request.session_id, request.session_epoch, request.partitions.len()), (0, 0, 2));
    assert!(core.on_response(Millis(4), ErrorCode::NONE, 9));
    fetch(&mut core, 4);
    assert!(!core.on_response(Millis(5), ErrorCode::INVALID_FETCH_SESSION_EPOCH, 0));
    let request = fetch(&mut core, 5);
    let ids = (request.session_id, request.session_epoch, request.partitions.len());
    assert_eq!(ids, (9, 0, 2), "closes the old session");
    assert!(!core.on_response(Millis(6), ErrorCode::FETCH_SESSION_ID_NOT_FOUND, 0));
    assert!(matches!(core.next(Millis(6)), Step::Wait(Some(_))), "waits after the second error in a row");
}

#[test]
fn reports_its_log_start_only_when_it_need_not_resync() {
    let mut core = core(0);
    core.assign(key(0), 3, LogPosition { must_resync: true, ..at(10) });
    assert_eq!(fetch(&mut core, 0).partitions[0].1.log_start, START_BEFORE_RESYNC);
    assert!(core.on_response(Millis(1), ErrorCode::NONE, 7));
    core.record_progress(&key(0), 3, at(10));
    assert_eq!(fetch(&mut core, 1).partitions[0].1.log_start, 0);
}

#[test]
fn doubles_the_pause_with_each_error() {
    let mut core = core(2);
    let mut now = 0;
    for pause in [10, 20, 40, 80, 160, 320, 640, 1000, 1000] {
        fetch(&mut core, now);
        assert!(core.on_response(Millis(now), ErrorCode::NONE, 7));
        core.check(&key(0), ErrorCode::NOT_LEADER_OR_FOLLOWER, Millis(now));
        let request = fetch(&mut core, now + pause - 1);
        assert_eq!(request.forgotten, [key(0)], "pauses for {pause} ms");
        assert!(core.on_response(Millis(now), ErrorCode::NONE, 7));
        now += pause;
    }
    // Progress resets the pause.
    fetch(&mut core, now);
    core.on_response(Millis(now), ErrorCode::NONE, 7);
    core.record_progress(&key(0), 3, at(11));
    fetch(&mut core, now);
    core.on_response(Millis(now), ErrorCode::NONE, 7);
    core.check(&key(0), ErrorCode::NOT_LEADER_OR_FOLLOWER, Millis(now));
    assert_eq!(fetch(&mut core, now).forgotten, [key(0)]);
    assert_eq!(named(&fetch(&mut core, now + 10)), [(0, 11)], "the shortest pause again");
}

/// Simulates a response for partition 0 that cannot be applied. Returns whether the partition interrupts the
/// next long poll after its pause.
fn stuck(core: &mut FetcherCore, now: &mut i64, position: LogPosition, pause: i64) -> bool {
    assert!(core.on_response(Millis(*now), ErrorCode::NONE, 7));
    assert!(core.check(&key(0), ErrorCode::NONE, Millis(*now)).is_some());
    core.pause_without_full_progress(&key(0), 3, position, Millis(*now));
    fetch(core, *now);
    assert_eq!(core.interrupt_at(Millis(*now)), Some(Millis(*now + pause)));
    *now += pause;
    core.interrupt_at(Millis(*now));
    let interrupts = core.wants_interrupt();
    assert!(core.on_response(Millis(*now), ErrorCode::NONE, 7));
    assert_eq!(named(&fetch(core, *now)), [(0, position.log_end)]);
    interrupts
}

#[test]
fn stops_interrupting_polls_for_a_stuck_partition() {
    let mut core = core(2);
    let mut now = 0;
    fetch(&mut core, now);
    for pause in [10, 20, 40, 80, 160] {
        assert!(stuck(&mut core, &mut now, at(10), pause));
    }
    for pause in [320, 640, 1000, 1000] {
        assert!(!stuck(&mut core, &mut now, at(10), pause));
    }
    assert!(!stuck(&mut core, &mut now, at(9), 1000), "another position, but no progress");
    assert!(stuck(&mut core, &mut now, at(11), 10), "a part of the response was applied");
    // Responses from the old leader epoch do not count after a new assignment.
    assert!(core.on_response(Millis(now), ErrorCode::NONE, 7));
    core.assign(key(0), 4, at(8));
    core.pause_without_full_progress(&key(0), 3, at(12), Millis(now));
    assert_eq!(named(&fetch(&mut core, now)), [(0, 8)]);
}

#[test]
fn ignores_responses_to_earlier_assignments() {
    let mut core = core(1);
    fetch(&mut core, 0);
    core.assign(key(0), 4, at(8));
    assert!(core.on_response(Millis(1), ErrorCode::NONE, 7));
    assert_eq!(core.check(&key(0), ErrorCode::NONE, Millis(1)), None);
    core.record_progress(&key(0), 3, at(12));
    assert_eq!(named(&fetch(&mut core, 1)), [(0, 8)]);
    assert_eq!(core.check(&key(9), ErrorCode::NONE, Millis(1)), None);
}

#[test]
fn locates_the_leaders_log_when_out_of_range() {
    let mut core = core(2);
    fetch(&mut core, 0);
    core.on_response(Millis(0), ErrorCode::NONE, 7);
    core.check(&key(1), ErrorCode::OFFSET_OUT_OF_RANGE, Millis(0));
    assert_eq!(core.next(Millis(0)), Step::ListOffsets(vec![(key(1), 3)]));
    core.range_adjusted(&key(1), 3, at(4), Millis(1));
    let request = fetch(&mut core, 1);
    assert_eq!(named(&request), [(1, 4)]);
    core.on_response(Millis(1), ErrorCode::NONE, 7);
    // The new position did not help, so the partition pauses.
    core.check(&key(1), ErrorCode::OFFSET_OUT_OF_RANGE, Millis(2));
    assert!(matches!(core.next(Millis(2)), Step::ListOffsets(_)));
    core.range_adjusted(&key(1), 3, at(4), Millis(2));
    assert_eq!(fetch(&mut core, 2).forgotten, [key(1)]);
}

/// If the follower simply skipped the remote records, they would be unreadable once it became the leader.
#[test]
fn locates_the_leaders_log_when_records_are_tiered() {
    let mut core = core(1);
    fetch(&mut core, 0);
    core.on_response(Millis(0), ErrorCode::NONE, 7);
    core.check(&key(0), ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE, Millis(0));
    assert_eq!(core.next(Millis(0)), Step::ListOffsets(vec![(key(0), 3)]));
}

#[test]
fn interrupts_polls_for_new_partitions_with_pauses() {
    let mut core = core(1);
    fetch(&mut core, 1000);
    assert_eq!(core.interrupt_at(Millis(1000)), None);
    core.assign(key(1), 3, at(0));
    assert_eq!(core.interrupt_at(Millis(1001)), Some(Millis(1001)));
    core.on_interrupted(Millis(1001));
    assert_eq!(fetch(&mut core, 1001).partitions.len(), 2);
    core.assign(key(2), 3, at(0));
    assert_eq!(core.interrupt_at(Millis(1002)), Some(Millis(1051)));
}

#[test]
fn pauses_throttled_partitions_while_they_lag() {
    let mut core = core(3);
    core.set_lag(&key(1), 0);
    let throttled = |key: &TopicPartitionId| key.partition < 2;
    core.throttle(Millis(1000), throttled);
    let request = fetch(&mut core, 1000);
    assert_eq!(named(&request), [(1, 10), (2, 10)], "caught up, or not throttled");
    // The end of the pause does not interrupt the current poll.
    let _ = core.interrupt_at(Millis(1100));
    assert!(!core.wants_interrupt());
    assert!(core.on_response(Millis(1101), ErrorCode::NONE, 7));
    core.throttle(Millis(1101), throttled);
    assert_eq!(named(&fetch(&mut core, 1101)), [], "the quota is still used up");
    assert!(core.on_response(Millis(1150), ErrorCode::NONE, 7));
    assert_eq!(named(&fetch(&mut core, 1150)), [], "the pause is not over");
    assert!(core.on_response(Millis(1201), ErrorCode::NONE, 7));
    assert_eq!(named(&fetch(&mut core, 1201)), [(0, 10)]);
    // A partition that falls behind is throttled, too.
    core.set_lag(&key(1), 5);
    assert_eq!(core.max_lag(), 5);
    assert!(core.on_response(Millis(1300), ErrorCode::NONE, 7));
    core.throttle(Millis(1300), |_| true);
    assert_eq!(core.next(Millis(1300)), Step::Wait(Some(Millis(1400))));
}

#[test]
fn waits_when_the_leader_does_not_answer() {
    let mut core = core(1);
    fetch(&mut core, 0);
    core.request_failed(Millis(0));
    assert_eq!(core.next(Millis(0)), Step::Wait(Some(Millis(10))));
    fetch(&mut core, 10);
    core.request_failed(Millis(10));
    assert_eq!(core.next(Millis(10)), Step::Wait(Some(Millis(30))));
    core.reconnect();
    assert_eq!(fetch(&mut core, 11).session_epoch, 0);
    let mut empty = FetcherCore::new(1000);
    assert_eq!(empty.next(Millis(0)), Step::Wait(None));
}

#[test]
fn ignores_responses_from_before_a_reconnection() {
    let mut core = core(2);
    fetch(&mut core, 0);
    core.reconnect();
    assert!(!core.on_response(Millis(1), ErrorCode::NONE, 7));
    let request = fetch(&mut core, 1);
    let ids = (request.session_id, request.session_epoch, request.partitions.len());
    assert_eq!(ids, (0, 0, 2), "a full request");
    assert!(core.on_response(Millis(2), ErrorCode::NONE, 8));
    assert_eq!(fetch(&mut core, 2).session_epoch, 1);
}

#[test]
fn reports_a_higher_log_start_only_after_its_sync() {
    let mut core = core(1);
    let reported = |core: &mut FetcherCore, now| {
        let starts: Vec<_> = fetch(core, now).partitions.iter().map(|(_, fetch)| fetch.log_start).collect();
        assert!(core.on_response(Millis(now), ErrorCode::NONE, 7));
        starts
    };
    assert_eq!(reported(&mut core, 0), [0]);
    core.record_progress(&key(0), 3, LogPosition { log_start: 5, ..at(11) });
    assert_eq!(reported(&mut core, 1), [0]);
    core.pause_without_full_progress(&key(0), 3, LogPosition { log_start: 5, ..at(12) }, Millis(1));
    assert_eq!(reported(&mut core, 100), [0]);
    core.log_start_synced(&key(0), 3, 5);
    assert_eq!(reported(&mut core, 101), [5]);
    core.record_progress(&key(0), 3, LogPosition { log_start: 2, ..at(2) });
    assert_eq!(reported(&mut core, 102), [2], "a truncation syncs a lower log start itself");
}

#[test]
fn syncs_new_records_before_it_reports_them() {
    let id = TopicPartitionId { topic: ottla_types::TopicId::METADATA, partition: 0 };
    let at = |log_end| LogPosition { log_start: 0, log_end, last_epoch: 1, must_resync: false };
    let mut core = FetcherCore::new(1000).with_sync(true);
    core.assign(id, 1, at(5));
    assert_eq!(core.next(Millis(0)), Step::Sync(vec![id]), "an earlier process may have written them");
    assert!(matches!(core.next(Millis(0)), Step::Fetch(_)));
    core.record_progress(&id, 1, at(5));
    assert!(matches!(core.next(Millis(0)), Step::Fetch(_)), "there is no new record");
    core.record_progress(&id, 1, at(8));
    assert_eq!(core.next(Millis(0)), Step::Sync(vec![id]));
    core.pause(&id, false, Millis(0));
    assert!(matches!(core.next(Millis(0)), Step::Wait(Some(_))));
    assert_eq!(core.next(Millis(1000)), Step::Sync(vec![id]));
}

#[test]
fn sends_full_request_when_offsets_were_not_applied() {
    let truncated = |core: &mut FetcherCore| core.record_progress(&key(0), 3, at(5));
    let failed = |core: &mut FetcherCore| core.pause_without_full_progress(&key(0), 3, at(10), Millis(0));
    let outdated = |core: &mut FetcherCore| {
        core.assign(key(0), 4, at(10));
        core.check(&key(0), ErrorCode::NONE, Millis(0));
    };
    let cases: [fn(&mut FetcherCore); 3] = [truncated, failed, outdated];
    for case in cases {
        let mut core = core(2);
        fetch(&mut core, 0);
        core.on_response(Millis(0), ErrorCode::NONE, 7);
        case(&mut core);
        assert_eq!(fetch(&mut core, 100).session_epoch, 0);
        core.on_response(Millis(100), ErrorCode::NONE, 8);
        assert_eq!(fetch(&mut core, 100).session_epoch, 1);
    }
}
