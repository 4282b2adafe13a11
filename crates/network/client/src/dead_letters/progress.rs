//! Reads and stores the *progress*: which records of a share group's dead letter topic (KIP-1191) were
//! *handled*, that is, resent or discarded.
//!
//! The progress is stored as the committed offsets of the consumer group `ottla-resend.GROUP`. The committed
//! offset is the first one that is not handled. Because users can select single dead letters, later ones may
//! be handled too, so the commit's metadata has the form `ranges@epoch`: the handled ranges beyond the
//! committed offset, and the partition's leader epoch. If the log was later truncated, the epoch shows which
//! offsets now belong to new records that were never handled.
//!
//! A *run* (one resend or discard operation) reads the progress, takes the [`Lock`] that keeps other runs
//! out, updates the progress in memory with `with` and `set`, commits it with `store`, and unlocks.

use std::{collections::BTreeMap, ops::Range};

use ottla_codec::messages::{
    OffsetCommitRequest, OffsetForLeaderEpochRequest,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use ottla_report::RESEND_PREFIX;
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{HandledOffsets, ResendError, cannot, lock::Lock, read};
use crate::{Client, Destination, Error, OffsetSpec, text};

/// Retention of the committed offsets in milliseconds: a century. They are deleted together with their topic.
const RETENTION_MS: i64 = 100 * 365 * 86_400_000;
/// The last version of OffsetCommit in which the client can set the retention.
const COMMIT_VERSION: i16 = 4;

/// A partition of the dead letter topic.
pub(super) struct PartitionProgress {
    pub offsets: Range<i64>,
    /// The leader epoch at which these offsets were read. A later leader may reuse them for other records.
    epoch: i32,
    pub handled: HandledOffsets,
}

/// The progress of one share group in one topic.
pub(super) struct Progress<'a> {
    client: &'a Client,
    /// Id of the consumer group.
    group: String,
    /// The group's committed offsets and their metadata, as first read.
    stored: BTreeMap<TopicPartition, (i64, String)>,
    pub partitions: BTreeMap<TopicPartition, PartitionProgress>,
    lock: Option<Lock>,
}

impl<'a> Progress<'a> {
    /// Reads the offsets of the dead letter topic, and which of them were handled for the share group.
    /// Offsets that were truncated since then do not count as handled.
    pub(super) async fn read(
        client: &'a Client,
        share_group: &str,
        topic: &str,
    ) -> Result<Self, ResendError> {
        let unreadable = |error| cannot(format!("read the topic {topic}"))(error);
        let leaders = read::leaders(client, topic).await.map_err(unreadable)?;
        let group = format!("{RESEND_PREFIX}{share_group}");
        // Read the end offsets after the progress, so that they cover everything that another run has just
        // resent.
        let stored = stored(client, &group).await?;
        let starts = client.offsets_at(leaders.clone(), OffsetSpec::EARLIEST).await;
        let ends = client.offsets_with_epochs(leaders.clone(), OffsetSpec::LATEST).await;
        let mut partitions = BTreeMap::new();
        for (at, leader) in leaders {
            let span = starts[&at].and_then(|start| Ok((start, ends[&at]?)));
            let (start, (end, epoch)) = span.map_err(|code| unreadable(Error::from_code(code, None)))?;
            let (offset, metadata) =
                stored.get(&at).map_or((0, ""), |(offset, metadata)| (*offset, metadata));
            let stored_epoch_end =
                match metadata.split_once('@').and_then(|(_, stored_epoch)| stored_epoch.parse().ok()) {
                    Some(stored_epoch) if stored_epoch < epoch => {
                        end_of(client, &at, leader, stored_epoch).await.map_err(unreadable)?
                    }
                    _ => None,
                };
            let unchanged = start..stored_epoch_end.unwrap_or(end).max(start).min(end);
            let handled =
                HandledOffsets::decode(offset, metadata.split('@').next().unwrap_or(metadata), &unchanged);
            partitions.insert(at, PartitionProgress { offsets: start..end, epoch, handled });
        }
        Ok(Self { client, group, stored, partitions, lock: None })
    }

    /// Locks out other runs until [`unlock`](Self::unlock), which must be called even if this fails. It fails
    /// if another run has the lock, or has changed the progress since it was read.
    pub(super) async fn lock(&mut self) -> Result<(), ResendError> {
        let lock = Lock::take(self.client, &self.group).await.map_err(self.store_error())?;
        self.lock = lock;
        if self.lock.is_none() || stored(self.client, &self.group).await? != self.stored {
            return Err(ResendError::OtherRun);
        }
        Ok(())
    }

    pub(super) async fn unlock(&mut self) {
        if let Some(lock) = self.lock.take() {
            lock.release(self.client, &self.group).await;
        }
    }

    /// Returns the progress of a partition with `offsets` added, or an error if that is too large to store.
    pub(super) fn with(
        &self,
        at: &TopicPartition,
        offsets: Range<i64>,
    ) -> Result<HandledOffsets, ResendError> {
        self.partitions[at].handled.with(offsets).ok_or_else(|| ResendError::Scattered(at.clone()))
    }

    pub(super) fn set(&mut self, at: &TopicPartition, handled: HandledOffsets) {
        self.partitions.get_mut(at).expect("a partition of the topic").handled = handled;
    }

    pub(super) async fn store_all(&self) -> Result<(), ResendError> {
        for at in self.partitions.keys() {
            self.store(at).await?;
        }
        Ok(())
    }

    /// Stores the progress of a partition, which also renews the lock.
    pub(super) async fn store(&self, at: &TopicPartition) -> Result<(), ResendError> {
        let stored = match self.commit(at, self.lock.as_ref()).await {
            // The session expired because the cluster was slow. A commit without a member fails only if
            // another run has taken the lock since.
            Err(error) if error.code() == ErrorCode::UNKNOWN_MEMBER_ID => self.commit(at, None).await,
            stored => stored,
        };
        stored.map_err(self.store_error())
    }

    async fn commit(&self, at: &TopicPartition, lock: Option<&Lock>) -> Result<(), Error> {
        let (offset, ranges) = self.partitions[at].handled.encode();
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text(&format!("{ranges}@{}", self.partitions[at].epoch))));
        let topic = OffsetCommitRequestTopic::default().with_name(text(&at.topic).into());
        let request = OffsetCommitRequest::default()
            .with_group_id(text(&self.group).into())
            .with_member_id(lock.map(|lock| lock.member.clone()).unwrap_or_default())
            .with_generation_id_or_member_epoch(lock.map_or(-1, |lock| lock.generation))
            .with_retention_time_ms(RETENTION_MS)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        self.client.call_in_version(COMMIT_VERSION, Destination::Group(&self.group), request).await.map(drop)
    }

    fn store_error(&self) -> impl FnOnce(Error) -> ResendError {
        cannot(format!("store the progress in group {}", self.group))
    }
}

async fn stored(
    client: &Client,
    group: &str,
) -> Result<BTreeMap<TopicPartition, (i64, String)>, ResendError> {
    let stored = client.committed_with_metadata(group).await;
    let stored = stored.map_err(cannot(format!("read the offsets of group {group}")))?;
    Ok(stored.into_iter().map(|(at, (committed, metadata))| (at, (committed.offset, metadata))).collect())
}

/// Returns the end offset of a leader epoch (KIP-320), if it is known. Later records belong to later epochs.
async fn end_of(
    client: &Client,
    at: &TopicPartition,
    leader: NodeId,
    epoch: i32,
) -> Result<Option<i64>, Error> {
    let partition = OffsetForLeaderPartition::default().with_partition(at.partition).with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(text(&at.topic).into());
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = client.call_in_version(4, Destination::Node(leader), request).await?;
    let mut ends = response.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.end_offset);
    Ok(ends.find(|end| *end >= 0))
}
