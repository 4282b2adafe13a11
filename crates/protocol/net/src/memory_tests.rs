//! Healthy clients while the memory for requests is used up: they wait, and nothing deadlocks.

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

use super::tests::*;
use crate::{BufferPool, memory::Memory};

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(60);

/// Starts a service whose memory is full of requests of `len` bytes that wait for a `g`.
async fn full_world(len: usize) -> (World, Vec<JoinHandle<usize>>) {
    let world = world(Limits { queued_max_bytes: 1 << 20, ..Limits::default() }, Default::default()).await;
    let mut waiting = Vec::new();
    for _ in 0..(3 << 19) / len {
        let mut client = TcpStream::connect(world.addr).await.expect("connected");
        waiting.push(tokio::spawn(async move {
            send(&mut client, &vec![b'w'; len]).await;
            receive(&mut client).await.len()
        }));
    }
    let mut calls = 0;
    while calls < (1 << 19) / len || calls < world.service.calls.load(Ordering::SeqCst) {
        calls = world.service.calls.load(Ordering::SeqCst);
        sleep(Duration::from_millis(50)).await;
    }
    (world, waiting)
}

/// Sends a frame that must pass, and then lets all waiting requests end.
async fn passes(world: &World, waiting: Vec<JoinHandle<usize>>, frame: &[u8]) {
    let mut client = TcpStream::connect(world.addr).await.expect("connected");
    send(&mut client, frame).await;
    assert_eq!(timeout(HANGS, receive(&mut client)).await.expect("the request passes"), frame);
    world.service.go.add_permits(waiting.len());
    for client in waiting {
        timeout(HANGS, client).await.expect("each request is served").expect("no client is closed");
    }
}

#[tokio::test]
async fn serves_small_requests_when_waiting_ones_hold_all() {
    let (world, waiting) = full_world(16_000).await;
    passes(&world, waiting, &[b'x'; 16_000]).await;
}

#[tokio::test]
async fn serves_a_large_fetch_when_waiting_requests_hold_all() {
    let (world, waiting) = full_world(20_000).await;
    passes(&world, waiting, &[&[0, 1][..], &[b'x'; 30_000]].concat()).await;
}

#[tokio::test]
async fn serves_a_medium_request_when_large_ones_wait_in_line() {
    let memory = Memory::new(BufferPool::new(0), 16 << 20);
    let _all = memory.try_reserve(usize::MAX).expect("the memory is free");
    let mut large = [(); 10].map(|()| memory.nothing());
    let line = large.iter_mut().map(|held| memory.extend(held, 1 << 20, 1 << 20, &[]));
    let mut line = futures::future::join_all(line);
    assert_eq!((&mut line).now_or_never(), None);
    assert_eq!(memory.extend(&mut memory.nothing(), 200_000, 200_000, &[]).now_or_never(), Some(Some(())));
}

#[tokio::test(start_paused = true)]
async fn gives_up_only_when_slow_senders_hold_the_reserve() {
    let memory = Memory::new(BufferPool::new(0), 16 << 20);
    let _all = memory.try_reserve(usize::MAX).expect("the memory is free");
    let [mut first, mut second, mut third, mut fourth] = [(); 4].map(|()| memory.nothing());
    for held in [&mut first, &mut second, &mut third] {
        assert_eq!(memory.extend(held, 1 << 20, 1 << 20, &[]).now_or_never(), Some(Some(())));
    }
    let mut waiting = Box::pin(memory.extend(&mut fourth, 1 << 20, 1 << 20, &[]));
    assert!(timeout(HANGS, &mut waiting).await.is_err(), "gave up although only the node is slow");
    memory.note_slow(&first);
    // The progress of another reserve does not help this frame.
    let mut medium = memory.nothing();
    assert_eq!(memory.extend(&mut medium, 20_000, 20_000, &[]).await, Some(()));
    memory.note_finished(&medium);
    assert_eq!(timeout(HANGS, &mut waiting).await, Ok(None));
}
