//! Decides when a log is synced, and what an acknowledgement with acks=all waits for.

use std::sync::Arc;

use ottla_config::{AcksAllFsync, SchemaRegistryConfig, TopicConfig};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset};

use crate::{
    DiskState, PendingAck, Replica,
    partition::{Locked, ReplicaState},
    purgatory::pending_ack::AckState,
};

impl Replica {
    /// Returns a [`PendingAck`] for all records in the log of a partition that this broker leads in `epoch`.
    /// Once it is ready, the next leader will have these records, too. Until then, a leader change can lose
    /// the newest of them.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if this broker does not lead in that epoch.
    pub fn durable_to_end(&self, epoch: LeaderEpoch) -> Result<PendingAck, ErrorCode> {
        let pending_ack = |state: &mut ReplicaState| {
            if state.partition.leads() != Some(epoch) {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            let end = state.partition.log_end();
            Ok(self.pending_ack(state, end))
        };
        self.with_unless(DiskState::Hung, pending_ack).unwrap_or(Err(ErrorCode::KAFKA_STORAGE_ERROR))
    }

    /// True if this broker leads in `epoch` and commits records without any other replica, so that only an
    /// unclean election can choose another leader. False if the disk hangs.
    pub fn commits_alone(&self, epoch: LeaderEpoch) -> bool {
        self.with_unless(DiskState::Hung, |state| state.partition.commits_alone(epoch)).unwrap_or(false)
    }

    /// Returns a [`PendingAck`] that is ready when the readable records before `end` are as durable as with
    /// acks=all. If that requires a sync on this broker, consumers can read the records earlier.
    pub fn durable_before(&self, end: Offset) -> PendingAck {
        if self.location().reader.durable_end() >= end {
            return PendingAck::DONE;
        }
        let pending_ack =
            |state: &mut ReplicaState| self.pending_ack(state, end.min(state.partition.high_watermark()));
        self.with_unless(DiskState::Hung, pending_ack)
            .unwrap_or_else(|| PendingAck::failed(ErrorCode::KAFKA_STORAGE_ERROR))
    }

    /// Returns the pending acks=all acknowledgement of all records before `end`.
    pub(super) fn pending_ack(&self, state: &mut ReplicaState, end: Offset) -> PendingAck {
        let replicated = state.partition.high_watermark() >= end;
        let location = self.location();
        let must_sync = match location.dir.acks_all_fsync {
            AcksAllFsync::Alone => replicated && state.partition.needs_local_sync(),
            AcksAllFsync::Always => true,
            AcksAllFsync::Never => false,
        };
        let must_sync = must_sync && location.reader.durable_end() < end;
        // The acknowledgement waits for up to two steps: replication and the local sync.
        let steps = u8::from(!replicated) + u8::from(must_sync);
        if steps == 0 {
            return PendingAck::DONE;
        }
        let pending = AckState::new(steps);
        if replicated {
            pending.set_replicated();
        } else {
            state.acks.add(end, Arc::clone(&pending));
        }
        if must_sync {
            location.dir.syncer.sync(Arc::clone(&location.reader), Arc::clone(&pending));
        }
        PendingAck(Some(pending))
    }

    /// True for a partition of `__remote_log_metadata`.
    pub(super) fn is_remote_log_metadata(&self) -> bool {
        &*self.name.topic == ottla_types::REMOTE_METADATA_TOPIC
    }

    /// True if every replica syncs records immediately, regardless of `ottla.acks.all.fsync`. This applies to
    /// `__remote_log_metadata`, because brokers delete segments on the basis of its records, and to
    /// `_schemas`, because the id of a lost schema would later be given to a different one.
    pub(crate) fn syncs_at_once(&self) -> bool {
        self.is_remote_log_metadata() || &*self.name.topic == SchemaRegistryConfig::TOPIC
    }

    /// Applies `flush.messages` and `flush.ms`, which limit the number and the age of unsynced records.
    /// Returns `None` if the sync fails, in which case it stays due.
    #[must_use]
    pub(crate) fn sync_if_due(
        self: &Arc<Self>,
        state: &mut Locked<'_>,
        settings: &TopicConfig,
        records: i64,
        now: Millis,
    ) -> Option<()> {
        state.unsynced_records += records;
        if state.needs_sync || state.unsynced_records >= settings.flush_messages {
            let synced =
                Self::with_state_unlocked(state, |log| self.location().dir.activity.sync(|| log.flush()));
            synced.transpose().inspect_err(|error| self.handle_storage_error(error)).ok()?;
            state.needs_sync = false;
            state.unsynced_records = 0;
        } else if records > 0 && settings.flush_ms != i64::MAX {
            self.plan_sync(now.plus(settings.flush_ms));
        }
        Some(())
    }
}
