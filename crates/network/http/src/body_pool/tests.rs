//! Tests of the pool for bodies, with a paused clock.

use axum::body::to_bytes;
use futures::{FutureExt as _, future::join};
use tokio::{task::JoinSet, time::sleep};

use super::*;

const MIB: usize = 1 << 20;

fn client(number: u8) -> RemoteClient {
    RemoteClient { address: ([10, 0, 0, number], 9).into(), forwarded_for: None, certified: None }
}

fn response(pool: &BodyPool, bytes: usize) -> Body {
    pool.send(vec![1; bytes], pool.reserve_now(bytes))
}

/// Reads a response with a pause after each chunk. True if it is complete.
async fn read_slowly(body: Body, pause: Duration) -> bool {
    body.into_data_stream().all(|chunk| sleep(pause).map(move |()| chunk.is_ok())).await
}

/// Receives a body whose chunks have these sizes, and are each preceded by `pause`.
async fn upload(pool: &BodyPool, sizes: Vec<usize>, pause: Duration) -> Result<usize, UploadError> {
    let chunks =
        stream::iter(sizes).then(move |size| sleep(pause).map(move |()| io::Result::Ok(vec![1; size])));
    let sender = client(1);
    let received = pool.receive(&sender, Body::from_stream(chunks), MIB, 10 * MAX_WAIT, |length| length);
    Ok(received.await?.0.len())
}

#[tokio::test(start_paused = true)]
async fn refuses_a_reservation_when_the_pool_stays_full() {
    let pool = BodyPool::new(MIB);
    let whole = pool.reserve(&client(1), usize::MAX).await.expect("a large body runs alone");
    assert_eq!(pool.used(), MIB);
    assert!(pool.reserve(&client(2), 1).await.is_none());
    drop(whole);
    assert!(pool.reserve(&client(2), 1).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn aborts_nothing_when_no_request_waits() {
    let pool = BodyPool::new(2 * MIB);
    let slow = read_slowly(response(&pool, MIB), MAX_TRANSFER);
    assert_eq!(join(slow, upload(&pool, vec![MIB / 4; 4], MAX_TRANSFER)).await, (true, Ok(MIB)));
    assert_eq!(pool.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn aborts_only_a_stalled_response_when_room_is_needed() {
    let pool = BodyPool::new(2 * MIB);
    let slow = read_slowly(response(&pool, MIB), MAX_STALL / 20);
    let stalled = response(&pool, MIB);
    let (is_complete, reserved) = join(slow, pool.reserve(&client(2), MIB)).await;
    assert!(is_complete && reserved.is_some());
    assert!(to_bytes(stalled, usize::MAX).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn aborts_no_response_when_the_node_is_slow() {
    let pool = BodyPool::new(1);
    let chunks =
        stream::iter(0..3).then(|_| sleep(MAX_STALL + CHECK_INTERVAL).map(|()| Bytes::from("chunk")));
    let body = pool.send_chunks(chunks.boxed(), pool.reserve_now(1));
    let (is_complete, reserved) = join(read_slowly(body, CHECK_INTERVAL), pool.reserve(&client(2), 1)).await;
    assert!(is_complete && reserved.is_some());
}

#[tokio::test(start_paused = true)]
async fn aborts_transfers_when_their_clients_trickle() {
    let pool = BodyPool::new(2 * MIB);
    let sizes = [vec![2 * SMALL_BODY_BYTES], vec![1; 30]].concat();
    let trickles =
        join(read_slowly(response(&pool, MIB), MAX_STALL / 2), upload(&pool, sizes, MAX_STALL / 2));
    let other = async {
        sleep(MAX_STALL).await;
        pool.reserve(&client(2), 2 * MIB).await.is_some()
    };
    assert_eq!(join(trickles, other).await, ((false, Err(UploadError::TooSlow)), true));
}

#[tokio::test(start_paused = true)]
async fn serves_another_address_when_one_keeps_stalling() {
    let pool = Arc::new(BodyPool::new(MIB));
    let stall = |pool: Arc<BodyPool>| async move {
        let reservation = pool.reserve(&client(1), MIB).await;
        let _unread = reservation.map(|it| pool.send(vec![1; MIB], it));
        std::future::pending::<()>().await;
    };
    let _flood: JoinSet<()> = (0..100).map(|_| stall(pool.clone())).collect();
    sleep(CHECK_INTERVAL).await;
    assert!(pool.reserve(&client(2), MIB).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn reserves_only_when_a_request_body_is_large() {
    let pool = BodyPool::new(MIB);
    let full = pool.reserve_now(MIB);
    assert_eq!(upload(&pool, vec![SMALL_BODY_BYTES], Duration::ZERO).await, Ok(SMALL_BODY_BYTES));
    assert_eq!(upload(&pool, vec![SMALL_BODY_BYTES, 1], Duration::ZERO).await, Err(UploadError::Busy));
    drop(full);
    assert_eq!(upload(&pool, vec![MIB, 1], Duration::ZERO).await, Err(UploadError::TooLarge));
}
