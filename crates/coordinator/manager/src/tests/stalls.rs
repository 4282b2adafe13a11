//! Records that the log accepts but does not replicate in time. No response may depend on them.

use super::*;

/// Commits offset 5 to a log that does not replicate it. Returns after the commit has failed.
async fn stalled() -> (Arc<MemoryLog>, Arc<Driver<Groups>>) {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    assert_eq!(commit_error(later(shard.submit(commit(5))).await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    (log, shard)
}

fn fetch_error(outcome: Outcome<OffsetFetchResult>) -> ErrorCode {
    outcome.expect("an answer").error
}

/// Replicates all records.
async fn replicate(log: &MemoryLog) {
    log.release();
    tokio::time::sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn fails_only_the_commit_when_its_records_are_late() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    let first = later(shard.submit(commit(5)));
    tokio::time::sleep(Duration::from_millis(500)).await;
    let read = later(shard.submit(fetch()));
    assert_eq!(commit_error(first.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    log.release();
    assert_eq!(offset(read.await), 5);
}

#[tokio::test(start_paused = true)]
async fn fails_reads_when_earlier_records_are_late() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    let first = later(shard.submit(commit(5)));
    let read = later(shard.submit(fetch()));
    assert_eq!(commit_error(first.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(fetch_error(read.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    replicate(&log).await;
    assert_eq!(offset(now(shard.submit(fetch()))), 5);
}

#[tokio::test(start_paused = true)]
async fn fails_waiting_requests_when_the_log_fails() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    let first = later(shard.submit(commit(5)));
    let read = later(shard.submit(fetch()));
    log.durable.send_modify(|state| state.1 = Some(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(commit_error(first.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(fetch_error(read.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    // The log recovers with all its records.
    replicate(&log).await;
    assert_eq!(offset(now(shard.submit(fetch()))), 5);
}

#[tokio::test(start_paused = true)]
async fn fails_later_reads_while_records_are_late() {
    let (log, shard) = stalled().await;
    let read = later(shard.submit(fetch()));
    assert_eq!(fetch_error(read.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    replicate(&log).await;
    assert_eq!(offset(now(shard.submit(fetch()))), 5);
}

#[tokio::test(start_paused = true)]
async fn answers_stable_reads_when_a_barrier_is_durable() {
    let log = MemoryLog::new();
    let shard = open(&log);
    now(shard.submit(commit(5))).expect("committed");
    let stable = || shard.submit(OffsetFetch { require_stable: true, ..fetch() });
    assert_eq!(offset(now(stable())), 5);
    log.hold();
    let reads = [later(stable()), later(stable()), later(stable())];
    log.release();
    for read in reads {
        assert_eq!(offset(read.await), 5);
    }
    assert_eq!(log.appends.load(Ordering::Acquire), 4, "the last two reads share a barrier");
}

#[tokio::test(start_paused = true)]
async fn stays_small_when_clients_retry_during_a_stall() {
    let (log, shard) = stalled().await;
    for at in 1..10 {
        let read = later(shard.submit(fetch()));
        let written = later(shard.submit(commit(at)));
        assert!(read.await.is_ok() && written.await.is_ok());
        assert!(shard.appends() <= 1, "{} appends are waited for", shard.appends());
    }
    // All but the last append are durable now. Later responses depend on the last one.
    log.hold();
    log.durable.send_modify(|state| state.0 -= 1);
    tokio::task::yield_now().await;
    let mut read = later(shard.submit(fetch()));
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!((&mut read).now_or_never().is_none(), "the offset is not durable");
    log.release();
    assert_eq!(offset(read.await), 9);
}

#[tokio::test(start_paused = true)]
async fn waits_for_accepted_records_when_later_ones_are_refused() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    *log.refuse.lock() = Some((1, ErrorCode::NOT_ENOUGH_REPLICAS));
    let commit = later(shard.submit(large_commit()));
    let mut read = later(shard.submit(fetch()));
    tokio::task::yield_now().await;
    assert!((&mut read).now_or_never().is_none(), "the first batch is not durable");
    log.release();
    assert_eq!(commit_error(commit.await), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(offset(read.await), 1);
}
