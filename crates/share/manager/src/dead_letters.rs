//! Writes dead letters (KIP-1191): one for each record that was rejected or has reached the delivery limit.
//!
//! Dead letters are written at least once, so a timeout or a leader change can cause duplicates.

mod batch;
mod target;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_client::new_topic;
use ottla_membership::{controller::ActiveController, producer::BatchWriter};
use ottla_net::{blocking::block_in_place, peer::PeerOptions};
use ottla_replica_manager::{FetchIsolation, LongPoll, Replica, ReplicaManager};
use ottla_share_core::{DeadLetterSettings, delivery::DeadLetter};
use ottla_share_state::ShareKey;
use ottla_types::{Clock, ErrorCode, Offset};
use tokio::time::Instant;

use self::{
    batch::{EncodedLetters, LetterBatchBuilder, LetterContext, Limits},
    target::Target,
};
use crate::batches::DECOMPRESSIONS;

/// Maximum size in bytes of a batch with several dead letters. Further ones wait for the next batch.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Maximum bytes of the source log that are scanned for one batch. Later records wait for the next batch.
const MAX_SEARCHED_BYTES: usize = 4 << 20;

/// Bytes of the source that are read at a time, unless one batch is larger.
const READ_BYTES: usize = 64 << 10;

/// Upper bound for the size in bytes of a Produce request, excluding its batch.
const REQUEST_OVERHEAD: usize = 1 << 10;

/// Longest wait for records from remote storage. Afterwards the attempt fails.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(15);

/// Writes the dead letters of all share partitions that this broker leads.
pub struct DeadLetterWriter {
    replicas: Arc<ReplicaManager>,
    controller: OnceLock<ActiveController>,
    producer: BatchWriter,
    clock: Arc<dyn Clock>,
}

impl DeadLetterWriter {
    /// Creates the writer. `peers` are the settings for the inter-broker listener. The first dead letter for
    /// another broker opens a connection.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions, clock: Arc<dyn Clock>) -> Self {
        let producer = BatchWriter::new(replicas.clone(), peers, &replicas.config().listeners.to_brokers);
        Self { replicas, controller: OnceLock::new(), producer, clock }
    }

    /// Sets the controller client that is used to create missing topics. Only the first call has an effect.
    pub fn create_topics_with(&self, controller: ActiveController) {
        self.controller.get_or_init(|| controller);
    }

    /// Writes one batch with as many of `letters` as fit. `letters` must be sorted and not empty. Returns an
    /// offset, higher than that of the first letter, below which all dead letters are durable.
    ///
    /// # Errors
    /// A message for the broker's log that includes the remedy. The caller retries later.
    pub(crate) async fn write(
        &self,
        source: &Arc<Replica>,
        key: &ShareKey,
        settings: &DeadLetterSettings,
        letters: &[DeadLetter],
    ) -> Result<Offset, String> {
        let DeadLetterSettings { topic, copies_record } = settings;
        let group = &*key.group;
        let name = source.name();
        let failed = |reason: String| {
            format!(
                "Dead letters of group {group:?} for {name} cannot be written to topic {topic:?}: {reason}"
            )
        };
        let target = self.target(topic, name.partition).await.map_err(failed)?;
        let mut limits = self.limits(&target);
        loop {
            let context =
                LetterContext { source: name, group, copies_record: *copies_record, now: self.clock.wall() };
            // Register before reading, so that the end of a download from remote storage is not missed. The
            // poll watches as a consumer (`false`), and its byte threshold is too high for appends to end it.
            let download = LongPoll::new(usize::MAX);
            let _ = download.watch(source, &source.view(), false);
            let built =
                block_in_place(|| fill_batch(LetterBatchBuilder::new(context, letters, limits), source));
            // `None` means that the first record is still being downloaded. Wait for it, and build the batch
            // again.
            let Some(built) = built.map_err(failed)? else {
                if !download.wait_until(Instant::now() + DOWNLOAD_TIMEOUT).await {
                    return Err(failed(
                        "the download from remote storage timed out. Check the bucket".into(),
                    ));
                }
                continue;
            };
            // All offsets were transaction markers, which get no dead letters.
            if built.letters == 0 {
                return Ok(built.end);
            }
            let written = self.producer.write(target.id, target.leader, built.bytes.clone()).await;
            let error = written.map_err(|error| failed(error.to_string()))?;
            // The leader can still find the batch too large, because its compression can enlarge the batch
            // and its defaults can differ from this broker's.
            match (error, limits.lowered_after(&built)) {
                (ErrorCode::NONE, _) => return Ok(built.end),
                (ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE, Some(lower)) => {
                    limits = lower
                }
                _ => return Err(failed(target.explain(error))),
            }
        }
    }

    /// Finds the dead-letter partition for the source partition `partition`. Creates the topic if it is
    /// missing and automatic creation is allowed.
    async fn target(&self, topic: &str, partition: i32) -> Result<Target, String> {
        let find = || Target::find(&self.replicas.image(), &self.replicas.config(), topic, partition);
        if let Some(target) = find()? {
            return Ok(target);
        }
        let may_create = self.replicas.config().share.creates_dead_letter_topics;
        let controller = if may_create { self.controller.get() } else { None };
        let controller =
            controller.ok_or_else(|| format!("the topic does not exist. {}", target::how_to_create()))?;
        let (partitions, replicas) = self.replicas.config().auto_created_counts();
        let created = controller.create_topic(new_topic(topic, partitions, replicas, target::CONFIGS)).await;
        // Another broker may have created the topic, so the controller's response only matters if the topic
        // is still missing.
        find()?.ok_or_else(|| {
            let reason = created.map_or_else(|error| error.to_string(), |_| "it is not visible yet".into());
            format!("the controller has not created the topic ({reason}). {}", target::how_to_create())
        })
    }

    fn limits(&self, target: &Target) -> Limits {
        let request = usize::try_from(self.replicas.config().sockets.request_max_bytes).unwrap_or(usize::MAX);
        let topic = target.config.max_message_bytes.min(target.config.segment_bytes as usize);
        let single_letter_bytes = topic.min(request.saturating_sub(REQUEST_OVERHEAD));
        Limits { several_letters_bytes: single_letter_bytes.min(MAX_BATCH_BYTES), single_letter_bytes }
    }
}

/// Fills a batch with the records of `source`. Blocks on disk I/O. Returns `None` if the first record is
/// still being downloaded from remote storage.
fn fill_batch(
    mut letters: LetterBatchBuilder<'_>,
    source: &Replica,
) -> Result<Option<EncodedLetters>, String> {
    let unreadable =
        |error: ErrorCode| format!("the records cannot be read ({error}). See this broker's other errors");
    let first = letters.next_offset();
    // The first batch of the log can still hold deleted records. They must not be copied.
    letters.add_missing(source.view().log_start);
    let mut searched = 0;
    while let Some(from) = letters.next_offset()
        && searched < MAX_SEARCHED_BYTES
    {
        let batches = match source.read_batches(from, READ_BYTES, FetchIsolation::Uncommitted) {
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) if from > source.view().log_end => Vec::new(),
            read => read.map_err(unreadable)?,
        };
        if batches.is_empty() && from < source.view().local_start {
            // The next record is being downloaded. Return the batch so far, unless no offset has been handled
            // yet.
            return Ok((Some(from) != first).then(|| letters.build()));
        } else if batches.is_empty() {
            // Either this is a new leader that does not know its high watermark yet, or the remaining records
            // were lost or compacted away.
            let view = source.view();
            if view.high_watermark < view.epoch_start {
                return Err(unreadable(ErrorCode::OFFSET_NOT_AVAILABLE));
            }
            letters.add_missing(Offset::MAX);
        }
        for batch in &batches {
            searched += batch.header.size_in_bytes();
            if letters.next_offset().is_some_and(|wanted| wanted < batch.header.next_offset()) {
                let batch = source.load_batch(batch).map_err(unreadable)?;
                DECOMPRESSIONS.run(|| letters.add_batch(&batch));
            }
        }
    }
    Ok(Some(letters.build()))
}
