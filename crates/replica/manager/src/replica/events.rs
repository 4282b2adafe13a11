//! Passes events to the partition's rules, carries out their effects, and publishes the result.

use std::sync::{Arc, atomic::Ordering};

use ottla_config::AcksAllFsync;
use ottla_net::blocking;
use ottla_replica_core::{
    Effects, Event, FollowerFetch, Partition, ProducerTable, RemoteHead, ReplicaLog, Role, View,
};
use ottla_storage::Log;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, NO_LEADER, Offset, SHARE_STATE_TOPIC};

use super::{Owned, Replica, waiting::Wakeup};
use crate::{future::FutureLog, holes, load};

impl Replica {
    /// Applies an event. True if the leader proposes another in-sync set.
    pub(crate) fn on(&self, event: Event) -> bool {
        let (wakeup, proposes) = self.with(|owned| self.apply(owned, event));
        self.wake(wakeup);
        proposes
    }

    /// Notes a follower's fetch if this broker still leads in `epoch`. In another epoch, the fetch may be out
    /// of date. True if the leader proposes another in-sync set.
    ///
    /// The fetch needs no turn, because it changes neither the log nor the decision to admit a batch. During
    /// an append, it counts as the earlier event.
    pub(crate) fn follower_fetched(&self, epoch: LeaderEpoch, fetch: FollowerFetch) -> bool {
        let mut owned = blocking::lock(&self.owned);
        if owned.partition.leads() != Some(epoch) {
            return false;
        }
        let (wakeup, proposes) = self.apply(&mut owned, Event::FollowerFetched(fetch));
        drop(owned);
        self.wake(wakeup);
        proposes
    }

    /// Returns the requests to wake after the lock, and whether the leader proposes another in-sync set.
    fn apply(&self, owned: &mut Owned, event: Event) -> (Wakeup, bool) {
        let mut effects = Effects::default();
        if matches!(event, Event::Lead(_)) && owned.partition.loss().is_some() {
            // Records after a hole may be committed only once the end of the loss is stored.
            owned.partition.await_store();
        }
        owned.partition.on(self.clock.ticks(), event, &mut effects);
        self.perform(owned, &mut effects);
        let wakeup = self.publish(owned, &effects);
        self.complete_deletions(owned);
        (wakeup, effects.propose_isr.is_some())
    }

    /// Checks for followers that lag. True if the leader proposes another in-sync set.
    pub(crate) fn on_deadline(&self, now: Millis) -> bool {
        let mut effects = Effects::default();
        let wakeup = self.with(|owned| {
            if owned.partition.deadline().is_some_and(|at| at <= now) {
                owned.partition.on_deadline(now, &mut effects);
            }
            self.publish(owned, &effects)
        });
        self.wake(wakeup);
        effects.propose_isr.is_some()
    }

    /// Takes the replica out of service and returns its log. Waiting acknowledgements fail with `why`. Long
    /// polls look for the replica again, and requests that still use it find no leader.
    pub(crate) fn retire(&self, why: ErrorCode) -> Option<Log> {
        self.removed.store(true, Ordering::Release);
        let leader_epoch = self.view().leader_epoch;
        let _ = self.with(|owned| {
            owned.fail_waiting(why);
            self.apply(owned, Event::Follow { leader: NO_LEADER, leader_epoch })
        });
        // Consumers may wait for this replica even if it does not lead.
        self.wake_all();
        self.with(|owned| owned.log.take())
    }

    /// Takes the replica out of service for a clean shutdown. Returns its log and future log, unless they are
    /// offline.
    pub(crate) fn end(&self) -> impl Iterator<Item = Log> + use<> {
        let offline = self.is_offline();
        let high_watermark = self.view().high_watermark;
        let future = self.with(|owned| {
            owned.snapshot_producers();
            owned.future.take()
        });
        let mut log = self.retire(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if offline {
            log = None;
        }
        if let Some(log) = &log {
            log.set_high_watermark(high_watermark);
        }
        log.into_iter()
            .chain(future.filter(|future| !future.dir.is_offline()).and_then(|future| future.take()))
    }

    /// Changes the log as `effects` requires, and reports the changes to the partition's rules.
    pub(crate) fn perform(&self, owned: &mut Owned, effects: &mut Effects) {
        let Some(log) = &mut owned.log else { return };
        let future = owned.future.as_deref();
        let mut log = DiskLog {
            replica: self,
            log,
            future,
            lacks_producers: &mut owned.lacks_producers,
            must_start_over: &mut owned.must_start_over,
            is_stored: true,
        };
        owned.partition.perform(&mut log, effects);
        if !log.is_stored {
            owned.partition.await_store();
            self.place().dir.unstored.note(false);
        }
    }

    /// Publishes a new view and completes acknowledgements. The caller passes the result to
    /// [`wake`](Self::wake), after it has released the lock.
    pub(crate) fn publish(&self, owned: &mut Owned, effects: &Effects) -> Wakeup {
        if !effects.moved {
            return Wakeup::default();
        }
        owned.count_producers();
        let mut view = View::of(&owned.partition);
        let before = {
            let mut published = self.view.lock();
            view.downloads = published.downloads;
            std::mem::replace(&mut *published, view)
        };
        if view.high_watermark != before.high_watermark {
            self.high_watermark_changed.store(true, Ordering::Relaxed);
        }
        if effects.resigned {
            owned.fail_waiting(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.acknowledge(owned);
        let wakeup = Wakeup::between(&before, &view, owned.unannounced_bytes, owned.uncommitted_bytes);
        if view.log_end > before.log_end {
            owned.unannounced_bytes = 0;
        }
        if view.high_watermark >= view.log_end {
            owned.uncommitted_bytes = 0;
        }
        wakeup
    }

    fn acknowledge(&self, owned: &mut Owned) {
        while let Some((end, pending)) = owned.acks.take_replicated(&owned.partition) {
            pending.set_replicated();
            let place = self.place();
            if owned.partition.is_alone() && place.dir.acks_all_fsync == AcksAllFsync::Alone {
                // The followers have left since the append, or may leave. So this broker must sync the
                // records.
                place.dir.syncer.sync(Arc::clone(&place.reader), end, pending);
            } else {
                pending.step();
            }
        }
    }
}

/// The log of a locked replica, with its copy in another log dir.
struct DiskLog<'a> {
    replica: &'a Replica,
    log: &'a mut Log,
    future: Option<&'a FutureLog>,
    lacks_producers: &'a mut bool,
    must_start_over: &'a mut bool,
    /// False if the store has refused a loss or holes.
    is_stored: bool,
}

impl DiskLog<'_> {
    /// Keeps the segments that a follower gives up only because of its loss: those after a hole, or all.
    /// A held replica has compared its log with the bucket instead.
    fn keep_segments(&self, partition: &Partition, all: bool) -> Option<()> {
        let after = if all { Some(Offset::MIN) } else { partition.loss().and_then(|loss| loss.hole) };
        if let Some(after) = after
            && partition.held_in().is_none()
        {
            let dir = &self.replica.place().dir;
            // This may copy a whole segment.
            let kept = dir.activity.run_long(|| dir.kept.add(self.replica, partition, self.log, after));
            kept.inspect_err(|fault| self.replica.fail(fault)).ok()?;
            dir.threads.scrub.alarm.ring();
        }
        Some(())
    }
}

impl ReplicaLog for DiskLog<'_> {
    fn truncate_to(&mut self, partition: &Partition, end: Offset) -> Option<ProducerTable> {
        self.keep_segments(partition, false)?;
        let name = &self.replica.name;
        let before = partition.log_end();
        let high_watermark = partition.high_watermark();
        let has_hole = partition.loss().is_some_and(|loss| loss.hole.is_some());
        let why = if has_hole { "later records follow a hole" } else { "the leader's history differs" };
        // The histories may differ only in an epoch without records.
        if end < before {
            tracing::info!("{name}: truncated from {before} to {end}: {why}");
        }
        if end < high_watermark && !has_hole {
            tracing::warn!("{name}: truncated below the high watermark {high_watermark}");
        }
        let truncated = self.replica.on_disk(|| self.log.truncate_to(end));
        self.future.iter().for_each(|future| future.truncate_to(end));
        truncated?;
        let known = partition.producers();
        let is_same = end >= before || (known.is_blank() && !*self.lacks_producers);
        Some(if is_same { known.clone() } else { self.replica.replay(self.log, self.lacks_producers) })
    }

    fn start_over_at(&mut self, partition: &Partition, at: Offset) -> Option<()> {
        self.keep_segments(partition, *self.must_start_over)?;
        tracing::info!("{}: deletes all records and continues at offset {at}", self.replica.name);
        self.future.iter().for_each(|future| future.truncate_to(0));
        self.replica.on_disk(|| self.log.set_loss(partition.loss()))?;
        self.replica.on_disk(|| self.log.truncate_fully_and_start_at(at))?;
        *self.must_start_over = false;
        Some(())
    }

    fn start_from(&mut self, partition: &Partition, head: &RemoteHead) -> Option<()> {
        self.keep_segments(partition, false)?;
        let at = head.local_start;
        tracing::info!(
            "{}: continues at offset {at}, after the records in remote storage",
            self.replica.name
        );
        self.future.iter().for_each(|future| future.truncate_to(0));
        self.replica.on_disk(|| self.log.start_from(head))
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.log.assign_epoch(epoch, start);
    }

    fn advance_start(&mut self, partition: &Partition, to: Offset) -> Option<()> {
        let producers = load::snapshot_before(partition, to);
        // Later snapshots replace the deleted records of this topic. A power cut must not keep the new log
        // start and lose these snapshots.
        if &*self.replica.name.topic == SHARE_STATE_TOPIC {
            self.replica.on_disk(|| self.log.flush())?;
        }
        self.replica.on_disk(|| self.log.advance_log_start(to, &producers))
    }

    fn store_holes(&mut self, partition: &Partition) {
        self.is_stored &= self.replica.on_disk(|| holes::store(self.log, partition)).is_some();
    }

    fn store_loss(&mut self, partition: &Partition) {
        *self.must_start_over &= partition.loss().is_some();
        self.store_holes(partition);
        let name = &self.replica.name;
        match (partition.loss(), partition.role()) {
            (Some(_), _) => {}
            (None, Role::Leader(_)) => tracing::warn!(
                "{name} leads without its lost records, because no available replica has more. Its log ends at offset {}",
                partition.log_end()
            ),
            (None, Role::Follower { .. }) => tracing::info!("{name} has fetched its lost records"),
        }
    }
}
