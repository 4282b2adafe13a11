//! Serves a ShareFetch request: acquires records, and long-polls while there are none.
//!
//! A fetch is a loop of *attempts*, each of which is one pass over the session's partitions:
//!
//! 1. Look up the share partition's [`Slot`], which says whether its state has been loaded from the share
//!    coordinator. The first lookup starts that load.
//! 2. Ask the state machine ([`SharePartition`]) which offset it needs, read that batch from the log, and
//!    offer it to the state machine, which locks the deliverable records. Repeat until the fetch has enough.
//! 3. Add each batch with acquired records to the response. A group with a retry backoff or per-key ordering
//!    may instead get an *excerpt*, a copy of the batch with only the acquired records.
//!
//! If an attempt finds nothing, the fetch waits for new records in a log, a change in a share partition, the
//! end of a load, or its deadline.
//!
//! An attempt may have to read many batches that have nothing to deliver, such as those of aborted
//! transactions. It therefore has a work budget. When that runs out without any records, the fetch yields to
//! other tasks and then continues without waiting.

use std::{pin::pin, sync::Arc};

use ottla_net::{
    FramePart,
    blocking::{block_in_place_if, lock},
};
use ottla_records::Batch;
use ottla_replica_manager::{FetchIsolation, LogBatch, LongPoll};
use ottla_share_core::{
    delivery::{AcquireMode, AcquiredRecords, Acquisition, OfferedBatch, SharePartition},
    sessions::Member,
};
use ottla_types::{ErrorCode, TopicPartitionId};
use tokio::{sync::Notify, time::Instant};

use crate::{
    Deliveries,
    batches::{BatchReader, isolation_of},
    load::Slot,
    queue::LoadedSharePartition,
    sending::ResponseRecords,
};

/// Work budget of one attempt, as a number of batches. The following constants convert other work into
/// batches.
const WORK_BUDGET: usize = 4096;
/// Bytes that count as one batch when they are read but not sent.
const UNSENT_BYTES: usize = 2 << 10;
/// Bytes of excerpts that count as one batch, which limits a response to 1 MiB of copied records.
const COPIED_BYTES: usize = 256;
/// Number of keys that count as one batch.
const KEYS_PER_WORK_UNIT: usize = 8;
/// Maximum number of partitions that are processed without `block_in_place`.
const FEW_PARTITIONS: usize = 512;

/// A ShareFetch request, after its session was updated.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// The session's owner.
    pub member: Member,
    /// The session's id for this request, which is used to detect that a later request has superseded it.
    pub request: u64,
    /// The partitions that exist and that the client may read. Earlier ones are served first.
    pub partitions: Vec<TopicPartitionId>,
    /// Number of wanted records.
    pub max_records: i64,
    /// The meaning of `max_records`.
    pub mode: AcquireMode,
    /// The fetch waits until this many bytes follow the first deliverable records.
    pub min_bytes: usize,
    /// Maximum size of all batches. The first batch is sent even if it is larger.
    pub max_bytes: usize,
    /// The end of the wait.
    pub deadline: Instant,
}

/// The records or the error of one partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionDelivery {
    /// [`ErrorCode::NONE`] if there are records.
    pub error: ErrorCode,
    /// Batches that contain the acquired records.
    pub records: Vec<FramePart>,
    /// The records that the member now holds.
    pub acquired: Vec<AcquiredRecords>,
}

/// The remaining budgets and the results of one attempt to acquire records.
struct Attempt {
    records_left: i64,
    bytes_left: usize,
    work_left: usize,
    has_records: bool,
    results: Vec<(TopicPartitionId, PartitionDelivery)>,
}

impl Attempt {
    /// Deducts this number of batches from the work budget.
    fn spend(&mut self, batches: usize) {
        self.work_left = self.work_left.saturating_sub(batches);
    }

    /// Adds a batch to the response, or its [excerpt](crate::excerpts) if there is one.
    fn send(&mut self, outgoing: &mut ResponseRecords, batch: LogBatch, excerpt: Option<Batch>) {
        let bytes = excerpt.as_ref().map_or(batch.header, |excerpt| excerpt.header).size_in_bytes();
        self.has_records = true;
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        match excerpt {
            Some(excerpt) => {
                self.spend(bytes / COPIED_BYTES);
                outgoing.add_excerpt(excerpt);
            }
            None => outgoing.add_stored(batch),
        }
    }
}

impl Deliveries {
    /// Acquires records as soon as there are any. Returns the partitions with records or errors.
    ///
    /// As in Kafka, a persistent error of one partition does not end the wait for the others.
    ///
    /// # Errors
    /// If the session has ended, or has served a later request. The fetch holds no records then.
    pub async fn fetch(
        self: &Arc<Self>,
        fetch: &Fetch,
    ) -> Result<Vec<(TopicPartitionId, PartitionDelivery)>, ErrorCode> {
        let has_many_partitions = fetch.partitions.len() > FEW_PARTITIONS;
        // The number of failed partitions in the first attempt, or `None` until that has run. The first
        // attempt does not register for wakeups, so a fetch that finds records immediately avoids that cost.
        let mut first_errors = None;
        loop {
            let poll = LongPoll::new(1);
            let changed = Arc::new(Notify::new());
            let mut loaded = pin!(self.load_scheduler.changed.notified());
            let is_past_deadline = Instant::now() >= fetch.deadline;
            let (is_loading, attempt) = block_in_place_if(has_many_partitions, || {
                // From the second attempt on, register for wakeups before looking for records, so that no
                // change in between is missed.
                let is_loading = first_errors.is_some() && {
                    loaded.as_mut().enable();
                    self.watch(fetch, &poll, &changed)
                };
                self.attempt(fetch, is_past_deadline).map(|attempt| (is_loading, attempt))
            })?;
            // Without records, all results are errors. They end the wait only if every partition has failed,
            // or if there are more of them than in the first attempt.
            let errors = attempt.results.len();
            let should_report_errors =
                errors == fetch.partitions.len() || first_errors.is_some_and(|first| errors > first);
            if attempt.has_records || should_report_errors || is_past_deadline {
                return Ok(attempt.results);
            }
            if first_errors.is_none() {
                first_errors = Some(errors);
            } else if attempt.work_left == 0 {
                ottla_service::yield_now().await;
            } else {
                tokio::select! {
                    _ = poll.wait_until(fetch.deadline) => {}
                    () = changed.notified() => {}
                    () = loaded, if is_loading => {}
                }
            }
        }
    }

    /// Subscribes to the changes of all partitions. Returns true if one is still loading.
    fn watch(self: &Arc<Self>, fetch: &Fetch, poll: &LongPoll, changed: &Arc<Notify>) -> bool {
        let mut is_loading = false;
        for partition in &fetch.partitions {
            match self.slot(&fetch.member.group, *partition) {
                Slot::Loading => is_loading = true,
                Slot::Failed(_) => {}
                Slot::Loaded(share_partition) if share_partition.watch(changed) => {
                    // Watch as a consumer (`false`). The result can be ignored, because the following attempt
                    // sees any change that has already happened.
                    let _ = poll.watch(&share_partition.replica, &share_partition.replica.view(), false);
                }
                Slot::Loaded(_) => {}
            }
        }
        is_loading
    }

    /// Makes one pass over the partitions. Acquires nothing while fewer than `min_bytes` are available,
    /// unless `is_past_deadline` says that the deadline has passed.
    fn attempt(self: &Arc<Self>, fetch: &Fetch, is_past_deadline: bool) -> Result<Attempt, ErrorCode> {
        lock(&self.sessions).check(&fetch.member, fetch.request)?;
        let slots: Vec<Slot> =
            fetch.partitions.iter().map(|id| self.slot(&fetch.member.group, *id)).collect();
        let records_left =
            if is_past_deadline || has_bytes(&slots, fetch.min_bytes) { fetch.max_records } else { 0 };
        let mut attempt = Attempt {
            records_left,
            bytes_left: fetch.max_bytes,
            work_left: WORK_BUDGET,
            has_records: false,
            results: Vec::new(),
        };
        for (partition, slot) in fetch.partitions.iter().zip(slots) {
            let delivered = match slot {
                Slot::Loaded(share_partition) if attempt.records_left > 0 && attempt.work_left > 0 => {
                    self.acquire(&share_partition, fetch, &mut attempt)
                }
                Slot::Failed(error) => PartitionDelivery { error, ..PartitionDelivery::default() },
                Slot::Loading | Slot::Loaded(_) => continue,
            };
            if !delivered.error.is_ok() || !delivered.acquired.is_empty() {
                attempt.results.push((*partition, delivered));
            }
        }
        // Closing a session releases the member's records. If that happened during this attempt, the records
        // that were acquired afterward are still locked, and must be released here.
        let session = if attempt.has_records {
            lock(&self.sessions).check(&fetch.member, fetch.request)
        } else {
            Ok(())
        };
        if session == Err(ErrorCode::SHARE_SESSION_NOT_FOUND) {
            self.release_all(&fetch.member);
            return Err(ErrorCode::SHARE_SESSION_NOT_FOUND);
        }
        Ok(attempt)
    }

    /// Acquires records from one share partition, and deducts them from the budgets of `attempt`.
    fn acquire(
        &self,
        share_partition: &Arc<LoadedSharePartition>,
        fetch: &Fetch,
        attempt: &mut Attempt,
    ) -> PartitionDelivery {
        let now = self.dependencies.clock.ticks();
        let mut acquisition =
            Acquisition::new(fetch.member.id.clone(), attempt.records_left, fetch.mode, now)
                .after_other_records(attempt.has_records);
        let mut outgoing = ResponseRecords::default();
        let result = self.offer_batches(share_partition, &mut acquisition, attempt, &mut outgoing);
        let records = outgoing.finish();
        // This is the record's last delivery before the delivery limit. Add no other records, because one of
        // them could make the consumer fail.
        if acquisition.is_last_attempt() {
            attempt.records_left = 0;
        }
        let acquired = acquisition.finish();
        let count: i64 = acquired.iter().map(|acquired| acquired.offsets.end - acquired.offsets.start).sum();
        attempt.records_left -= count;
        self.counts.acquired.add(count.unsigned_abs());
        share_partition
            .replica
            .count_sent(FetchIsolation::Uncommitted, records.iter().map(FramePart::len).sum());
        // Acquired records must reach the member, so the error is left for the next fetch, which will hit it
        // again.
        let error = match result {
            Err(error) if acquired.is_empty() => error,
            _ => ErrorCode::NONE,
        };
        PartitionDelivery { error, records, acquired }
    }

    /// Offers batches to the [`SharePartition`] as long as it requests them, and collects those with acquired
    /// records.
    fn offer_batches(
        &self,
        share_partition: &Arc<LoadedSharePartition>,
        acquisition: &mut Acquisition,
        attempt: &mut Attempt,
        outgoing: &mut ResponseRecords,
    ) -> Result<(), ErrorCode> {
        let begin = |core: &mut SharePartition| {
            core.follow_log_start(share_partition.replica.view().log_start);
            (
                isolation_of(core.settings()),
                core.settings().lets_records_wait(),
                core.next_batch_request(acquisition),
            )
        };
        // A share partition that is closed or is checking its state delivers nothing.
        let Some((isolation, sends_excerpts, mut next)) = share_partition.deliver(begin) else {
            return Ok(());
        };
        let mut batches = BatchReader::new(&share_partition.replica, isolation, attempt.records_left);
        while let Some(request) = next
            && attempt.work_left > 0
            && let Some(batch) = batches.next_from(request.from)?
        {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            let bytes = batch.header.size_in_bytes();
            // The response is full. Using up the work budget also skips the remaining partitions.
            if attempt.has_records && bytes > attempt.bytes_left {
                attempt.work_left = 0;
                break;
            }
            let is_hidden = batch.is_aborted || (batch.header.is_control() && request.hides_marker);
            let keys = if is_hidden { None } else { request.keys_of(&offsets) };
            let keys = keys.map(|offsets| batches.keys(&batch, offsets)).transpose()?;
            let offered = OfferedBatch { offsets, is_hidden, keys };
            let offer_result = share_partition.deliver(|core| {
                (core.offer(acquisition, request, &offered), core.next_batch_request(acquisition))
            });
            let has_acquired;
            (has_acquired, next) = offer_result.unwrap_or_default();
            // Count the bytes that are read but not sent. Building an excerpt adds the bytes that it unpacks.
            let mut unsent_bytes = if has_acquired { 0 } else { bytes };
            if has_acquired {
                let acquired = sends_excerpts.then(|| acquisition.acquired_from(offered.offsets.start));
                let excerpt = acquired.and_then(|acquired_offsets| {
                    self.excerpt(&share_partition.replica, &batch, &acquired_offsets, &mut unsent_bytes)
                });
                attempt.send(outgoing, batch, excerpt);
            }
            attempt.spend(1 + unsent_bytes / UNSENT_BYTES);
            if let Some(keys) = offered.keys {
                // If a huge batch has more keys, use up the budget, so that the next attempt reads them
                // without waiting.
                let has_more = keys.offsets.end < offered.offsets.end;
                attempt.spend(if has_more { WORK_BUDGET } else { keys.hashes.len() / KEYS_PER_WORK_UNIT });
            }
        }
        Ok(())
    }
}

/// True if the logs have `min_bytes` from their first deliverable records on.
fn has_bytes(slots: &[Slot], min_bytes: usize) -> bool {
    let mut missing = min_bytes;
    min_bytes <= 1
        || slots.iter().filter_map(Slot::loaded).any(|share_partition| {
            let next = share_partition
                .deliver(|core| Some((core.next_offset()?, isolation_of(core.settings()))))
                .flatten();
            let bytes = next
                .map_or(0, |(from, isolation)| share_partition.replica.bytes_from(from, missing, isolation));
            missing = missing.saturating_sub(bytes);
            missing == 0
        })
}
