//! Activates pending leaders. These replicas have been elected, but do not serve until their logs have been
//! compared with remote storage.
//!
//! Simulates `repair/resume.rs` of `ottla-tiered-manager`. The simulated catalog never loses a segment, so an
//! up-to-date catalog takes the place of a bucket listing.

use std::sync::Arc;

use ottla_replica_core::{Brokers, Effects, Event, LeaderTerm, PendingLeaderLog};
use ottla_state_machine::Marker;
use ottla_storage_core::RemotePrefix;
use ottla_tiered_core::{
    repair::{PendingLeaderStep, drop_late_uploads, plan, resumed_prefix},
    scan::RecoveredLog,
};
use ottla_types::TopicPartitionId;

use super::{Broker, coordinator::marker_batch, hosting::run_rules};
use crate::{
    env::{Env, Observation},
    log::{Batch, Log},
    replica::{Replica, assign_offsets},
    tiering::TierEvent,
};

impl Broker {
    /// Makes a pending leader the active leader, provided that the necessary downloads succeed. The catalog
    /// must be up to date.
    pub(super) fn activate_pending_leader(&mut self, env: &mut Env<'_>, tp: TopicPartitionId) -> Option<()> {
        let replica = self.replicas.get_mut(&tp)?;
        let log = self.disk.logs.get_mut(&tp)?;
        let epoch = replica.partition.pending_leader_epoch()?;
        let topic = self.image.topic_by_id(tp.topic)?;
        let assigned = topic.partition(tp.partition).filter(|it| it.leader_epoch == epoch)?;
        let segments = self.tiers.segments(tp)?;
        let mut whole: Vec<_> = segments.finished().map(Arc::unwrap_or_clone).collect();
        RecoveredLog::sort(&mut whole);
        let pending_leader = PendingLeaderLog::of(&replica.partition);
        drop_late_uploads(&pending_leader, epoch, &mut whole);
        let own = &pending_leader.lineage;
        match plan(&pending_leader, epoch, &whole, segments.deleted_end()) {
            PendingLeaderStep::Lead => {}
            // Metadata is never rolled back in the simulation, so this leader has already been replaced.
            PendingLeaderStep::SkipEpochs(_) => return None,
            PendingLeaderStep::StartAt(start) => {
                resume(env, replica, log, RemotePrefix::empty_at(start), &[])
            }
            PendingLeaderStep::AdvanceStart(to) => replica.advance_start(env, log, to),
            PendingLeaderStep::ContinueAfter(last) => {
                let object = env.remote.get(env.rng, last.id).ok()?;
                let producers = object.producers.at_local_start(last.offsets.end, &object.aborted);
                let chain = RecoveredLog::new(
                    whole,
                    object.epochs.entries(),
                    producers,
                    own.log_start..own.local_start,
                );
                let head = resumed_prefix(own, chain, segments.deleted_end()).ok()?;
                resume(env, replica, log, head, &object.whole_log);
            }
            PendingLeaderStep::AttachRemotePrefix(last) => {
                let object = env.remote.get(env.rng, last.id).ok()?;
                let end = last.offsets.end.min(own.local_start);
                let producers = object.producers.at_local_start(end, &object.aborted);
                let log_start = replica.partition.log_start();
                let head =
                    RecoveredLog::prefix_of(own, log_start, &whole, last, object.epochs.entries(), producers);
                // The simulated operator always accepts the loss of segments that were not uploaded.
                if head.has_records() {
                    log.loss = replica.partition.loss_after(&head);
                    log.attach_head(&head, &object.whole_log);
                    replica.partition.on_prefix_attached(&head, log.producers(), &mut Effects::default());
                    replica.seen_high_watermark = replica.partition.high_watermark();
                    env.note(Observation::Tiers {
                        tp,
                        event: TierEvent::StartedFromBucket(head.local_start),
                    });
                }
            }
        }
        let rules = run_rules(env, &self.image, &topic.name);
        self.notify_replica(env, tp, Event::Lead(LeaderTerm::of(assigned, Brokers::of(&self.image), rules)));
        Some(())
    }
}

/// Replaces the log with one that continues after the remote prefix `head`, and aborts the transactions that
/// are open there. `remote` contains the batches of the prefix, which the oracle needs.
fn resume(env: &mut Env<'_>, replica: &mut Replica, log: &mut Log, head: RemotePrefix, remote: &[Batch]) {
    let producers = head.producers.iter().map(|(id, _)| id).collect();
    let open: Vec<_> = head.producers.open_transaction_producers().collect();
    replica.continue_after(env, log, head);
    log.set_remote_batches(remote.to_vec());
    for producer in open {
        let marker = Marker { commit: false, coordinator_epoch: 0, transaction_version: 0 };
        let (_, mut batch) = marker_batch(env, replica.tp, producer, marker);
        let epoch = replica.partition.leader_epoch();
        assign_offsets(&mut batch, log.end(), epoch);
        replica.partition.on_replicated(env.wall, &batch.info, epoch, batch.end(), &mut Effects::default());
        log.append(batch);
    }
    log.sync_to(log.end());
    let event = TierEvent::Resumed(log.start()..log.local_start(), producers);
    env.note(Observation::Tiers { tp: replica.tp, event });
}
