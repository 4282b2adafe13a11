//! Appends the batches of producers and coordinators to the leader's log.
//!
//! An append has these steps:
//!
//! 1. Validate the batch, without a lock. The caller can supply an *inspector*, which also checks each record
//!    against the topic's schemas.
//! 2. Lock the replica, and ask the core (`Partition`, the replication logic without I/O) whether to admit
//!    the batch. The core checks leadership, `min.insync.replicas` and the producer's sequence numbers, and
//!    recognizes duplicates.
//! 3. Write the batch, unless it is a duplicate. The state lock is released during the write, so that readers
//!    can proceed.
//! 4. Report the append to the core, and publish the new offsets to readers.
//! 5. Sync (fsync) the log if the topic requires it, and return a [`PendingAck`], which the caller awaits
//!    before it responds.
//!
//! With acks=all, the acknowledgement waits for the in-sync replicas. Unlike in Kafka, it may also wait for a
//! local sync, depending on `ottla.acks.all.fsync`: by default only if this broker is alone in the ISR,
//! because its disk then holds the only copy.
//!
//! `validation` has the first step, `durability` the last, and `messages` the options and results. The
//! remaining child modules are the other writers of a log: `transactions` writes commit and abort markers,
//! `follower` the batches fetched from the leader, and `mirror` those copied from another cluster.
//! `empty_batch` fills a gap at the end of a log, so that followers can reach its end offset.

mod durability;
mod empty_batch;
pub(crate) mod follower;
pub(crate) mod messages;
pub(crate) mod mirror;
pub(crate) mod transactions;
mod validation;

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use ottla_config::{AcksAllFsync, StateCreator, TopicConfig, mirror::TopicMirror};
use ottla_records::{ValidatedBatch, validate::Inspector};
use ottla_replica_core::{Admitted, AppendRefusal, Effects};
use ottla_storage::Log;
use ottla_storage_core::{BatchInfo, Origin, TransactionEnd};
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset};

use super::{IneligibleReason, ReplicaState};
use crate::{AppendOptions, AppendResult, DiskState, PendingAck, ProduceRefusal, Replica, log_dirs::Dir};

impl ReplicaState {
    /// Decides whether to append a batch, according to the partition's rules and the memory that is left for
    /// new producers of `client`.
    fn admit(
        &self,
        batch: &BatchInfo,
        options: &AppendOptions<'_>,
        settings: &TopicConfig,
        client: Option<&StateCreator<'_>>,
        now: Millis,
    ) -> Result<Admitted, ProduceRefusal> {
        let has_room = || client.is_none_or(|client| self.has_room_for(batch.producer_id, client, now));
        match self.partition.admit(batch, options.origin, options.acks == -1) {
            Ok(admitted) if has_room() => Ok(admitted),
            Ok(_) => Err(ProduceRefusal::no_memory()),
            Err(refusal @ AppendRefusal::Mirrored) => Err(ProduceRefusal {
                message: settings.mirror.as_ref().map(TopicMirror::refusal),
                ..ProduceRefusal::code(refusal.code())
            }),
            Err(refusal) => Err(ProduceRefusal {
                log_start: self.partition.log_start(),
                epoch_if_no_appends: self.partition.epoch_if_no_appends(batch.producer_id),
                ..ProduceRefusal::code(refusal.code())
            }),
        }
    }
}

impl Replica {
    /// Appends a batch that this broker has built, with acks=all, provided that the log ends at `offset`.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE` if the log ends elsewhere; `NOT_LEADER_OR_FOLLOWER` in another `epoch`; the
    /// errors of any append.
    pub fn append_at(
        self: &Arc<Self>,
        batch: &Bytes,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<PendingAck, ErrorCode> {
        let options = AppendOptions::coordinator(Origin::Client, Some(epoch));
        let appended = self.append(batch, &options, None, Some(offset), None);
        appended.map(|it| it.pending_ack).map_err(|refusal| refusal.code)
    }

    /// Validates, admits and writes one batch. If `log_end` is set, the batch is refused unless the log ends
    /// there.
    pub(crate) fn append(
        self: &Arc<Self>,
        records: &Bytes,
        options: &AppendOptions<'_>,
        client: Option<&StateCreator<'_>>,
        log_end: Option<Offset>,
        inspector: Option<&mut (dyn Inspector + '_)>,
    ) -> Result<AppendResult, ProduceRefusal> {
        let settings = self.settings.load();
        let wall = self.clock.wall();
        // If only the inspector rejects an idempotent batch, the rejection waits for the duplicate check.
        let (validated, inspector_refusal) = self.inspect(records, &settings, options, wall, inspector)?;
        let end = if validated.header().is_control() { TransactionEnd::of(&validated.batch) } else { None };
        let mut batch_info = BatchInfo::from(validated.header());
        if self.is_offline() {
            return Err(ProduceRefusal::code(ErrorCode::KAFKA_STORAGE_ERROR));
        }
        // Producers are refused earlier than internal writers when the disk fills up. Writes to
        // `__remote_log_metadata` count as internal, because a local segment can be deleted only after its
        // upload has been recorded there.
        let is_internal = !options.origin.is_client() || self.is_remote_log_metadata();
        let is_accepted = if is_internal {
            self.location().dir.space().accepts_internal_appends()
        } else {
            self.location().dir.space().accepts_producer_appends()
        };
        if !is_accepted {
            return Err(disk_full(&self.location().dir));
        }
        let now = self.clock.ticks();
        let bytes = validated.batch.bytes.len();
        // Lock the replica. The result is `None` if its disk hangs before the locks are acquired.
        let written = self.with_guard_unless(DiskState::Hung, |state| {
            if options.leader_epoch.is_some_and(|epoch| state.partition.leads() != Some(epoch)) {
                return Err(ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            if log_end.is_some_and(|end| end != state.partition.log_end()) {
                return Err(ProduceRefusal::code(ErrorCode::OFFSET_OUT_OF_RANGE));
            }
            let admitted = state.admit(&batch_info, options, &settings, client, now);
            // The inspector's rejection applies only if the batch is not a retry of one that the log may
            // already have, see `inspect`.
            if let Some(refusal) = inspector_refusal
                && !may_be_stored(&admitted)
            {
                return Err(refusal);
            }
            let (log_append_time, wakeup, new_records) = match admitted? {
                Admitted::Append { base_offset, leader_epoch } => {
                    batch_info.base_offset = base_offset;
                    batch_info.last_offset += base_offset - validated.header().base_offset;
                    let write =
                        |log: &mut Log| self.write(log, &validated, (base_offset, leader_epoch), options);
                    // The result is `None` if the replica no longer has a log.
                    Self::with_state_unlocked(state, write)
                        .unwrap_or_else(|| Err(ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER)))?;
                    if self.syncs_at_once() {
                        // Sync before the new offsets are published, so that readers never see an unsynced
                        // record. If this fails, the second `sync_if_due` below tries again and reports the
                        // error.
                        state.needs_sync = true;
                        let _ = self.sync_if_due(state, &settings, 0, now);
                    }
                    state.count_appended(bytes);
                    let mut effects = Effects::default();
                    state.partition.on_appended((now, wall), &batch_info, options.origin, end, &mut effects);
                    let records = batch_info.last_offset - base_offset + 1;
                    (validated.log_append_time, self.publish(state, &effects), records)
                }
                // The stored batch is corrupt, and the producer may have the only intact copy. An
                // acknowledgement would make it drop that copy.
                Admitted::Duplicate { last_offset, .. } if self.is_corrupt_at(last_offset) => {
                    return Err(ProduceRefusal::code(ErrorCode::KAFKA_STORAGE_ERROR));
                }
                Admitted::Duplicate { base_offset, last_offset, timestamp } => {
                    batch_info = BatchInfo { base_offset, last_offset, ..batch_info };
                    (timestamp.0, Default::default(), 0)
                }
            };
            // This also runs for a duplicate, which may be the retry of a batch whose sync has failed.
            let synced = self.sync_if_due(state, &settings, new_records, now);
            let end = batch_info.last_offset + 1;
            // Remember which records a leadership handover could lose after their acknowledgement.
            if options.acks != -1 {
                self.weakly_acked_end.store(state.partition.log_end(), Ordering::Relaxed);
            }
            let appended = AppendResult {
                base_offset: batch_info.base_offset,
                last_offset: batch_info.last_offset,
                log_append_time,
                log_start: state.partition.log_start(),
                pending_ack: match options.acks {
                    _ if synced.is_none() => PendingAck::failed(ErrorCode::KAFKA_STORAGE_ERROR),
                    // This duplicate is below the high watermark, but an in-sync follower has not fetched
                    // past it from this leader. That follower may be the previous leader, which may not have
                    // synced the batch, so the producer must retry.
                    -1 if self.location().dir.acks_all_fsync == AcksAllFsync::Always
                        && state.partition.is_unconfirmed(end) =>
                    {
                        PendingAck::failed(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND)
                    }
                    -1 => self.pending_ack(state, end),
                    // The disk hung during the write, and the replica has left the ISR because of that, so
                    // another broker may be the leader by now.
                    _ if self.is_ineligible_for(IneligibleReason::Hang) => {
                        PendingAck::failed(ErrorCode::KAFKA_STORAGE_ERROR)
                    }
                    _ => PendingAck::DONE,
                },
            };
            Ok((appended, wakeup))
        });
        let (appended, wakeup) =
            written.unwrap_or(Err(ProduceRefusal::code(ErrorCode::KAFKA_STORAGE_ERROR)))?;
        self.wake(wakeup);
        self.location().dir.upkeep_schedule.record_append(bytes);
        Ok(appended)
    }

    fn is_corrupt_at(&self, offset: Offset) -> bool {
        self.location().reader.corruption().iter().any(|corruption| corruption.offsets.contains(&offset))
    }

    /// Assigns the base offset and leader epoch to the batch, and writes it to the log. A recompressed batch
    /// has its own buffer, so it does not pin the request's.
    fn write(
        &self,
        log: &mut Log,
        validated: &ValidatedBatch,
        (base_offset, leader_epoch): (Offset, LeaderEpoch),
        options: &AppendOptions<'_>,
    ) -> Result<(), ProduceRefusal> {
        let stamped = [validated.stamp(base_offset, leader_epoch)];
        let location = self.location();
        let written = location.dir.activity.run_write(|| match options.frame {
            Some(frame) if !validated.recompressed => log.append_pinned(&stamped, &frame.pin(&location.dir)),
            _ => log.append(&stamped),
        });
        match written.inspect_err(|error| location.dir.fail(error)) {
            Ok(_) => Ok(()),
            Err(error) if error.is_disk_full() => Err(disk_full(&location.dir)),
            Err(_) => Err(ProduceRefusal::code(ErrorCode::KAFKA_STORAGE_ERROR)),
        }
    }
}

/// True if the batch is a duplicate, or if the partition cannot tell yet and the producer must retry.
fn may_be_stored(admitted: &Result<Admitted, ProduceRefusal>) -> bool {
    match admitted {
        Ok(admitted) => matches!(admitted, Admitted::Duplicate { .. }),
        Err(refusal) => {
            matches!(refusal.code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_ENOUGH_REPLICAS)
        }
    }
}

fn disk_full(dir: &Dir) -> ProduceRefusal {
    let message = Some(format!("The disk of log dir {} is full", dir.path().display()));
    ProduceRefusal { message, ..ProduceRefusal::code(ErrorCode::KAFKA_STORAGE_ERROR) }
}
