//! Loads a coordinator's state from its partition.

use std::sync::Arc;

use ottla_metadata::Image;
use ottla_records::{Batch, BatchError};
use ottla_storage_core::TransactionOutcome;
use ottla_types::{Backoff, ErrorCode};

use crate::{HostedCoordinator, TopicLog, driver::Driver};

/// Pause before a failed load is retried.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 16_000);

/// Loads a shard, and retries until it succeeds or leadership is lost.
///
/// Retrying is necessary because the cause of a failure, such as a lack of file descriptors, may go away
/// without any metadata change, and no other broker can serve the partition in the meantime. `image` is the
/// metadata that made this broker the leader.
pub(crate) async fn load_with_retries<C: HostedCoordinator>(driver: Arc<Driver<C>>, image: Arc<Image>) {
    let mut backoff = BACKOFF;
    let started = driver.shared.clock.monotonic();
    while let Err(error) = load_when_replicated(&driver, C::new(&driver.shared.dependencies, &image)).await {
        if !driver.with_shard(|shard| shard.on_load_failed()) {
            return;
        }
        let pause = backoff.next_wait();
        tracing::warn!(
            partition = driver.partition,
            error = error.name(),
            "{} could not be loaded; retrying in {} s",
            C::TOPIC,
            pause.as_secs()
        );
        tokio::time::sleep(pause).await;
    }
    driver.shared.load_times.add(driver.shared.clock.monotonic().saturating_sub(started));
}

/// Waits until all in-sync replicas have the log's records, then reads the log on a thread that may block.
async fn load_when_replicated<C: HostedCoordinator>(
    driver: &Arc<Driver<C>>,
    mut core: C,
) -> Result<(), ErrorCode> {
    let epoch = driver.with_shard(|shard| shard.epoch());
    if let Some(replication) = driver.shared.log.fully_replicated(driver.partition, epoch)? {
        replication.await?;
    }
    let driver = driver.clone();
    let read = move || {
        let is_closed = || driver.with_shard(|shard| shard.is_closed());
        let records = load(&*driver.shared.log, driver.partition, &mut core, is_closed)?;
        tracing::info!(partition = driver.partition, records, "[{}] loaded {}", C::NAME, C::TOPIC);
        driver.lead(core);
        Ok(())
    };
    tokio::task::spawn_blocking(read).await.unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR))
}

/// Applies all records of a partition to `core`, and returns their number. Blocks.
///
/// Stops early if `is_closed` returns true, which means that leadership was lost.
pub(crate) fn load<C: HostedCoordinator>(
    log: &dyn TopicLog,
    partition: i32,
    core: &mut C,
    is_closed: impl Fn() -> bool,
) -> Result<usize, ErrorCode> {
    let bounds = log.bounds(partition)?;
    let mut loaded = 0;
    for batch in log.batches(partition, bounds.start)? {
        let batch = batch?;
        if batch.header.base_offset >= bounds.end || is_closed() {
            break;
        }
        loaded += load_batch(core, &batch).map_err(|error| {
            let offset = batch.header.base_offset;
            tracing::error!(partition, offset, %error, "a batch of {} is corrupt", C::TOPIC);
            ErrorCode::KAFKA_STORAGE_ERROR
        })?;
    }
    Ok(loaded)
}

fn load_batch<C: HostedCoordinator>(core: &mut C, batch: &Batch) -> Result<usize, BatchError> {
    let producer = batch.header.is_transactional().then_some(batch.header.producer_id);
    let mut records = batch.records()?;
    let mut loaded = 0;
    while let Some(record) = records.try_next()? {
        core.before_load(record.offset);
        if batch.header.is_control() {
            if let Some(marker) = record.key.and_then(TransactionOutcome::from_key) {
                core.load_marker(batch.header.producer_id, marker == TransactionOutcome::Commit);
            }
        } else if let Err(error) = core.load(record.key.unwrap_or_default(), record.value, producer) {
            tracing::error!(offset = record.offset, %error, "a record of {} is skipped", C::TOPIC);
        }
        loaded += 1;
    }
    Ok(loaded)
}
