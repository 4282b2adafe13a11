//! Tests of requests that hold back their connection: the next request is served only after their response
//! was sent.

use tokio::time::{sleep, timeout};

use super::tests::*;

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(20);

async fn calls(world: &World, count: usize) {
    let enough = async {
        while world.service.calls.load(Ordering::SeqCst) < count {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(HANGS, enough).await.expect("the requests are served");
}

#[tokio::test]
async fn shows_the_change_of_the_previous_request() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"h", b"q", b"q", b"h", b"h", b"q"])).await.expect("sent");
    calls(&world, 1).await;
    world.service.go.add_permits(3);
    for want in [&b"h"[..], b"q\x01", b"q\x01", b"h", b"h", b"q\x03"] {
        assert_eq!(receive(&mut client).await, want);
    }
}

#[tokio::test]
async fn begins_a_change_while_earlier_answers_are_pending() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"w1", b"w2", b"h", b"q"])).await.expect("sent");
    calls(&world, 3).await;
    // Other connections are served meanwhile.
    let mut other = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut other, b"q").await;
    assert_eq!(receive(&mut other).await, b"q\0");
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 4, "served the question before the change");
    world.service.go.add_permits(3);
    for want in [&b"w1"[..], b"w2", b"h", b"q\x01"] {
        assert_eq!(receive(&mut client).await, want);
    }
}

#[tokio::test]
async fn limits_memory_when_a_held_connection_keeps_sending() {
    let limits = Limits { queued_max_bytes: 12 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"h").await;
    calls(&world, 1).await;
    let (mut rx, mut tx) = client.split();
    let body = vec![b'x'; 1 << 20];
    let writing = async {
        for _ in 0..30 {
            tx.write_all(&(1u32 << 20).to_be_bytes()).await.expect("sent");
            tx.write_all(&body).await.expect("sent");
        }
    };
    let reading = async {
        // Other connections can still use most of the memory.
        let mut other = TcpStream::connect(world.addr).await.expect("connected");
        for _ in 0..3 {
            send(&mut other, &vec![b'x'; 8 << 20]).await;
            assert_eq!(receive(&mut other).await.len(), 8 << 20);
        }
        world.service.go.add_permits(1);
        let mut all = vec![0; 5 + 30 * ((1 << 20) + 4)];
        rx.read_exact(&mut all).await.expect("every answer");
    };
    timeout(HANGS, async { tokio::join!(writing, reading) }).await.expect("every request is served");
}

#[tokio::test]
async fn keeps_a_held_connection_past_the_idle_limit() {
    let limits = Limits { idle: Duration::from_millis(50), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut held = TcpStream::connect(world.addr).await.expect("connected");
    held.write_all(&together(&[b"h", b"q"])).await.expect("sent");
    calls(&world, 1).await;
    let mut idle = TcpStream::connect(world.addr).await.expect("connected");
    assert!(closed(&mut idle).await);
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut held).await, b"h");
    assert_eq!(receive(&mut held).await, b"q\x01");
}

#[tokio::test]
async fn answers_received_requests_when_shut_down() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut held = TcpStream::connect(world.addr).await.expect("connected");
    held.write_all(&together(&[b"h", b"q"])).await.expect("sent");
    calls(&world, 1).await;
    let stopping = world.stop();
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut held).await, b"h");
    assert_eq!(receive(&mut held).await, b"q\x01");
    assert!(closed(&mut held).await);
    timeout(HANGS, stopping).await.expect("it ends").expect("without a panic");
}

#[tokio::test]
async fn closes_a_held_connection_when_the_client_disconnects() {
    let connections = ConnectionLimits { total: Some(1), ..ConnectionLimits::default() };
    let world = world(Limits::default(), connections).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"h", b"q"])).await.expect("sent");
    calls(&world, 1).await;
    drop(client);
    // The limit is one connection, so this client is served only after the first connection has ended.
    let mut next = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut next, b"next").await;
    assert_eq!(timeout(HANGS, receive(&mut next)).await.expect("the first connection has ended"), b"next");
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 2, "served a request of a disconnected client");
}

#[tokio::test]
async fn serves_later_requests_when_a_client_that_expects_no_response_disconnects() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"d", b"s"])).await.expect("sent");
    calls(&world, 1).await;
    // This request stays in the socket buffer.
    send(&mut client, b"s").await;
    drop(client);
    tokio::time::sleep(crate::connection::DISCONNECT_CHECK_INTERVAL + Duration::from_millis(300)).await;
    world.service.go.add_permits(1);
    timeout(HANGS, calls(&world, 3)).await.expect("all requests are served");
}

/// Sends 1000 waiting requests in one write, and checks how many are served before the first response.
async fn assert_in_flight(limits: Limits, body: &[u8], expected: std::ops::RangeInclusive<usize>) {
    let world = world(limits, ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[body; 1000])).await.expect("sent");
    calls(&world, *expected.start()).await;
    // Other connections still get memory for a large request.
    let mut other = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut other, &vec![b'x'; 100_000]).await;
    assert_eq!(receive(&mut other).await.len(), 100_000);
    let served = world.service.calls.load(Ordering::SeqCst) - 1;
    assert!(expected.contains(&served), "{served} requests are in flight");
    world.service.go.add_permits(1000);
    for _ in 0..1000 {
        assert_eq!(receive(&mut client).await, body);
    }
}

#[tokio::test]
async fn exceeds_the_request_limit_only_when_the_service_allows_it() {
    Box::pin(assert_in_flight(Limits::default(), b"m0", 1000..=1000)).await;
    Box::pin(assert_in_flight(Limits::default(), b"w0", 64..=64)).await;
}

#[tokio::test]
async fn stops_serving_tiny_requests_when_they_hold_half_of_the_budget() {
    let limits = Limits { queued_max_bytes: 1 << 20, ..Limits::default() };
    Box::pin(assert_in_flight(limits, b"m0", 100..=300)).await;
}
