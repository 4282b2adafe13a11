//! Serves a ShareFetch request: acquires records, and long-polls while there are none.
//!
//! A fetch is a loop of *attempts*, each of which is one pass over the session's partitions. An attempt has a
//! work budget, so that it yields to other tasks even if it must read many batches that have nothing to
//! deliver.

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
    batches::{BatchReader, reader},
    load::Slot,
    queue::Queue,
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
    records: i64,
    bytes: usize,
    batches: usize,
    has_records: bool,
    found: Vec<(TopicPartitionId, PartitionDelivery)>,
}

impl Attempt {
    /// Deducts this number of batches from the work budget.
    fn spend(&mut self, batches: usize) {
        self.batches = self.batches.saturating_sub(batches);
    }

    /// Adds a batch to the response, or its [excerpt](crate::excerpts) if there is one.
    fn send(&mut self, outgoing: &mut ResponseRecords, batch: LogBatch, excerpt: Option<Batch>) {
        let bytes = excerpt.as_ref().map_or(batch.header, |excerpt| excerpt.header).size_in_bytes();
        self.has_records = true;
        self.bytes = self.bytes.saturating_sub(bytes);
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
        let is_long = fetch.partitions.len() > FEW_PARTITIONS;
        // The first attempt does not register for wakeups, so a fetch that finds records immediately avoids
        // that cost.
        let mut first_errors = None;
        loop {
            let poll = LongPoll::new(1);
            let changed = Arc::new(Notify::new());
            let mut loaded = pin!(self.turns.changed.notified());
            let is_last = Instant::now() >= fetch.deadline;
            let (is_loading, attempt) = block_in_place_if(is_long, || {
                let is_loading = first_errors.is_some() && {
                    loaded.as_mut().enable();
                    self.watch(fetch, &poll, &changed)
                };
                self.attempt(fetch, is_last).map(|attempt| (is_loading, attempt))
            })?;
            // Without records, all results are errors. They end the wait only if every partition has failed,
            // or if there are more of them than in the first attempt.
            let errors = attempt.found.len();
            let has_news =
                errors == fetch.partitions.len() || first_errors.is_some_and(|first| errors > first);
            if attempt.has_records || has_news || is_last {
                return Ok(attempt.found);
            }
            if first_errors.is_none() {
                first_errors = Some(errors);
            } else if attempt.batches == 0 {
                ottla_service::yield_now().await;
            } else {
                tokio::select! {
                    _ = poll.until(fetch.deadline) => {}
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
                Slot::Loaded(queue) if queue.watch(changed) => {
                    // Watch as a consumer (`false`). The result can be ignored, because the following attempt
                    // sees any change that has already happened.
                    let _ = poll.watch(&queue.replica, &queue.replica.view(), false);
                }
                Slot::Loaded(_) => {}
            }
        }
        is_loading
    }

    /// Makes one pass over the partitions. Acquires nothing while fewer than `min_bytes` are available,
    /// unless `is_last` says that the deadline has passed.
    fn attempt(self: &Arc<Self>, fetch: &Fetch, is_last: bool) -> Result<Attempt, ErrorCode> {
        lock(&self.sessions).check(&fetch.member, fetch.request)?;
        let slots: Vec<Slot> =
            fetch.partitions.iter().map(|id| self.slot(&fetch.member.group, *id)).collect();
        let records = if is_last || has_bytes(&slots, fetch.min_bytes) { fetch.max_records } else { 0 };
        let mut attempt = Attempt {
            records,
            bytes: fetch.max_bytes,
            batches: WORK_BUDGET,
            has_records: false,
            found: Vec::new(),
        };
        for (partition, slot) in fetch.partitions.iter().zip(slots) {
            let delivered = match slot {
                Slot::Loaded(queue) if attempt.records > 0 && attempt.batches > 0 => {
                    self.acquire(&queue, fetch, &mut attempt)
                }
                Slot::Failed(error) => PartitionDelivery { error, ..PartitionDelivery::default() },
                Slot::Loading | Slot::Loaded(_) => continue,
            };
            if !delivered.error.is_ok() || !delivered.acquired.is_empty() {
                attempt.found.push((*partition, delivered));
            }
        }
        // If the session ended during the attempt, closing it has not released the records that were acquired
        // afterward.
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
    fn acquire(&self, queue: &Arc<Queue>, fetch: &Fetch, attempt: &mut Attempt) -> PartitionDelivery {
        let now = self.parts.clock.ticks();
        let mut acquisition = Acquisition::new(fetch.member.id.clone(), attempt.records, fetch.mode, now)
            .after_other_records(attempt.has_records);
        let mut outgoing = ResponseRecords::default();
        let result = self.offer_batches(queue, &mut acquisition, attempt, &mut outgoing);
        let records = outgoing.finish();
        if acquisition.is_last_attempt() {
            attempt.records = 0;
        }
        let acquired = acquisition.finish();
        let count: i64 = acquired.iter().map(|acquired| acquired.offsets.end - acquired.offsets.start).sum();
        attempt.records -= count;
        self.counts.acquired.add(count.unsigned_abs());
        queue.replica.count_sent(FetchIsolation::Uncommitted, records.iter().map(FramePart::len).sum());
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
        queue: &Arc<Queue>,
        acquisition: &mut Acquisition,
        attempt: &mut Attempt,
        outgoing: &mut ResponseRecords,
    ) -> Result<(), ErrorCode> {
        let begin = |core: &mut SharePartition| {
            core.follow_log_start(queue.replica.view().log_start);
            (
                reader(core.settings()),
                core.settings().lets_records_wait(),
                core.next_batch_request(acquisition),
            )
        };
        let Some((reader, sends_excerpts, mut next)) = queue.deliver(begin) else { return Ok(()) };
        let mut batches = BatchReader::new(&queue.replica, reader, attempt.records);
        while let Some(wanted) = next
            && attempt.batches > 0
            && let Some(batch) = batches.next_from(wanted.from)?
        {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            let bytes = batch.header.size_in_bytes();
            if attempt.has_records && bytes > attempt.bytes {
                attempt.batches = 0;
                break;
            }
            let is_hidden = batch.is_aborted || (batch.header.is_control() && wanted.hides_marker);
            let keys = if is_hidden { None } else { wanted.keys_of(&offsets) };
            let keys = keys.map(|offsets| batches.keys(&batch, offsets)).transpose()?;
            let offered = OfferedBatch { offsets, is_hidden, keys };
            let step = queue.deliver(|core| {
                (core.offer(acquisition, wanted, &offered), core.next_batch_request(acquisition))
            });
            let is_needed;
            (is_needed, next) = step.unwrap_or_default();
            let mut unsent = if is_needed { 0 } else { bytes };
            if is_needed {
                let acquired = sends_excerpts.then(|| acquisition.acquired_from(offered.offsets.start));
                let excerpt = acquired.and_then(|it| self.excerpt(&queue.replica, &batch, &it, &mut unsent));
                attempt.send(outgoing, batch, excerpt);
            }
            attempt.spend(1 + unsent / UNSENT_BYTES);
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
        || slots.iter().filter_map(Slot::queue).any(|queue| {
            let next = queue.deliver(|core| Some((core.next_offset()?, reader(core.settings())))).flatten();
            let bytes = next.map_or(0, |(from, reader)| queue.replica.bytes_from(from, missing, reader));
            missing = missing.saturating_sub(bytes);
            missing == 0
        })
}
