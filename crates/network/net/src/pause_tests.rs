//! Tests of throttling: a client that exceeds its quota gets its response immediately, but its next request
//! waits.

use ottla_security_core::quotas::Window;
use tokio::{net::TcpSocket, time::timeout};

use super::{AcceptRates, connection::DISCONNECT_CHECK_INTERVAL, tests::*};

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(20);
/// A pause that does not end during a test.
const LONG: &[u8] = b"p3600000";

async fn paused_client(world: &World) -> TcpStream {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    // The next requests come together with the one that exceeds the quota.
    client.write_all(&together(&[LONG, b"1", b"2"])).await.expect("sent");
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the answer comes at once"), LONG);
    client
}

#[tokio::test]
async fn serves_the_next_requests_after_the_pause() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = paused_client(&world).await;
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 1);
    *world.service.paused.lock() = None;
    for want in [b"1", b"2"] {
        assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("an answer"), want);
    }
    // This time, the next request comes during the pause.
    send(&mut client, LONG).await;
    assert_eq!(receive(&mut client).await, LONG);
    send(&mut client, b"3").await;
    *world.service.paused.lock() = None;
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("an answer"), b"3");
}

#[tokio::test]
async fn sends_earlier_answers_during_the_pause() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"w1", LONG, b"2"])).await.expect("sent");
    while world.service.calls.load(Ordering::SeqCst) < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    world.service.go.add_permits(1);
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the first answer"), b"w1");
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the second answer"), LONG);
    assert_eq!(world.service.calls.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn closes_a_paused_connection_at_the_idle_limit() {
    let limits = Limits { idle: Duration::from_millis(200), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    // Requests wait on the first connection, but not on the second one.
    let mut client = paused_client(&world).await;
    assert!(timeout(HANGS, closed(&mut client)).await.expect("the limit applies"));
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, LONG).await;
    assert_eq!(receive(&mut client).await, LONG);
    assert!(timeout(HANGS, closed(&mut client)).await.expect("the limit applies"));
}

#[tokio::test]
async fn sends_earlier_answers_even_if_memory_is_scarce() {
    let limits = Limits { queued_max_bytes: 1 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut large = TcpStream::connect(world.addr).await.expect("connected");
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&together(&[b"w1", LONG, b"2"])).await.expect("sent");
    send(&mut large, &vec![b'w'; 800_000]).await;
    while world.service.calls.load(Ordering::SeqCst) < 3 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The server checks paused connections in this interval.
    assert!(timeout(2 * DISCONNECT_CHECK_INTERVAL, closed(&mut client)).await.is_err());
    world.service.go.add_permits(1);
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the first answer"), b"w1");
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the second answer"), LONG);
}

#[tokio::test]
async fn closes_a_paused_connection_when_the_client_disconnects() {
    let connections = ConnectionLimits { total: Some(1), ..ConnectionLimits::default() };
    let world = world(Limits::default(), connections).await;
    drop(paused_client(&world).await);
    // The limit is one connection, so this client is served only after the first connection has ended.
    let mut next = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut next, b"next").await;
    assert_eq!(timeout(HANGS, receive(&mut next)).await.expect("the first connection has ended"), b"next");
}

#[tokio::test]
async fn refused_address_takes_no_room_from_others() {
    // The refused connection stays open for one sample of the window.
    let window = Window { samples: 2, sample_ms: 3_600_000 };
    let per_ip_overrides = [([127, 0, 0, 1].into(), 1e-9)].into();
    let rates = AcceptRates { per_ip_overrides, window, ..AcceptRates::default() };
    let connections = ConnectionLimits { total: Some(1), rates, ..ConnectionLimits::default() };
    let world = world(Limits::default(), connections).await;
    let _refused = TcpStream::connect(world.addr).await.expect("connected");
    let other = TcpSocket::new_v4().expect("a socket");
    other.bind(([127, 0, 0, 2], 0).into()).expect("a local address");
    let mut other = other.connect(world.addr).await.expect("connected");
    send(&mut other, b"other").await;
    assert_eq!(timeout(HANGS, receive(&mut other)).await.expect("an answer"), b"other");
}

#[tokio::test]
async fn shutdown_does_not_wait_for_the_end_of_a_pause() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = paused_client(&world).await;
    let stopping = world.stop();
    for want in [b"1", b"2"] {
        assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("received requests are answered"), want);
    }
    assert!(closed(&mut client).await);
    timeout(HANGS, stopping).await.expect("it ends").expect("without a panic");
}

#[tokio::test]
async fn measures_writes_when_session_has_a_meter() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    world.service.go.add_permits(1);
    for (request, is_measured) in [(b"1", false), (b"2", true), (b"w", true)] {
        send(&mut client, request).await;
        assert_eq!(receive(&mut client).await, request);
        assert_eq!(world.service.writes.swap(0, Ordering::SeqCst) > 0, is_measured);
    }
}

#[tokio::test]
async fn measures_unsent_response_when_exempt_request_follows() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"1").await;
    assert_eq!(receive(&mut client).await, b"1");
    // The response to `w` is unfinished when the exempt request is served.
    client.write_all(&together(&[b"w", b"e"])).await.expect("sent");
    while world.service.calls.load(Ordering::SeqCst) < 3 {
        tokio::task::yield_now().await;
    }
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut client).await, b"w");
    assert_eq!(receive(&mut client).await, b"e");
    assert!(world.service.writes.load(Ordering::SeqCst) > 0);
    // A write can yield after its last byte. Only the next response shows that its measurement has ended.
    send(&mut client, b"e").await;
    assert_eq!(receive(&mut client).await, b"e");
    world.service.writes.store(0, Ordering::SeqCst);
    send(&mut client, b"e").await;
    assert_eq!(receive(&mut client).await, b"e");
    assert_eq!(world.service.writes.load(Ordering::SeqCst), 0, "an exempt request alone is not measured");
}
