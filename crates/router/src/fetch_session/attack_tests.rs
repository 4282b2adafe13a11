//! Tests with clients that invent partitions, or use the sessions of others.

use std::ops::Range;

use ottla_codec::{StrBytes, messages::TopicName};
use ottla_security_core::Principal;
use ottla_types::TopicId;

use super::{eviction::EVICTION_MS, request::PARTITION_BYTES, *};
use crate::topics::topic_key::TopicKey;

const NOTHING: News =
    News { bytes: 0, high_watermark: 0, log_start: 0, exceptional: false, error: false, settled: false };
/// Length of a name with which a partition needs 32 KiB. So few partitions reach the limits.
const LONG: usize = (32 << 10) - PARTITION_BYTES;
/// Number of such partitions in the largest session.
const MOST: i32 = (MAX_SESSION_BYTES >> 15) as i32;
const NOT_FOUND: Result<(), ErrorCode> = Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);

fn sessions() -> FetchSessions {
    FetchSessions::new(1000, 1, 1_000, Arc::default())
}

fn client(name: &str, host: u8) -> Owner {
    Owner { principal: Principal::user(name), host: [10, 0, 0, host].into() }
}

fn request(id: i32, epoch: i32, follower: bool) -> SessionRequest {
    SessionRequest { id, epoch, uses_ids: false, follower, generation: 0 }
}

/// Returns partitions of a topic whose name has this length.
fn partitions(name: usize, numbers: Range<i32>) -> Vec<Wanted> {
    let topic = TopicKey::from(TopicName(StrBytes::from_string("t".repeat(name))));
    let wanted = |partition| Wanted {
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
fn create(sessions: &mut FetchSessions, wanted: &[Wanted], follower: bool, now: i64) -> i32 {
    let request = request(0, 0, follower);
    let ann = client("ann", 1);
    sessions.create(request, &ann, wanted, std::iter::repeat(NOTHING), Millis(now), &Image::default())
}

fn fetch(
    sessions: &mut FetchSessions,
    client: &Owner,
    (id, epoch): (i32, i32),
    wanted: Vec<Wanted>,
) -> Result<(), ErrorCode> {
    sessions.begin(request(id, epoch, false), client, wanted, [], Millis(0), &Image::default()).map(drop)
}

#[test]
fn creates_a_session_for_100_000_partitions() {
    assert_ne!(create(&mut sessions(), &partitions(249, 0..100_000), false, 0), 0);
}

#[test]
fn ends_a_session_when_it_grows_too_large() {
    let mut sessions = sessions();
    let ann = client("ann", 1);
    assert_eq!(create(&mut sessions, &partitions(LONG, 0..MOST + 1), false, 0), 0);
    let id = create(&mut sessions, &partitions(LONG, 0..1), false, 0);
    assert_eq!(fetch(&mut sessions, &ann, (id, 1), partitions(LONG, 0..MOST)), Ok(()));
    assert_eq!(fetch(&mut sessions, &ann, (id, 2), partitions(LONG, MOST..MOST + 1)), NOT_FOUND);
    assert_eq!((sessions.sessions.len(), sessions.bytes, sessions.counts.partitions.get()), (0, 0, 0));
}

#[test]
fn limits_the_memory_of_all_sessions() {
    let mut sessions = sessions();
    let ann = client("ann", 1);
    let small = partitions(LONG, 0..1);
    let large = partitions(LONG, 0..MOST);
    for _ in 1..MAX_BYTES / MAX_SESSION_BYTES {
        assert_ne!(create(&mut sessions, &large, false, 0), 0);
    }
    assert_ne!(create(&mut sessions, &large[1..], false, 0), 0);
    let id = create(&mut sessions, &small, false, 0);
    assert_eq!(create(&mut sessions, &small, false, 0), 0);
    assert_eq!(fetch(&mut sessions, &ann, (id, 1), partitions(LONG, 1..2)), NOT_FOUND);
    assert_eq!(create(&mut sessions, &large, false, EVICTION_MS), 0);
    assert_ne!(create(&mut sessions, &large, true, EVICTION_MS), 0, "a follower replaces a consumer");
    assert_ne!(create(&mut sessions, &large, false, EVICTION_MS + 1), 0, "the other consumers are idle");
    assert!(sessions.bytes <= MAX_BYTES);
}

#[test]
fn hides_a_session_from_other_users_and_hosts() {
    let mut sessions = sessions();
    let id = create(&mut sessions, &partitions(1, 0..1), false, 0);
    for other in [client("eve", 1), client("ann", 2)] {
        for epoch in [1, 2] {
            assert_eq!(fetch(&mut sessions, &other, (id, epoch), Vec::new()), NOT_FOUND);
        }
        for epoch in [FINAL_EPOCH, INITIAL_EPOCH] {
            assert_eq!(fetch(&mut sessions, &other, (id, epoch), Vec::new()), Ok(()));
        }
    }
    assert_eq!(fetch(&mut sessions, &client("ann", 1), (id, 1), Vec::new()), Ok(()));
}
