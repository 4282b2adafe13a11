//! Tests that healthy clients wait, and that nothing deadlocks, while the memory for requests is exhausted.

use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

use super::tests::*;
use crate::{BufferPool, memory::RequestMemory};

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

/// Sends a frame that must be served, and then releases all waiting requests.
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
    let memory = RequestMemory::new(BufferPool::new(0), 16 << 20);
    let _all = memory.try_reserve(usize::MAX).expect("the memory is free");
    let mut large = [(); 10].map(|()| memory.empty_reservation());
    let line = large.iter_mut().map(|held| memory.extend(held, 1 << 20, 1 << 20, &[], false));
    let mut line = futures::future::join_all(line);
    assert_eq!((&mut line).now_or_never(), None);
    assert_eq!(
        memory.extend(&mut memory.empty_reservation(), 200_000, 200_000, &[], false).now_or_never(),
        Some(())
    );
}

#[tokio::test]
async fn serves_a_fast_sender_when_slow_ones_wait_in_line() {
    let memory = RequestMemory::new(BufferPool::new(0), 16 << 20);
    let _all = memory.try_reserve(usize::MAX).expect("the memory is free");
    let mut slow = [(); 10].map(|()| memory.empty_reservation());
    let line = slow.iter_mut().map(|held| memory.extend(held, 1 << 20, 1 << 20, &[], false));
    let mut line = futures::future::join_all(line);
    assert_eq!((&mut line).now_or_never(), None);
    assert_eq!(
        memory.extend(&mut memory.empty_reservation(), 1 << 20, 1 << 20, &[], true).now_or_never(),
        Some(())
    );
}

#[tokio::test(start_paused = true)]
async fn serves_the_newest_frame_after_a_stalled_one_ends() {
    let memory = RequestMemory::new(BufferPool::new(0), 16 << 20);
    let _all = memory.try_reserve(usize::MAX).expect("the memory is free");
    let [mut stalled, mut second, mut third, mut old, mut new] = [(); 5].map(|()| memory.empty_reservation());
    for held in [&mut stalled, &mut second, &mut third] {
        assert_eq!(memory.extend(held, 1 << 20, 1 << 20, &[], false).now_or_never(), Some(()));
    }
    assert!(!memory.has_waiters());
    let mut old = Box::pin(memory.extend(&mut old, 1 << 20, 1 << 20, &[], false));
    assert!(timeout(HANGS, &mut old).await.is_err());
    let mut new = Box::pin(memory.extend(&mut new, 1 << 20, 1 << 20, &[], false));
    assert!(timeout(Duration::from_secs(1), &mut new).await.is_err());
    assert!(memory.has_waiters());
    memory.record_stall();
    drop(stalled);
    tokio::select! {
        () = &mut old => panic!("served the line in order of arrival"),
        () = new => {}
    }
    drop(second);
    timeout(HANGS, old).await.expect("the old frame has rejoined the line");
}
