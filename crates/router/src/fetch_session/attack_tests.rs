//! Tests with clients that invent partitions, or use the sessions of others.

use std::ops::Range;

use ottla_codec::{StrBytes, messages::TopicName};
use ottla_security_core::Principal;
use ottla_types::{Millis, TopicId};

use super::{admission::EVICTION_MS, request::PARTITION_BYTES, *};
use crate::topics::topic_key::TopicKey;

const NOTHING: ReadSummary =
    ReadSummary { bytes: 0, high_watermark: 0, log_start: 0, must_send: false, error: false, settled: false };
/// Length of a topic name with which a partition needs 32 KiB, so that a few partitions reach the limits.
const LONG: usize = (32 << 10) - PARTITION_BYTES;
/// Number of such partitions in the largest session.
const MOST: i32 = (MAX_SESSION_BYTES >> 15) as i32;
/// Memory of all sessions.
const MAX_BYTES: usize = 256 << 20;
const NOT_FOUND: Result<(), ErrorCode> = Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);

fn sessions() -> FetchSessions {
    let limits = SessionLimits { slots: 1000, bytes: MAX_BYTES, full_check_interval_ms: 1_000 };
    FetchSessions::new(limits, 1, Arc::default())
}

fn client(name: &str, host: u8) -> SessionOwner {
    SessionOwner { principal: Principal::user(name), host: [10, 0, 0, host].into() }
}

/// Returns partitions of a topic whose name has this length.
fn partitions(name: usize, numbers: Range<i32>) -> Vec<PartitionRequest> {
    let topic = TopicKey::from(TopicName(StrBytes::from_string("t".repeat(name))));
    let wanted = |partition| PartitionRequest {
        key: PartitionKey { topic_id: TopicId::ZERO, topic: topic.clone(), partition },
        fetch_offset: 0,
        max_bytes: 100,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start: -1,
    };
    numbers.map(wanted).collect()
}

/// Creates a session of ann. Returns its id, or 0.
fn create(sessions: &FetchSessions, wanted: &[PartitionRequest], follower: bool, now: i64) -> i32 {
    let request = SessionRequest { owner: client("ann", 1), ..tests::request(0, 0, follower, Millis(now)) };
    sessions.create(&request, wanted, std::iter::repeat(NOTHING), &Image::default())
}

fn fetch(
    sessions: &FetchSessions,
    client: &SessionOwner,
    (id, epoch): (i32, i32),
    wanted: Vec<PartitionRequest>,
) -> Result<(), ErrorCode> {
    let request = SessionRequest { owner: client.clone(), ..tests::request(id, epoch, false, Millis(0)) };
    sessions.begin(&request, wanted, &[], &Image::default()).map(drop)
}

#[test]
fn creates_a_session_for_100_000_partitions() {
    assert_ne!(create(&sessions(), &partitions(249, 0..100_000), false, 0), 0);
}

#[test]
fn ends_a_session_when_it_grows_too_large() {
    let sessions = sessions();
    let ann = client("ann", 1);
    assert_eq!(create(&sessions, &partitions(LONG, 0..MOST + 1), false, 0), 0);
    let id = create(&sessions, &partitions(LONG, 0..1), false, 0);
    assert_eq!(fetch(&sessions, &ann, (id, 1), partitions(LONG, 0..MOST)), Ok(()));
    assert_eq!(fetch(&sessions, &ann, (id, 2), partitions(LONG, MOST..MOST + 1)), NOT_FOUND);
    assert_eq!((sessions.table.read().len(), sessions.bytes(), sessions.counts.partitions.get()), (0, 0, 0));
}

#[test]
fn limits_the_memory_of_all_sessions() {
    let sessions = sessions();
    let ann = client("ann", 1);
    let small = partitions(LONG, 0..1);
    let large = partitions(LONG, 0..MOST);
    for _ in 1..MAX_BYTES / MAX_SESSION_BYTES {
        assert_ne!(create(&sessions, &large, false, 0), 0);
    }
    assert_ne!(create(&sessions, &large[1..], false, 0), 0);
    let id = create(&sessions, &small, false, 0);
    assert_eq!(create(&sessions, &small, false, 0), 0);
    assert_eq!(fetch(&sessions, &ann, (id, 1), partitions(LONG, 1..2)), NOT_FOUND);
    assert_eq!(create(&sessions, &large, false, EVICTION_MS), 0);
    assert_ne!(create(&sessions, &large, true, EVICTION_MS), 0, "a follower replaces a consumer");
    assert_ne!(create(&sessions, &large, false, EVICTION_MS + 1), 0, "the other consumers are idle");
    assert!(sessions.bytes() <= MAX_BYTES);
}

#[test]
fn hides_a_session_from_other_users_and_hosts() {
    let sessions = sessions();
    let id = create(&sessions, &partitions(1, 0..1), false, 0);
    for other in [client("eve", 1), client("ann", 2)] {
        for epoch in [1, 2] {
            assert_eq!(fetch(&sessions, &other, (id, epoch), Vec::new()), NOT_FOUND);
        }
        for epoch in [FINAL_EPOCH, INITIAL_EPOCH] {
            assert_eq!(fetch(&sessions, &other, (id, epoch), Vec::new()), Ok(()));
        }
    }
    assert_eq!(fetch(&sessions, &client("ann", 1), (id, 1), Vec::new()), Ok(()));
}

#[test]
fn serves_other_sessions_when_one_is_locked() {
    let sessions = sessions();
    let ann = client("ann", 1);
    let busy = create(&sessions, &partitions(1, 0..1), false, 0);
    let entry = Arc::clone(&sessions.table.read()[&busy]);
    let _locked = entry.lock();
    let other = create(&sessions, &partitions(1, 0..1), false, 0);
    assert_eq!(fetch(&sessions, &ann, (other, 1), partitions(1, 1..2)), Ok(()));
    assert_eq!(fetch(&sessions, &ann, (other, FINAL_EPOCH), Vec::new()), Ok(()));
    assert_eq!(sessions.counts.sessions.get(), 1);
}

#[test]
fn keeps_its_counts_when_threads_replace_sessions() {
    let limits = SessionLimits { slots: 3, bytes: 20 * PARTITION_BYTES, full_check_interval_ms: 1_000 };
    let sessions = FetchSessions::new(limits, 1, Arc::default());
    let ann = client("ann", 1);
    let work = || {
        for round in 0..500 {
            let id = create(&sessions, &partitions(0, 0..4), false, round * EVICTION_MS);
            let _ = fetch(&sessions, &ann, (id, 1), partitions(0, 0..9));
            assert!(sessions.bytes() <= limits.bytes && sessions.table.read().len() <= limits.slots);
            assert_eq!(fetch(&sessions, &ann, (id, FINAL_EPOCH), Vec::new()), Ok(()));
        }
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(
        (sessions.bytes(), sessions.counts.sessions.get(), sessions.counts.partitions.get()),
        (0, 0, 0)
    );
}
