//! Transactions on a leader and its follower, also after a restart.

use ottla_records::{BatchBuilder, Producer};
use ottla_replica_manager::{AppendOptions, FetchIsolation, FetchPosition, ReadRequest, Replica};
use ottla_storage_core::{AbortedTransaction, Origin, TransactionEnd, TransactionOutcome};
use ottla_types::{ErrorCode, Offset};

use crate::cluster::Cluster;

const PRODUCER: i64 = 7;
const EPOCH: i16 = 0;

/// Appends one record to the leader, on broker 1.
fn append(cluster: &Cluster, transactional: bool, sequence: i32) -> Result<Offset, ErrorCode> {
    let id = if transactional { PRODUCER } else { PRODUCER + 1 };
    let producer = Producer { id, epoch: EPOCH, base_sequence: sequence };
    let mut batch = BatchBuilder::new(0).producer(producer).transactional(transactional);
    batch.append(5_000, None, Some(b"value"), &[]);
    let options =
        AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
    let leader = cluster.broker(1).expect("runs");
    let appended = leader.append(&cluster.replica(1, 0), &batch.build(), &options);
    appended.map(|appended| appended.base_offset).map_err(|refusal| refusal.code)
}

/// Reads as a `read_committed` consumer. Returns the last stable offset, whether there were records, and the
/// aborted transactions.
fn read(replica: &Replica) -> (Offset, bool, Vec<AbortedTransaction>) {
    read_from(replica, 0, 10_000)
}

fn read_from(replica: &Replica, from: Offset, max_bytes: usize) -> (Offset, bool, Vec<AbortedTransaction>) {
    let position =
        FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: false };
    let request =
        ReadRequest { position, max_bytes, at_least_one_batch: true, reader: FetchIsolation::Committed };
    let fetched = replica.read(&request);
    assert_eq!(fetched.error, ErrorCode::NONE);
    (fetched.view.last_stable_offset, fetched.bytes > 0, fetched.aborted.expect("read_committed"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_serve_read_committed_after_a_restart() {
    let cluster = Cluster::start(2, 1, 30_000);
    let leader = cluster.replica(1, 0);
    assert_eq!(append(&cluster, true, 0), Err(ErrorCode::INVALID_TXN_STATE), "not verified");
    let verification = leader.verify(PRODUCER, EPOCH).expect("the transaction is new");
    assert_eq!(append(&cluster, true, 0), Ok(0));
    drop(verification);
    assert!(leader.verify(PRODUCER, EPOCH).is_none(), "the transaction is known");
    assert_eq!((append(&cluster, true, 1), append(&cluster, false, 0)), (Ok(1), Ok(2)));
    let end = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 3 };
    for open in [true, false] {
        for _ in 0..2 {
            let stable = if open { 0 } else { 4 };
            cluster
                .until("the same offsets", || {
                    cluster.replica(2, 0).view().high_watermark == 4 - i64::from(open)
                })
                .await;
            let read = [1, 2].map(|node| read(&cluster.replica(node, 0)));
            assert_eq!(read[0], read[1], "both replicas return the same");
            let (last_stable_offset, has_records, aborted) = &read[0];
            assert_eq!((*last_stable_offset, *has_records), (stable, !open));
            let aborted: Vec<_> = aborted.iter().map(|it| (it.producer_id, it.first_offset)).collect();
            assert_eq!(aborted, if open { vec![] } else { vec![(PRODUCER, 0)] });
            cluster.kill(2).await;
            cluster.boot(2);
            cluster.in_step(0).await;
        }
        if open {
            let pending_ack = leader.end_transaction((PRODUCER, EPOCH), end, 0).expect("ended");
            assert_eq!(pending_ack.done().await, ErrorCode::NONE);
        }
    }
    assert_eq!(append(&cluster, true, 2), Err(ErrorCode::INVALID_TXN_STATE), "the next transaction");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_only_aborted_transactions_among_the_records() {
    let cluster = Cluster::start(1, 1, 30_000);
    let leader = cluster.replica(1, 0);
    let end = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 3 };
    for number in 0..5 {
        let verification = leader.verify(PRODUCER, EPOCH).expect("the transaction is new");
        assert_eq!(append(&cluster, true, number), Ok(2 * i64::from(number)));
        drop(verification);
        let pending_ack = leader.end_transaction((PRODUCER, EPOCH), end, 0).expect("ended");
        assert_eq!(pending_ack.done().await, ErrorCode::NONE);
    }
    let listed = |from, max_bytes| {
        let (last_stable_offset, has_records, aborted) = read_from(&leader, from, max_bytes);
        assert_eq!((last_stable_offset, has_records), (10, true));
        aborted.iter().map(|it| it.first_offset).collect::<Vec<_>>()
    };
    assert_eq!(listed(0, 10_000), [0, 2, 4, 6, 8]);
    assert_eq!(listed(0, 1), [0], "one batch fits");
    assert_eq!(listed(4, 1), [4]);
}
