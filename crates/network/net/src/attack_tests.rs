//! Tests that clients which send slowly or do not read get limited memory, and that other clients are still
//! served.

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

use super::tests::*;
use crate::{
    BufferPool,
    memory::RequestMemory,
    transport::{Transport, WriteLimits},
};

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(60);

/// Sends the length prefix of a frame of `len` bytes, and the first `sent` bytes of the frame.
async fn begin(world: &World, len: u32, sent: usize) -> TcpStream {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    client.write_all(&len.to_be_bytes()).await.expect("sent");
    client.write_all(&vec![0; sent]).await.expect("sent");
    client
}

async fn answered(world: &World, len: usize) {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    let echoed = async {
        send(&mut client, &vec![b'x'; len]).await;
        receive(&mut client).await.len()
    };
    assert_eq!(timeout(HANGS, echoed).await, Ok(len), "{len} bytes are answered");
}

#[tokio::test]
async fn closes_slow_senders_when_memory_is_low() {
    let limits = Limits { queued_max_bytes: 12 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut slow_senders = Vec::new();
    for _ in 0..160 {
        let mut client = begin(&world, 2 << 20, 20_000).await;
        slow_senders.push(tokio::spawn(async move {
            while client.write_all(&[0]).await.is_ok() {
                sleep(Duration::from_millis(300)).await;
            }
        }));
    }
    sleep(Duration::from_millis(300)).await;
    // Small requests can be read outside the budget, so they are served immediately.
    for len in [10, 1000, 16_000] {
        without_time(answered(&world, len)).await;
    }
    // Large requests are served after the slow senders are closed.
    answered(&world, 1 << 20).await;
    let some_are_closed = async {
        while !slow_senders.iter().any(JoinHandle::is_finished) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(HANGS, some_are_closed).await.expect("a slow sender is closed");
    slow_senders.iter().for_each(JoinHandle::abort);
}

#[tokio::test]
async fn serves_a_client_that_waits_behind_many_stalled_ones() {
    let limits = Limits { queued_max_bytes: 4 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    // About ten of these frames get memory at a time. In FIFO order, the queue would take two minutes to
    // drain.
    let mut stalled = Vec::new();
    for _ in 0..350 {
        stalled.push(begin(&world, 350_000, 20_000).await);
    }
    sleep(Duration::from_secs(1)).await;
    answered(&world, 350_000).await;
}

#[tokio::test]
async fn keeps_a_stalled_sender_if_no_request_waits() {
    let limits = Limits { queued_max_bytes: 1 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut client = begin(&world, 700_000, 200_000).await;
    assert!(timeout(Duration::from_secs(7), closed(&mut client)).await.is_err());
    client.write_all(&vec![0; 500_000]).await.expect("sent");
    assert_eq!(receive(&mut client).await.len(), 700_000);
}

#[tokio::test]
async fn accepts_a_slow_frame_while_memory_is_free() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = begin(&world, 60_000, 20_000).await;
    for _ in 0..4 {
        sleep(Duration::from_millis(700)).await;
        client.write_all(&[0; 10_000]).await.expect("sent");
    }
    assert_eq!(receive(&mut client).await.len(), 60_000);
}

#[tokio::test]
async fn closes_an_idle_connection_with_half_a_frame() {
    let limits = Limits { idle: Duration::from_millis(200), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    for sent in [0, 100, 50_000, 400_000] {
        let mut client = without_time(begin(&world, 1 << 20, sent)).await;
        assert_eq!(timeout(HANGS, closed(&mut client)).await, Ok(true), "{sent}");
    }
}

#[tokio::test]
async fn closes_a_client_that_does_not_read_when_idle() {
    let limits = Limits { idle: Duration::from_millis(300), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    let len = (1u32 << 20).to_be_bytes();
    let body = vec![b'x'; 1 << 20];
    let sending =
        async { while client.write_all(&len).await.is_ok() && client.write_all(&body).await.is_ok() {} };
    timeout(HANGS, sending).await.expect("the broker ends the connection");
}

#[tokio::test]
async fn closes_a_client_that_does_not_read_when_memory_is_low() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("port 0 is always free");
    let _client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
    let transport = Transport::plaintext(listener.accept().await.expect("accepted").0);
    let memory = RequestMemory::new(BufferPool::new(0), 1 << 20);
    let limits =
        WriteLimits { idle: Duration::from_secs(600), scarce: Duration::from_millis(100), memory: &memory };
    let frame = || bytes::Bytes::from(vec![0; 64 << 20]).into();
    let plenty = timeout(Duration::from_millis(500), transport.write(frame(), limits)).await;
    assert!(plenty.is_err(), "gave up although memory was free");
    let _held = memory.try_reserve(800 << 10).expect("the memory is free");
    let mut waiter = Box::pin(memory.reserve_read(false));
    assert!(waiter.as_mut().now_or_never().is_none());
    let scarce = timeout(HANGS, transport.write(frame(), limits)).await;
    let error = scarce.expect("gives up soon").expect_err("fails, because the client does not read");
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn bounds_finished_answers_behind_a_late_one() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"w").await;
    let (mut rx, mut tx) = client.split();
    let body = vec![b'x'; 1 << 20];
    let writing = async {
        for _ in 0..30 {
            tx.write_all(&(1u32 << 20).to_be_bytes()).await.expect("sent");
            tx.write_all(&body).await.expect("sent");
        }
    };
    let reading = async {
        while world.service.calls.load(Ordering::SeqCst) < 9 {
            sleep(Duration::from_millis(5)).await;
        }
        sleep(Duration::from_millis(300)).await;
        assert_eq!(world.service.calls.load(Ordering::SeqCst), 9, "serves 8 MiB of answers and the late one");
        world.service.go.add_permits(1);
        let mut all = vec![0; 5 + 30 * ((1 << 20) + 4)];
        rx.read_exact(&mut all).await.expect("every answer");
    };
    timeout(HANGS, async { tokio::join!(writing, reading) }).await.expect("in time");
}

#[tokio::test]
async fn releases_memory_that_a_waiting_request_does_not_hold() {
    let limits = Limits { queued_max_bytes: 12 << 20, ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    let large = |start: &[u8]| [start, &vec![b'x'; 8 << 20][..]].concat();
    // One request could fill the budget, and the other one the reserve for half-read frames.
    let mut waiting = Vec::new();
    for _ in 0..2 {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        without_time(send(&mut client, &large(b"w0"))).await;
        waiting.push(client);
    }
    // This large request fits only if the waiting ones have released their memory.
    without_time(answered(&world, 8 << 20)).await;
    world.service.go.add_permits(2);
    for answer in futures::future::join_all(waiting.iter_mut().map(receive)).await {
        assert_eq!(answer, large(b"w0"));
    }
}

#[tokio::test]
async fn closes_disconnected_clients_while_requests_wait() {
    let connections = ConnectionLimits { total: Some(1), ..ConnectionLimits::default() };
    let world = world(Limits { in_flight_max: 2, ..Limits::default() }, connections).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    for _ in 0..3 {
        send(&mut client, b"w").await;
    }
    while world.service.calls.load(Ordering::SeqCst) < 2 {
        sleep(Duration::from_millis(5)).await;
    }
    drop(client);
    // The limit is one connection, so this client is served only after the first connection has ended.
    answered(&world, 1).await;
}

#[tokio::test]
async fn serves_a_burst_of_small_requests_in_order() {
    let world = world(Limits::default(), ConnectionLimits::default()).await;
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, b"w").await;
    let mut burst = Vec::new();
    for i in 0..1000u32 {
        burst.extend([&8u32.to_be_bytes()[..], b"burs", &i.to_be_bytes()].concat());
    }
    client.write_all(&burst).await.expect("sent");
    while world.service.calls.load(Ordering::SeqCst) < 64 {
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_millis(50)).await;
    assert_eq!(
        world.service.calls.load(Ordering::SeqCst),
        64,
        "differs from the limit of requests in flight"
    );
    world.service.go.add_permits(1);
    assert_eq!(receive(&mut client).await, b"w");
    for i in 0..1000u32 {
        assert_eq!(receive(&mut client).await[4..], i.to_be_bytes());
    }
}

#[tokio::test]
async fn closes_clients_that_take_too_long_to_authenticate() {
    let limits = Limits { auth_timeout: Duration::from_millis(300), ..Limits::default() };
    let world = world(limits, ConnectionLimits::default()).await;
    world.service.needs_auth.store(true, Ordering::SeqCst);
    let mut fast = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut fast, b"1").await;
    assert_eq!(receive(&mut fast).await, b"1");
    // One client sends nothing. The other trickles single bytes, so it is never idle.
    let mut silent = TcpStream::connect(world.addr).await.expect("connected");
    assert_eq!(timeout(HANGS, closed(&mut silent)).await, Ok(true));
    let mut slow = TcpStream::connect(world.addr).await.expect("connected");
    let sending = async {
        slow.write_all(&1_000_000i32.to_be_bytes()).await.expect("sent");
        while slow.write_all(b"x").await.is_ok() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(HANGS, sending).await.expect("the broker ends the connection");
    send(&mut fast, b"2").await;
    assert_eq!(receive(&mut fast).await, b"2", "closed a client that has logged in");
}

#[tokio::test]
async fn serves_other_frames_when_oversized_ones_stall() {
    let memory = RequestMemory::new(BufferPool::new(0), 256 << 20);
    let [mut first, mut second, mut small, all] =
        [0, 0, 0, usize::MAX].map(|bytes| memory.try_reserve(bytes).expect("the memory is free"));
    assert_eq!(memory.extend(&mut first, 1 << 20, 30 << 20, &[], false).now_or_never(), Some(()));
    let mut waiting = Box::pin(memory.extend(&mut second, 1 << 20, 30 << 20, &[], false));
    assert_eq!(waiting.as_mut().now_or_never(), None, "one oversized frame at a time");
    assert_eq!(memory.extend(&mut small, 1 << 20, 1 << 20, &[], false).now_or_never(), Some(()));
    assert!(memory.is_scarce());
    drop(all);
    assert!(!memory.is_scarce());
}
