//! Writes the backup of a compacted partition into the log of its newly elected leader (docs/adr/0042).
//!
//! Leaders back up compacted partitions to object storage. If an elected replica has lost records,
//! `ottla-tiered-backup` downloads the backup while the replica is still a [`PendingLeader`], which means
//! that it serves no clients yet. It calls these methods in order:
//!
//! 1. [`PendingLeader::begin_restore`] clears the log.
//! 2. [`PendingLeader::append_restored`] appends the downloaded batches, and is called repeatedly.
//! 3. [`PendingLeader::finish_restore`] advances the high watermark to the log end.
//!
//! Each step blocks on the disk, and returns `None` if the replica is no longer pending, or if the disk fails
//! or is full.

use ottla_records::StampedBatch;
use ottla_replica_core::Event;
use ottla_storage_core::BatchInfo;
use ottla_types::{Offset, is_protected_topic};

use crate::{PendingLeader, Replica};

impl Replica {
    /// True if leaders back up this partition when the cluster has a bucket.
    #[must_use]
    pub fn is_backed_up(&self) -> bool {
        self.settings.load().cleanup_compact && !is_protected_topic(&self.name.topic)
    }
}

impl PendingLeader {
    /// Replaces the log by an empty one at `start`. The log is flagged as having lost records until the
    /// replica leads, so an unfinished restore is repeated after a restart.
    #[must_use]
    pub fn begin_restore(&self, start: Offset) -> Option<()> {
        self.change_if_pending(|state, effects| {
            state.partition.on(self.replica.clock.ticks(), Event::Resync, effects);
            effects.truncate_fully_at = Some(start);
            self.replica.perform(state, effects);
            (state.partition.local_start() == start && state.partition.log_end() == start).then_some(())
        })
    }

    /// Appends at least one batch. The batches must have increasing offsets and belong to no transaction.
    #[must_use]
    pub fn append_restored(&self, batches: &[StampedBatch]) -> Option<()> {
        let replica = &*self.replica;
        // `true`: like replication, a restore may still append when the disk is too full for producers.
        if !replica.location().dir.space().accepts_internal_appends() {
            return None;
        }
        let wall = replica.clock.wall();
        self.change_if_pending(|state, effects| {
            let log = state.log.as_mut()?;
            let written = replica.on_disk(|| log.append(batches).and_then(|_| log.flush()));
            // After an error, the log may still have the first batches.
            for batch in batches.iter().filter(|batch| batch.header.base_offset < log.log_end()) {
                let epoch = batch.header.partition_leader_epoch;
                let batch_info = BatchInfo::from(&batch.header);
                state.partition.on_replicated(
                    batch_info.assumed_append_time(wall),
                    &batch_info,
                    epoch,
                    None,
                    effects,
                );
            }
            written.map(drop)
        })
    }

    /// Commits the restored records. `log_start` may be within the first batch.
    #[must_use]
    pub fn finish_restore(&self, log_start: Offset) -> Option<()> {
        self.change_if_pending(|state, effects| {
            state.partition.on(self.replica.clock.ticks(), Event::RestoredFromBackup { log_start }, effects);
            self.replica.perform(state, effects);
            (state.partition.log_start() == log_start).then_some(())
        })?;
        self.replica.sync_log_start().then_some(())
    }
}
