//! Long requests: scheduling, ordering, and the memory budget for their responses.

use tokio::time::{sleep, timeout};

use super::tests::*;
use crate::shared::BLOCKING_MAX;

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(60);

/// Starts a service whose budget is smaller than one large response.
async fn small_world() -> World {
    world(Limits { queued_max_bytes: LARGE * 2 / 3, ..Limits::default() }, ConnectionLimits::default()).await
}

async fn client(world: &World, requests: &[&[u8]]) -> TcpStream {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    for request in requests {
        send(&mut client, request).await;
    }
    client
}

async fn until(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(HANGS, wait).await.expect("the condition comes true");
}

fn calls(world: &World) -> usize {
    world.service.calls.load(Ordering::SeqCst)
}

async fn round_trip(world: &World, request: &[u8]) -> usize {
    receive(&mut client(world, &[request]).await).await.len()
}

#[tokio::test]
async fn delays_only_long_requests_when_responses_are_unread() {
    let world = small_world().await;
    let mut first = without_time(client(&world, &[b"L"])).await;
    until(|| world.counts.bytes.get() > 0).await;
    let mut second = without_time(async {
        let second = client(&world, &[b"L"]).await;
        assert_eq!((round_trip(&world, b"1").await, round_trip(&world, b"G").await), (1, LARGE));
        assert_eq!(calls(&world), 3, "the second long request waits");
        assert_eq!(receive(&mut first).await.len(), LARGE);
        second
    })
    .await;
    assert_eq!(receive(&mut second).await.len(), LARGE);
    until(|| world.counts.bytes.get() == 0).await;
    assert_eq!(world.counts.closed.get(), 0);
}

#[tokio::test]
async fn closes_a_client_when_its_response_fills_the_budget() {
    let world = small_world().await;
    let _unread = client(&world, &[b"L"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    assert_eq!(timeout(HANGS, round_trip(&world, b"L")).await, Ok(LARGE));
    assert_eq!(world.counts.closed.get(), 1);
}

#[tokio::test]
async fn drops_a_large_response_when_twice_the_budget_is_used() {
    let world = small_world().await;
    let _unread = (client(&world, &[b"G"]).await, client(&world, &[b"G"]).await);
    until(|| world.counts.bytes.get() > 2 * LARGE as i64).await;
    without_time(async {
        assert!(closed(&mut client(&world, &[b"G"]).await).await);
        assert_eq!(round_trip(&world, &[b'x'; 100_000]).await, 100_000);
    })
    .await;
    assert_eq!(world.counts.closed.get(), 1);
}

#[tokio::test]
async fn keeps_a_slow_reader_when_the_budget_has_room() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut slow = client(&world, &[b"L"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    tokio::time::pause();
    sleep(HANGS).await;
    tokio::time::resume();
    assert_eq!(receive(&mut slow).await.len(), LARGE);
}

#[tokio::test]
async fn closes_a_client_when_a_wait_holds_back_a_response() {
    let world = small_world().await;
    let _waiting = client(&world, &[b"w", b"G"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    assert_eq!(timeout(HANGS, round_trip(&world, b"L")).await, Ok(LARGE));
    assert_eq!(world.counts.closed.get(), 1);
}

#[tokio::test]
async fn builds_a_late_response_only_when_there_is_memory() {
    let world = small_world().await;
    let mut late = client(&world, &[b"W"]).await;
    until(|| calls(&world) == 1).await;
    let mut first = client(&world, &[b"L"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    without_time(async {
        assert_eq!((round_trip(&world, b"g").await, round_trip(&world, b"1").await), (1, 1));
        assert_eq!(world.service.changes.load(Ordering::SeqCst), 0);
        assert_eq!(receive(&mut first).await.len(), LARGE);
    })
    .await;
    assert_eq!(receive(&mut late).await.len(), LARGE);
}

#[tokio::test]
async fn begins_a_long_request_after_earlier_responses() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut both = client(&world, &[b"w", b"L"]).await;
    until(|| calls(&world) > 0).await;
    assert_eq!((round_trip(&world, b"1").await, calls(&world)), (1, 2));
    round_trip(&world, b"g").await;
    assert_eq!((receive(&mut both).await.len(), receive(&mut both).await.len()), (1, LARGE));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn serves_long_requests_when_others_hang() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut hanging = Vec::new();
    for _ in 0..BLOCKING_MAX {
        hanging.push(client(&world, &[b"H"]).await);
    }
    until(|| calls(&world) == BLOCKING_MAX).await;
    assert_eq!(timeout(HANGS, round_trip(&world, b"L")).await, Ok(LARGE));
    world.service.go.add_permits(BLOCKING_MAX);
    for client in &mut hanging {
        assert_eq!(receive(client).await, b"H");
    }
}

#[tokio::test]
async fn gives_records_more_time_when_their_budget_is_full() {
    let world = small_world().await;
    let _unread = client(&world, &[b"R"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    assert_eq!(without_time(round_trip(&world, b"L")).await, LARGE);
    tokio::time::pause();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(world.counts.closed.get(), 0);
    until(|| world.counts.closed.get() == 1).await;
}

#[tokio::test]
async fn drops_a_waiting_long_request_when_its_client_leaves() {
    let world = small_world().await;
    let _unread = client(&world, &[b"L"]).await;
    until(|| world.counts.bytes.get() > 0).await;
    without_time(async {
        drop(client(&world, &[b"L"]).await);
        round_trip(&world, b"1").await
    })
    .await;
    assert_eq!(timeout(HANGS, round_trip(&world, b"L")).await, Ok(LARGE));
    assert_eq!(calls(&world), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn serves_nodes_and_acks_when_large_requests_wait() {
    // Only a few of these begin in each second.
    const WAITING: usize = 60 * BLOCKING_MAX;
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut producer = client(&world, &[b"w"]).await;
    until(|| calls(&world) == 1).await;
    let mut waiting = Vec::new();
    for _ in 0..WAITING {
        waiting.push(client(&world, &[b"K"]).await);
    }
    send(&mut producer, b"K").await;
    assert_eq!(round_trip(&world, b"N").await, 1);
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut producer).await, b"w");
    assert!(calls(&world) < WAITING);
    world.service.go.add_permits(WAITING + 1);
}
