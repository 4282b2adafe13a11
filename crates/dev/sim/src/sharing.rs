//! The share group of a run: its topics, the requests of its consumers, and the events for the oracle.

use std::sync::Arc;

pub(crate) use ottla_share_core::delivery::AcknowledgeType;
use ottla_share_core::delivery::{BatchKeys, BatchRequest, OfferedBatch};
use ottla_storage_core::AbortedBatches;
use ottla_types::{Millis, Offset, TopicPartitionId};

use crate::{
    InjectedBug,
    client::OUTPUT,
    env::Env,
    log::{Batch, Payload},
};

/// The id of the share group.
pub(crate) const GROUP: &str = "workers";
/// The group's topic without transactions.
pub(crate) const JOBS: &str = "jobs";
/// The topics that the group reads. The second one exists in runs with transactions.
pub(crate) const QUEUES: [&str; 2] = [JOBS, OUTPUT];
/// The group's dead letter topic. All dead letters go to its first partition.
pub(crate) const DEAD_LETTERS: &str = "dlq.jobs";
/// `share.record.lock.duration.ms`.
pub(crate) const LOCK_MS: i32 = 300;

/// A request of a share consumer to the leader of one partition.
#[derive(Clone, Debug)]
pub(crate) struct ShareRequest {
    pub(crate) member: Arc<str>,
    pub(crate) tp: TopicPartitionId,
    pub(crate) action: ShareAction,
}

#[derive(Clone, Debug)]
pub(crate) enum ShareAction {
    /// ShareFetch, without a wait. If `is_exact` is false, the leader acquires whole batches.
    Fetch { max_records: i32, is_exact: bool },
    /// ShareAcknowledge, with ascending offsets.
    Acknowledge(Vec<(Offset, AcknowledgeType)>),
    /// The end of the consumer's session.
    Close,
}

/// An action of a share partition's leader, as reported to the oracle. Times are read from the leader's
/// clock.
#[derive(Clone, Debug)]
pub(crate) enum ShareEvent {
    /// The leader has acquired records for a member.
    Delivers { member: Arc<str>, at: Millis, offsets: Vec<Offset> },
    /// The leader has applied acknowledgements. They may not be stored yet.
    AppliesAcks { member: Arc<str>, at: Millis, outcomes: Vec<(Offset, AcknowledgeType)> },
    /// The leader has responded to these acknowledgements without an error.
    Confirms { outcomes: Vec<(Offset, AcknowledgeType)> },
    /// The leader has closed a member's session.
    Closes { member: Arc<str> },
    /// The leader has loaded the share state, which has this state epoch.
    Loads { state_epoch: i32 },
    /// The leader has sent this start offset to the share coordinator.
    Writes { start: Offset },
    /// The share coordinator has confirmed that it has stored this start offset.
    Stored { start: Offset },
}

/// How often each kind of checked share group event occurred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    /// Records whose accept or reject was confirmed.
    pub confirmed: usize,
    /// Records with a committed dead letter.
    pub dead_letters: usize,
    /// Redeliveries after a lock had expired.
    pub expired: usize,
    /// Deliveries of records that an earlier leader had delivered.
    pub taken_over: usize,
    /// Deliveries that had to keep the order of their key.
    pub ordered: usize,
    /// Deliveries of transactional records with `read_committed`.
    pub isolated: usize,
    /// Aborted records that a stored start offset has passed with `read_committed`.
    pub aborted: usize,
}

/// Returns the offset and key of each record in a producer's batch. There are five distinct keys, and some
/// records have none.
pub(crate) fn keys(batch: &Batch) -> Vec<(Offset, Option<u64>)> {
    let values = match &*batch.payload {
        Payload::Values(values) => values.clone(),
        // Initially, an output partition receives every third input record.
        Payload::Copies { from, .. } => from.iter().map(|(_, offset)| offset.unsigned_abs() / 3).collect(),
        _ => Vec::new(),
    };
    let keys = values.iter().map(|value| Some(value % 6).filter(|key| *key > 0));
    (batch.info.base_offset..).zip(keys).collect()
}

/// Returns a batch as the core of a share partition sees it.
pub(crate) fn offered(
    env: &Env<'_>,
    batch: &Batch,
    wanted: BatchRequest,
    aborted: &AbortedBatches,
) -> OfferedBatch {
    let metadata = &batch.info;
    let offsets = metadata.base_offset..metadata.last_offset + 1;
    let is_aborted = metadata.transactional
        && !metadata.control
        && (aborted.contains(metadata.producer_id, &offsets) || env.has_bug(InjectedBug::SkipCommitted));
    let is_hidden = batch.is_empty() || is_aborted || (metadata.control && wanted.hides_marker);
    let keys = wanted.keys_of(&offsets).map(|offsets| {
        let mut found = keys(batch);
        found.retain(|(at, _)| offsets.contains(at) && !env.has_bug(InjectedBug::DropKeys));
        BatchKeys { hashes: found.into_iter().filter_map(|(at, key)| Some((at, key?))).collect(), offsets }
    });
    OfferedBatch { offsets, is_hidden, keys }
}
