//! Elected replicas that wait until tiered storage has compared them with the bucket (docs/adr/0041).

use std::{collections::HashMap, sync::Arc};

use ottla_records::{Batch, BatchBuilder, Stamped};
use ottla_replica_core::{Doubt, Effects, Event, HeldLog};
use ottla_storage_core::{
    BatchInfo, Marker, ProducerTable, RemoteHead, TransactionEnd, marker,
    recovery::{self, LostMarkers, Outcomes, Substitutes},
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{DiskState, Replica, partition::Owned};

/// The end of a transaction that is open after the last copied segment.
const ABORT: TransactionEnd = TransactionEnd { marker: Marker::Abort, coordinator_epoch: 0 };

/// An elected replica that does not lead yet. [`release`](crate::ReplicaManager::release) lets it lead.
#[derive(Clone, Debug)]
pub struct Held {
    /// The replica.
    pub replica: Arc<Replica>,
    /// The epoch in which the replica is elected.
    pub leader_epoch: LeaderEpoch,
    /// The reason.
    pub doubt: Doubt,
}

/// The held replicas that tiered storage has not taken yet, at most one for each partition.
#[derive(Default)]
pub(crate) struct NewlyHeld {
    waiting: Mutex<HashMap<TopicPartitionId, Held>>,
    added: Notify,
}

impl NewlyHeld {
    pub(crate) fn add(&self, held: Held) {
        self.waiting.lock().insert(held.replica.id(), held);
        self.added.notify_one();
    }

    pub(crate) async fn take(&self) -> Vec<Held> {
        self.added.notified().await;
        std::mem::take(&mut *self.waiting.lock()).into_values().collect()
    }
}

impl Held {
    /// True if the replica is still held in this epoch.
    #[must_use]
    pub fn lasts(&self) -> bool {
        let view = self.replica.view();
        view.is_held && view.leader_epoch == self.leader_epoch
    }

    /// Returns the base offset of the active segment.
    #[must_use]
    pub fn active_base(&self) -> Offset {
        self.replica.place().reader.sealed_end()
    }

    /// Returns the state of the log. `None` if the disk does not answer.
    #[must_use]
    pub fn log(&self) -> Option<HeldLog> {
        self.replica.with_unless(DiskState::Stalls, |owned| HeldLog::of(&owned.partition))
    }

    /// Replaces the local log by an empty one after `head`, and aborts the head's open transactions. Waits
    /// for the disk. False if the hold is over, or the disk fails.
    #[must_use]
    pub fn continue_after(&self, head: RemoteHead) -> bool {
        let end = head.local_start;
        let changed = self.change(|owned, effects| {
            owned.partition.on(self.replica.clock.ticks(), Event::BehindRemote(Box::new(head)), effects);
            self.replica.perform(owned, effects);
            let is_replaced = effects.moved && owned.partition.local_start() == end;
            if is_replaced { self.abort_open_transactions(owned, effects) } else { None }
        });
        changed.is_some() && self.replica.sync_log_start()
    }

    /// Moves the log start to `to`, and syncs it. Waits for the disk. False if the hold is over, or the disk
    /// fails.
    #[must_use]
    pub fn advance_start(&self, to: Offset) -> bool {
        let changed = self.change(|owned, effects| {
            effects.advance_log_start = Some(to);
            self.replica.perform(owned, effects);
            (owned.partition.log_start() >= to).then_some(())
        });
        changed.is_some() && self.replica.sync_log_start()
    }

    /// Puts the remote records of `head` and the [`filler`] before the local log. Waits for the disk. `None`
    /// if the hold is over, the local start has moved, or the disk fails.
    #[must_use]
    pub fn attach_head(&self, head: &RemoteHead, filler: &[Stamped]) -> Option<()> {
        let end = filler.last().map_or(head.local_start, |last| last.header.next_offset());
        self.change(|owned, effects| {
            if owned.partition.local_start() != end {
                return None;
            }
            let log = owned.log.as_mut()?;
            self.replica.on_disk(|| log.set_loss(owned.partition.loss_after(head)))?;
            self.replica.on_disk(|| log.prepend(filler).and_then(|()| log.attach_head(head)))?;
            let producers = self.replica.replay(log, &mut owned.lacks_producers);
            owned.partition.head_attached(head, producers, effects);
            Some(())
        })
    }

    /// Changes the log, and publishes the result. `None` if the hold is over, or the change fails.
    pub(super) fn change(&self, change: impl FnOnce(&mut Owned, &mut Effects) -> Option<()>) -> Option<()> {
        let (result, wakeup) = self.replica.with_unless(DiskState::Stalls, |owned| {
            let mut effects = Effects::default();
            let lasts = owned.partition.held_in() == Some(self.leader_epoch);
            let result = if lasts { change(owned, &mut effects) } else { None };
            (result, self.replica.publish(owned, &effects))
        })?;
        self.replica.wake(wakeup);
        result
    }

    /// Writes lost markers again. The coordinators have completed these transactions, and send no others.
    fn abort_open_transactions(&self, owned: &mut Owned, effects: &mut Effects) -> Option<()> {
        let wall = self.replica.clock.wall();
        let markers =
            aborts(owned.partition.producers(), owned.partition.log_end(), self.leader_epoch, wall)?;
        // A copy gets the true markers from its source, or aborts at its switch.
        if markers.is_empty() || self.replica.settings.load().is_copy() {
            return Some(());
        }
        let log = owned.log.as_mut()?;
        let written = self.replica.on_disk(|| log.append(&markers).and_then(|_| log.flush()));
        // After an error, the log may still have the first markers.
        for marker in markers.iter().filter(|marker| marker.header.base_offset < log.log_end()) {
            let batch = BatchInfo::from(&marker.header);
            owned.partition.replicated(wall, &batch, self.leader_epoch, Some(ABORT), effects);
        }
        written.map(drop)
    }
}

/// Returns markers that abort all open transactions, from the offset `base` on.
fn aborts(producers: &ProducerTable, base: Offset, epoch: LeaderEpoch, time: Millis) -> Option<Vec<Stamped>> {
    let markers = producers.to_abort().zip(base..).map(|(producer, offset)| {
        let batch = marker(BatchBuilder::new(0), producer, ABORT, time.0);
        Some(Batch::parse(&batch, 0).ok()?.stamp(offset, epoch))
    });
    markers.collect()
}

/// Returns batches without data for the lost offsets between `head` and `end`. They abort the head's open
/// transactions, which a later marker could commit otherwise. `None` if the offsets are too few for that, or
/// too many for a segment.
#[must_use]
pub fn filler(head: &RemoteHead, end: Offset, time: Millis) -> Option<Vec<Stamped>> {
    if i32::try_from(end - head.local_start).ok()? == 0 {
        return Some(Vec::new());
    }
    let (epoch, _) = head.epochs.latest()?;
    let lost = LostMarkers::new(&head.producers, Some(head.local_start..end));
    let Substitutes { by_gap, undecided } = lost.decide(&Outcomes::default());
    let mut markers = by_gap.concat();
    // The snapshot of a copy may lack the producer's batches, and so their time.
    markers.iter_mut().for_each(|marker| marker.batch.max_timestamp = time);
    undecided.is_empty().then(|| recovery::filler(&(head.local_start..end), &markers, epoch))
}
