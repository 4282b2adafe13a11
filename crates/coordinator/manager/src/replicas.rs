//! Implements [`TopicLog`] on top of this broker's replicas.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::Codec;
use ottla_replica_manager::{AppendOptions, DiskState, PendingAck, Replica, ReplicaManager};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, LeaderEpoch, Offset};

use crate::{BatchIterator, Durable, TopicLog};

/// The log of an internal topic. Appends use `acks=all`.
pub struct ReplicasLog {
    replicas: Arc<ReplicaManager>,
    topic: &'static str,
    commit_timeout: Duration,
    codec: Codec,
}

impl ReplicasLog {
    /// Returns the log of a topic. Requests whose records are not durable within `commit_timeout` get
    /// `COORDINATOR_NOT_AVAILABLE`.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, topic: &'static str, commit_timeout: Duration) -> Self {
        Self { replicas, topic, commit_timeout, codec: Codec::None }
    }

    /// Compresses new batches with this codec.
    #[must_use]
    pub fn compressing(self, codec: Codec) -> Self {
        Self { codec, ..self }
    }

    fn replica(&self, partition: i32) -> Result<Arc<Replica>, ErrorCode> {
        let topic = self.replicas.topic(self.topic);
        topic.and_then(|topic| topic.partition(partition).cloned()).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }
}

impl TopicLog for ReplicasLog {
    fn append(
        &self,
        partition: i32,
        epoch: LeaderEpoch,
        origin: Origin,
        batch: Bytes,
    ) -> Result<Option<Durable>, ErrorCode> {
        let replica = self.replica(partition)?;
        let options = AppendOptions::coordinator(origin, Some(epoch));
        let appended = self.replicas.append(&replica, &batch, &options);
        Ok(durable(appended.map_err(|refusal| refusal.code)?.pending_ack))
    }

    fn fully_replicated(&self, partition: i32, epoch: LeaderEpoch) -> Result<Option<Durable>, ErrorCode> {
        Ok(durable(self.replica(partition)?.durable_to_end(epoch)?))
    }

    fn may_be_deposed(&self) -> bool {
        !self.replicas.has_session()
    }

    fn commits_alone(&self, partition: i32, epoch: LeaderEpoch) -> bool {
        self.replica(partition).is_ok_and(|replica| replica.commits_alone(epoch))
    }

    fn delete_before(&self, partition: i32, offset: Offset) -> Result<(), ErrorCode> {
        let replica = self.replica(partition)?;
        self.replicas.delete_records(&[(&*replica, offset)]).into_iter().try_for_each(|it| it.map(drop))
    }

    fn disk_state(&self, partition: i32) -> DiskState {
        // A shard whose replica has been removed can still be locked by an append to a hung disk.
        self.replica(partition).map_or(DiskState::Hung, |replica| replica.disk_state())
    }

    fn commit_timeout(&self) -> Duration {
        self.commit_timeout
    }

    fn codec(&self) -> Codec {
        self.codec
    }

    fn bounds(&self, partition: i32) -> Result<Range<Offset>, ErrorCode> {
        let view = self.replica(partition)?.view();
        Ok(view.log_start..view.log_end)
    }

    fn batches(&self, partition: i32, from: Offset) -> Result<BatchIterator, ErrorCode> {
        let batches = self.replica(partition)?.batches(from);
        let topic = self.topic;
        Ok(Box::new(batches.map(move |batch| {
            batch.map_err(|error| {
                tracing::error!(partition, ?error, "{topic} could not be read");
                ErrorCode::KAFKA_STORAGE_ERROR
            })
        })))
    }
}

/// Returns a future for a pending acknowledgement, or `None` if the append has already been acknowledged.
fn durable(pending_ack: PendingAck) -> Option<Durable> {
    if pending_ack.ready() == Some(ErrorCode::NONE) {
        return None;
    }
    Some(Box::pin(async move {
        match pending_ack.done().await {
            ErrorCode::NONE => Ok(()),
            error => Err(error),
        }
    }))
}
