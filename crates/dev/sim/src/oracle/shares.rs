//! Checks of a share group. The oracle knows the committed records, their keys and their dead letters.
//!
//! - Under one leader, a record has one holder. The next delivery follows a release, a closed session or
//!   the end of the lock, by the leader's clock.
//! - A record is *finished* when a leader has taken its holder's accept, or its dead letter is committed.
//!   A deleted record counts as finished. A start offset passes only finished records.
//! - A leader confirms an accept or reject. From then on, neither this leader nor a later one delivers the
//!   record. A deposed leader that still runs may deliver it, but cannot store any outcome.
//! - With order per key, a leader delivers a record only when all earlier records of its key are finished.
//!   An accept may be lost with its leader. The record is then open again, from its next delivery on.
//! - In the end, the stored start offset has passed all committed records.
//!
//! An allowed loss of records ends these checks: offsets are used again, or outcomes are forgotten.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{Oracle, Violation, wrong};
use crate::{
    log::{Batch, Payload},
    sharing::{LOCK_MS, Outcome, ShareCounts, ShareEvent, keys},
};

#[derive(Default)]
pub(crate) struct Shares {
    /// True after an allowed loss of records in any topic.
    pub(super) tainted: bool,
    pub(crate) counts: ShareCounts,
    /// By partition of the group's topic.
    queues: BTreeMap<i32, Queue>,
}

struct Lock {
    member: Arc<str>,
    until: Millis,
}

#[derive(Default)]
struct Queue {
    /// The key of each committed record.
    keys: BTreeMap<Offset, Option<u64>>,
    /// Records before this offset may be deleted.
    deleted: Offset,
    accepted: BTreeSet<Offset>,
    dead_letters: BTreeSet<Offset>,
    /// The lowest leader epoch in which an accept or reject was confirmed.
    confirmed: BTreeMap<Offset, LeaderEpoch>,
    /// Records that a leader has delivered, and whose accept it has not taken. `None` if nobody holds one.
    open: BTreeMap<(LeaderEpoch, Offset), Option<Lock>>,
    /// The leader epoch of each record's last delivery.
    delivered: BTreeMap<Offset, LeaderEpoch>,
    stored_start: Offset,
}

/// The leader that reports an event.
struct Leader<'a> {
    epoch: LeaderEpoch,
    orders_keys: bool,
    counts: &'a mut ShareCounts,
}

impl Shares {
    /// Notes a committed batch of the group's topic or of its dead letters.
    pub(super) fn committed(&mut self, batch: &Batch) {
        if let Payload::DeadLetters { partition, offsets } = &*batch.payload {
            let queue = self.queues.entry(*partition).or_default();
            let new = offsets.iter().filter(|offset| queue.dead_letters.insert(**offset));
            self.counts.dead_letters += new.count();
        } else if matches!(*batch.payload, Payload::Values(_)) {
            self.queues.entry(batch.tp.partition).or_default().keys.extend(keys(batch));
        }
    }
}

impl Oracle {
    /// Checks an event at the leader of a share partition.
    pub(super) fn shared(
        &mut self,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        event: &ShareEvent,
    ) -> Result<(), Violation> {
        if self.shares.tainted {
            return Ok(());
        }
        let deleted = self.deleted_before(tp);
        let queue = self.shares.queues.entry(tp.partition).or_default();
        queue.deleted = deleted;
        let leader = Leader { epoch, orders_keys: self.variant.orders_keys, counts: &mut self.shares.counts };
        queue.on(leader, event).map_err(|Violation { check, what }| Violation {
            check,
            what: format!("{tp:?}, leader epoch {epoch}: {what}"),
        })
    }

    /// Returns a partition in which the share group has not finished all records.
    pub(super) fn unfinished_shares(&self) -> Option<String> {
        if self.shares.tainted {
            return None;
        }
        let topic = self.image.topic(crate::sharing::JOBS)?;
        self.shares.queues.iter().find_map(|(partition, queue)| {
            let deleted = self.deleted_before(TopicPartitionId { topic: topic.id, partition: *partition });
            let (offset, _) = queue.keys.range(queue.stored_start.max(deleted)..).next()?;
            Some(format!("the share group has not finished offset {offset} of partition {partition}"))
        })
    }
}

impl Queue {
    fn on(&mut self, mut leader: Leader<'_>, event: &ShareEvent) -> Result<(), Violation> {
        match event {
            ShareEvent::Delivers { member, at, offsets } => {
                for offset in offsets {
                    self.check_delivery(&mut leader, *offset, *at)?;
                    let lock = Lock { member: member.clone(), until: at.plus(LOCK_MS.into()) };
                    self.open.insert((leader.epoch, *offset), Some(lock));
                }
            }
            ShareEvent::Takes { member, at, outcomes } => {
                for (offset, outcome) in outcomes {
                    let lock = Lock { member: member.clone(), until: at.plus(LOCK_MS.into()) };
                    self.take((leader.epoch, *offset), lock, *outcome)?;
                }
            }
            ShareEvent::Closes { member } => {
                for (_, lock) in self.open.range_mut((leader.epoch, 0)..(leader.epoch + 1, 0)) {
                    lock.take_if(|lock| lock.member == *member);
                }
            }
            ShareEvent::Confirms { outcomes } => {
                let is_final = |it: &&(Offset, Outcome)| matches!(it.1, Outcome::Accept | Outcome::Reject);
                for (offset, _) in outcomes.iter().filter(is_final) {
                    leader.counts.confirmed += usize::from(!self.confirmed.contains_key(offset));
                    let first = self.confirmed.entry(*offset).or_insert(leader.epoch);
                    *first = leader.epoch.min(*first);
                }
            }
            ShareEvent::Writes { start } => {
                if let Some(offset) = (self.stored_start..*start).find(|offset| !self.is_finished(*offset)) {
                    let what = format!("the start offset {start} passes the open record {offset}");
                    return wrong("share-start-passes-finished", what);
                }
            }
            ShareEvent::Stored { start } => self.stored_start = self.stored_start.max(*start),
        }
        Ok(())
    }

    fn is_finished(&self, offset: Offset) -> bool {
        offset < self.deleted || self.accepted.contains(&offset) || self.dead_letters.contains(&offset)
    }

    fn check_delivery(
        &mut self,
        leader: &mut Leader<'_>,
        offset: Offset,
        at: Millis,
    ) -> Result<(), Violation> {
        let Some(key) = self.keys.get(&offset).copied() else {
            return wrong("share-delivers-committed", format!("offset {offset} is not committed"));
        };
        if let Some(Some(Lock { member, until })) = self.open.get(&(leader.epoch, offset)) {
            if at < *until {
                let what =
                    format!("offset {offset} is delivered at {at:?}; {member} holds it until {until:?}");
                return wrong("share-one-holder", what);
            }
            leader.counts.expired += 1;
        }
        let confirmed = if offset >= self.deleted { self.confirmed.get(&offset) } else { None };
        if let Some(epoch) = confirmed.filter(|epoch| **epoch <= leader.epoch) {
            let what = format!("offset {offset} returns; its outcome was confirmed in epoch {epoch}");
            return wrong("share-confirmed-stays", what);
        }
        let before = self.delivered.insert(offset, leader.epoch);
        leader.counts.taken_over += usize::from(before.is_some_and(|epoch| epoch < leader.epoch));
        if !leader.orders_keys || key.is_none() {
            return Ok(());
        }
        leader.counts.ordered += 1;
        let is_open = |earlier: Offset| {
            let is_out = self.open.contains_key(&(leader.epoch, earlier));
            let is_over = earlier < self.deleted || self.dead_letters.contains(&earlier);
            !is_over && (is_out || !self.accepted.contains(&earlier))
        };
        match self.keys.range(..offset).find(|(earlier, its)| **its == key && is_open(**earlier)) {
            Some((earlier, _)) => {
                wrong("share-keys-in-order", format!("offset {offset} is delivered while {earlier} is open"))
            }
            None => Ok(()),
        }
    }

    /// Notes an acknowledgement that the leader did not refuse. `renewed` is the lock after a renewal.
    fn take(&mut self, at: (LeaderEpoch, Offset), renewed: Lock, outcome: Outcome) -> Result<(), Violation> {
        let offset = at.1;
        let lock = self.open.get(&at).and_then(Option::as_ref);
        if lock.is_none_or(|lock| lock.member != renewed.member) {
            // A repeated acknowledgement below the start offset succeeds, and changes nothing.
            if self.is_finished(offset) {
                return Ok(());
            }
            let what = format!("{} acknowledges offset {offset} without holding it", renewed.member);
            return wrong("share-holder-acknowledges", what);
        }
        if outcome == Outcome::Accept {
            self.accepted.insert(offset);
            self.open.remove(&at);
        } else {
            self.open.insert(at, (outcome == Outcome::Renew).then_some(renewed));
        }
        Ok(())
    }
}
