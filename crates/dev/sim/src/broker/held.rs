//! Compares held replicas with the bucket, and lets them lead.
//!
//! Simulates `repair/resume.rs` of `ottla-tiered-manager`. The catalog of a run loses nothing, so a current
//! catalog stands for the listing.

use std::sync::Arc;

use ottla_replica_core::{Brokers, Effects, Event, LeaderTerm, Partition, RemoteHead};
use ottla_state_machine::Marker;
use ottla_tiered_core::{
    Segments,
    repair::{Step, next_step, segment_before},
    scan::Chain,
};
use ottla_types::{ErrorCode, TopicPartitionId};

use super::{Broker, coordinator::marker_batch, hosting::rules};
use crate::{
    disk::Disk,
    env::{Env, Note},
    log::Log,
    replica::Replica,
    tiering::{Object, TierEvent},
};

impl Broker {
    /// Releases the held replicas whose downloads succeed. The catalog must be current.
    pub(super) fn release_held(&mut self, env: &mut Env<'_>, disk: &mut Disk) {
        let held = self.replicas.values().filter(|replica| replica.partition.held_in().is_some());
        for tp in held.map(|replica| replica.tp).collect::<Vec<_>>() {
            self.release(env, disk, tp);
        }
    }

    fn release(&mut self, env: &mut Env<'_>, disk: &mut Disk, tp: TopicPartitionId) -> Option<()> {
        let partition = &self.replicas[&tp].partition;
        let topic = self.image.topic_by_id(tp.topic)?;
        let assigned =
            topic.partition(tp.partition).filter(|it| Some(it.leader_epoch) == partition.held_in())?;
        let term = LeaderTerm::of(assigned, Brokers::of(&self.image), rules(&self.image, &topic.name));
        let newer = newer_log(env, self.tiers.segments(tp)?, partition).ok()?;
        let older = lost_head(env, self.tiers.segments(tp)?, partition).ok()?;
        self.with_replica(env, disk, tp, |replica, env, log, done| {
            if let Some((head, last)) = newer {
                replica.continue_after(env, log, head, last.whole_log.clone());
                abort_open_transactions(env, replica, log);
                let producers = last.producers.iter().map(|(id, _)| id).collect();
                env.note(Note::Tiers {
                    tp,
                    event: TierEvent::Resumed(log.start()..log.local_start(), producers),
                });
            } else if let Some((head, last)) = older {
                log.attach_head(&head, &last.whole_log);
                replica.partition.head_attached(&head, log.producers(), &mut Effects::default());
                env.note(Note::Tiers { tp, event: TierEvent::StartedFromBucket(head.local_start) });
            }
            replica.on(env, log, Event::Lead(term), done)
        });
        Some(())
    }
}

fn abort_open_transactions(env: &mut Env<'_>, replica: &mut Replica, log: &mut Log) {
    let producers = replica.partition.producers().clone();
    for (id, producer) in producers.iter().filter(|(_, one)| one.transaction_start().is_some()) {
        let marker = Marker { commit: false, coordinator_epoch: 0, transaction_version: 0 };
        let (_, mut batch) = marker_batch(env, replica.tp, (id, producer.epoch().max(0)), marker);
        batch.facts.base_offset = log.end();
        batch.facts.last_offset = log.end();
        batch.leader_epoch = replica.epoch();
        replica.partition.replicated(
            env.wall,
            &batch.facts,
            batch.leader_epoch,
            batch.end(),
            &mut Effects::default(),
        );
        log.append(batch);
    }
    log.sync_to(log.end());
}

/// Returns the head of the bucket's log if the replica is behind it, with its last segment for the oracle.
fn newer_log(
    env: &mut Env<'_>,
    segments: &Segments,
    partition: &Partition,
) -> Result<Option<(RemoteHead, Arc<Object>)>, ErrorCode> {
    let log = partition.lineage();
    let epoch = partition.held_in().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let mut whole: Vec<_> = segments.finished().map(Arc::unwrap_or_clone).collect();
    Chain::sort(&mut whole);
    let object = match next_step(&log, partition.is_incomplete(), epoch, &whole) {
        Step::Lead => return Ok(None),
        // The metadata of a run never goes back, so this leader is replaced already.
        Step::SkipEpochs(_) => return Err(ErrorCode::FENCED_LEADER_EPOCH),
        Step::ContinueAfter(last) => env.remote.get(env.rng, last.id)?,
    };
    let producers = object.producers.at_local_start(object.segment.offsets.end, &object.aborted);
    let chain = Chain::new(whole, object.epochs.entries(), producers, log.log_start..log.local_start);
    Ok(Some((chain.head, object)))
}

/// Returns the head that replaces lost first files, with its last segment for the oracle.
fn lost_head(
    env: &mut Env<'_>,
    segments: &Segments,
    partition: &Partition,
) -> Result<Option<(RemoteHead, Arc<Object>)>, ErrorCode> {
    if !partition.lacks_first_files() {
        return Ok(None);
    }
    let log = partition.lineage();
    let whole: Vec<_> = segments.finished().map(Arc::unwrap_or_clone).collect();
    let Some(last) = segment_before(&log, &whole) else {
        return Ok(None);
    };
    let object = env.remote.get(env.rng, last.id)?;
    let producers = object.producers.at_local_start(log.local_start, &object.aborted);
    let head = Chain::head_of(&log, &whole, last, object.epochs.entries(), producers);
    Ok(head.extends(partition.log_start()).then_some((head, object)))
}
