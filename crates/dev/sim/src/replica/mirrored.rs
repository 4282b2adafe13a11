//! Changes that a mirror makes to the log of a leader. Simulates `partition/append/mirror.rs` of
//! `ottla-replica-manager`.

use ottla_replica_core::Effects;
use ottla_state_machine::Marker;
use ottla_types::{ErrorCode, Offset};

use super::{PendingAck, Replica, assign_offsets};
use crate::{
    broker::marker_batch,
    env::{Env, Observation},
    log::{Batch, Log, RecordId},
    mirroring::MirrorEvent,
};

const ABORT: Marker = Marker { commit: false, coordinator_epoch: 0, transaction_version: 0 };

impl Replica {
    pub(super) fn note_change(&self, env: &mut Env<'_>, event: MirrorEvent) {
        if env.variant.mirrors {
            env.note(Observation::Mirrors { tp: self.tp, epoch: self.partition.leader_epoch(), event });
        }
    }

    /// Appends batches from the source cluster. If `start` is given, first replaces the log with an empty one
    /// that starts at that offset.
    pub(crate) fn append_copied(
        &mut self,
        env: &mut Env<'_>,
        log: &mut Log,
        start: Option<Offset>,
        batches: Vec<Batch>,
    ) {
        if let Some(start) = start {
            self.reset_copy(env, log, start);
        }
        for batch in batches {
            self.note_change(env, MirrorEvent::Copied(batch.info.base_offset));
            self.write_copied(env, log, Batch { tp: self.tp, ..batch });
        }
    }

    /// Aborts the transactions that the source has left open, if this replica has just been elected after a
    /// cutover.
    pub(super) fn end_copy(&mut self, env: &mut Env<'_>, log: &mut Log) {
        while self.partition.lacks_cutover_markers() {
            for producer in self.partition.next_cutover_markers() {
                let (_, mut batch) = marker_batch(env, self.tp, producer, ABORT);
                assign_offsets(&mut batch, log.end(), self.partition.leader_epoch());
                self.write_copied(env, log, batch);
            }
        }
    }

    fn write_copied(&mut self, env: &mut Env<'_>, log: &mut Log, batch: Batch) {
        let mut effects = Effects::default();
        self.partition.on_mirrored_append(
            (env.now, env.wall),
            &batch.info,
            batch.leader_epoch,
            batch.end(),
            &mut effects,
        );
        log.append(batch);
        self.publish(env, log, &effects);
    }

    fn reset_copy(&mut self, env: &mut Env<'_>, log: &mut Log, start: Offset) {
        let mut effects = Effects { truncate_fully_at: Some(start), ..Effects::default() };
        let offsets = log.start()..log.end();
        let removed = offsets.map(|offset| (offset, log.entry(offset).unwrap_or(RecordId::GAP)));
        self.note_change(env, MirrorEvent::Truncated(removed.collect()));
        self.perform(env, log, &mut effects);
        self.publish(env, log, &effects);
    }

    /// Completes `pending_ack` once all in-sync replicas have this leader's entire log.
    pub(crate) fn secure_copy(&mut self, env: &mut Env<'_>, log: &Log, pending_ack: PendingAck) {
        let end = self.partition.log_end();
        if env.hangs || !self.partition.has_confirmed_high_watermark(self.partition.leader_epoch()) {
            self.done.push_back((self.tp, pending_ack, ErrorCode::NOT_ENOUGH_REPLICAS));
        } else if self.partition.high_watermark() < end {
            self.waiting.add(end, pending_ack);
        } else {
            self.sync_or_acknowledge(env, log, end, pending_ack);
        }
    }
}
