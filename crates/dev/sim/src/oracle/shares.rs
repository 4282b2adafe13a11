//! Checks of a share group, based on the committed records, their keys and their dead letters.
//!
//! - Under one leader, a record is held by one member at a time. It is delivered again only after it was
//!   released, the session was closed, or the lock has expired on the leader's clock.
//! - A record is *finished* once a leader has applied an accept from its holder, or its dead letter is
//!   committed. A deleted record also counts as finished. The start offset advances only past finished
//!   records.
//! - Once a leader has confirmed an accept or reject, neither that leader nor a later one delivers the record
//!   again. A deposed leader that is still running may deliver it, but cannot store any outcome.
//! - With per-key ordering, a leader delivers a record only when all earlier records with the same key are
//!   finished. An accept may be lost together with its leader, in which case the record counts as unfinished
//!   again from its next delivery on.
//! - With `read_committed`, a leader delivers no record of an open or aborted transaction, and aborted
//!   records count as finished. Transaction markers always count as finished.
//! - At the end of the run, the stored start offset has passed all committed records.
//!
//! An allowed loss of records excuses only those records, and new records at the same offsets are checked
//! like all others. After a loss of the group's state, the outcomes up to that point may be forgotten.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_groups::{Record, modern::ModernRecord};
use ottla_metadata::Topic;
use ottla_share_state::ShareKey;
use ottla_types::{LeaderEpoch, Millis, Offset, TopicPartitionId, partition_for_key};

use super::{Oracle, Violation, partition::PartitionHistory, transactions::RecordOutcome, violation};
use crate::{
    log::{Batch, Payload},
    sharing::{AcknowledgeType, GROUP, LOCK_MS, QUEUES, ShareCounts, ShareEvent, keys},
};

#[derive(Default)]
pub(crate) struct Shares {
    pub(crate) counts: ShareCounts,
    queues: BTreeMap<TopicPartitionId, SharePartitionHistory>,
    /// The highest committed epoch of the group.
    group_epoch: i32,
}

struct Lock {
    member: Arc<str>,
    until: Millis,
}

#[derive(Default)]
struct SharePartitionHistory {
    /// The key of each committed record.
    keys: BTreeMap<Offset, Option<u64>>,
    /// Offsets of committed transaction markers, which a response may include after a record.
    markers: BTreeSet<Offset>,
    /// The highest end of a committed batch or gap.
    end: Offset,
    /// Records before this offset may be deleted.
    deleted: Offset,
    /// Committed records that a replica has deleted after it missed an unclean election.
    deleted_late: BTreeSet<Offset>,
    /// Offsets of lost records.
    lost: BTreeSet<Offset>,
    /// The offset and the leader epoch of each lost record. Another election can bring it back.
    ever_lost: BTreeSet<(Offset, LeaderEpoch)>,
    /// Offsets of lost records that were reused for new ones, each with the epoch of the unclean election
    /// that led to the reuse.
    reused: BTreeMap<Offset, LeaderEpoch>,
    /// Offsets whose outcomes may have been lost with the share state.
    forgotten: BTreeSet<Offset>,
    accepted: BTreeSet<Offset>,
    dead_letters: BTreeSet<Offset>,
    /// The lowest leader epoch in which an accept or reject was confirmed.
    confirmed: BTreeMap<Offset, LeaderEpoch>,
    /// Records that a leader has delivered but not seen accepted, by leader epoch and offset. The value is
    /// `None` if no member holds the record.
    open: BTreeMap<(LeaderEpoch, Offset), Option<Lock>>,
    /// The leader epoch of each record's last delivery.
    delivered: BTreeMap<Offset, LeaderEpoch>,
    stored_start: Offset,
    state_epoch: i32,
    /// After a loss, the state may be initialized again with a state epoch up to this one. The group's next
    /// record of initialized partitions fixes the limit.
    last_restart: i32,
    /// True from a loss of share state until a leader loads a state with epoch 0, which indicates a lost
    /// state.
    may_be_lost: bool,
}

/// The leader that reports an event.
struct Leader<'a> {
    epoch: LeaderEpoch,
    orders_keys: bool,
    /// Returns the outcome of a transactional record, if the group has `read_committed`.
    fate: &'a dyn Fn(Offset) -> Option<RecordOutcome>,
    counts: &'a mut ShareCounts,
}

impl Shares {
    /// Records a committed batch of one of the group's topics or of its dead letter topic. `epoch` is the
    /// leader epoch of the last unclean election.
    pub(super) fn committed(&mut self, topic: &str, epoch: LeaderEpoch, batch: &Batch) {
        if let Payload::DeadLetters { source, offsets } = &*batch.payload {
            let queue = self.queues.entry(*source).or_default();
            let new = offsets.iter().filter(|offset| queue.dead_letters.insert(**offset));
            self.counts.dead_letters += new.count();
        } else if QUEUES.contains(&topic) {
            let queue = self.queues.entry(batch.tp).or_default();
            queue.keys.remove(&batch.info.base_offset);
            queue.markers.extend(batch.info.control.then_some(batch.info.base_offset));
            queue.keys.extend(keys(batch));
            queue.end = queue.end.max(batch.info.last_offset + 1);
            for offset in batch.info.base_offset..=batch.info.last_offset {
                if !queue.ever_lost.contains(&(offset, batch.leader_epoch)) && queue.lost.remove(&offset) {
                    queue.reuse(offset, epoch);
                }
            }
        }
    }

    /// Records the allowed loss of a batch.
    pub(super) fn lost(&mut self, topic: &str, batch: &Batch) {
        if QUEUES.contains(&topic) {
            let queue = self.queues.entry(batch.tp).or_default();
            for offset in batch.info.base_offset..=batch.info.last_offset {
                queue.lost.insert(offset);
                queue.ever_lost.insert((offset, batch.leader_epoch));
            }
        } else {
            // A deposed leader may have accepted dead letters.
            self.committed(topic, batch.leader_epoch, batch);
        }
    }

    /// Records a committed batch of `__consumer_offsets`.
    pub(super) fn group_changed(&mut self, batch: &Batch) {
        let Payload::Records(records) = &*batch.payload else { return };
        // After a loss, batches are committed again, but without the records that compaction has removed.
        let offsets = batch.stored_offsets();
        let stored = (batch.info.base_offset..).zip(records).filter(|(offset, _)| offsets.contains(offset));
        for record in stored.filter_map(|(_, (key, value))| Record::decode(key, value.as_deref()).ok()?) {
            match record {
                Record::Share(_, ModernRecord::Epoch(Some(it))) => {
                    self.group_epoch = self.group_epoch.max(it.epoch)
                }
                Record::Share(_, ModernRecord::Specific(Some(state))) => {
                    for (&topic, initialized) in &state.initialized {
                        for &partition in &initialized.partitions {
                            let queue = self.queues.entry(TopicPartitionId { topic, partition }).or_default();
                            queue.last_restart = queue.last_restart.min(self.group_epoch);
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// Records an allowed loss in `__consumer_offsets`, after which the group may initialize the state of its
    /// partitions again.
    pub(super) fn lost_group(&mut self) {
        self.queues.values_mut().for_each(|queue| queue.last_restart = i32::MAX);
    }

    /// Records an allowed loss in one of the `count` partitions of `__share_group_state`.
    pub(super) fn lost_state(&mut self, partition: i32, count: i32, jobs: &Topic) {
        for (index, _) in jobs.iter() {
            let tp = TopicPartitionId { topic: jobs.id, partition: index };
            let key = ShareKey { group: GROUP.into(), partition: tp };
            if partition_for_key(&key.to_string(), count) == partition {
                let queue = self.queues.entry(tp).or_default();
                queue.forget();
                queue.last_restart = queue.last_restart.max(self.group_epoch);
                queue.may_be_lost = true;
            }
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
        let deleted = self.deleted_before(tp);
        let queue = self.shares.queues.entry(tp).or_default();
        queue.deleted = deleted;
        queue.deleted_late =
            self.partitions.get(&tp).map(PartitionHistory::committed_deleted_late).unwrap_or_default();
        queue.end = queue.end.max(self.partitions.get(&tp).map_or(0, |history| history.end()));
        let fate =
            &|offset| if self.variant.shares_committed { self.transactions.fate(tp, offset) } else { None };
        let leader =
            Leader { epoch, orders_keys: self.variant.orders_keys, fate, counts: &mut self.shares.counts };
        queue.on(leader, event).map_err(|Violation { check, what }| Violation {
            check,
            what: format!("{tp:?}, leader epoch {epoch}: {what}"),
        })
    }

    /// Returns a partition in which the share group has not finished all records.
    pub(super) fn unfinished_shares(&self) -> Option<String> {
        self.shares.queues.iter().find_map(|(tp, queue)| {
            self.image.topic_by_id(tp.topic)?;
            let mut open = queue.keys.range(queue.stored_start.max(self.deleted_before(*tp))..);
            let may_hang = |offset| {
                self.variant.shares_committed
                    && self.transactions.fate(*tp, offset) == Some(RecordOutcome::Doubtful)
            };
            let (offset, _) = open.find(|(offset, _)| !queue.lost.contains(offset) && !may_hang(**offset))?;
            Some(format!("{tp:?}: the share group has not finished offset {offset}"))
        })
    }
}

impl SharePartitionHistory {
    fn on(&mut self, mut leader: Leader<'_>, event: &ShareEvent) -> Result<(), Violation> {
        match event {
            ShareEvent::Delivers { member, at, offsets } => {
                for offset in offsets {
                    self.check_delivery(&mut leader, *offset, *at)?;
                    let lock = Lock { member: member.clone(), until: at.plus(LOCK_MS.into()) };
                    self.open.insert((leader.epoch, *offset), Some(lock));
                }
            }
            ShareEvent::AppliesAcks { member, at, outcomes } => {
                for (offset, outcome) in outcomes {
                    let lock = Lock { member: member.clone(), until: at.plus(LOCK_MS.into()) };
                    self.take(&leader, *offset, lock, *outcome)?;
                }
            }
            ShareEvent::Closes { member } => {
                for (_, lock) in self.open.range_mut((leader.epoch, 0)..(leader.epoch + 1, 0)) {
                    lock.take_if(|lock| lock.member == *member);
                }
            }
            ShareEvent::Confirms { outcomes } => {
                let is_final = |it: &&(Offset, AcknowledgeType)| {
                    matches!(it.1, AcknowledgeType::Accept | AcknowledgeType::Reject)
                };
                for (offset, _) in outcomes.iter().filter(is_final) {
                    if self.is_lost(leader.epoch, *offset) {
                        continue;
                    }
                    leader.counts.confirmed += usize::from(!self.confirmed.contains_key(offset));
                    let first = self.confirmed.entry(*offset).or_insert(leader.epoch);
                    *first = leader.epoch.min(*first);
                }
            }
            ShareEvent::Writes { start } => {
                if let Some(offset) =
                    (self.stored_start..*start).find(|offset| !self.is_finished(&leader, *offset))
                {
                    let what = format!("the start offset {start} passes the open record {offset}");
                    return violation("share-start-passes-finished", what);
                }
            }
            ShareEvent::Loads { state_epoch } => {
                let restarts =
                    *state_epoch != self.state_epoch && (1..=self.last_restart).contains(state_epoch);
                if restarts || (*state_epoch == 0 && std::mem::take(&mut self.may_be_lost)) {
                    self.forget();
                }
                self.state_epoch = *state_epoch;
                // A loss can make a leader reload the state, which releases its locks.
                self.open
                    .retain(|(epoch, offset), _| *epoch != leader.epoch || !self.forgotten.contains(offset));
            }
            ShareEvent::Stored { start } => {
                let passed = (self.stored_start..*start).filter_map(leader.fate);
                leader.counts.aborted += passed.filter(|fate| *fate == RecordOutcome::Aborted).count();
                let unseen = self.reused.range(..*start).find(|(_, since)| leader.epoch < **since);
                self.stored_start = self.stored_start.max(unseen.map_or(*start, |(offset, _)| *offset));
            }
        }
        Ok(())
    }

    fn forget(&mut self) {
        self.forgotten.extend(self.delivered.keys());
    }

    /// Forgets the outcomes of a lost record, because a new record has reused its offset.
    fn reuse(&mut self, offset: Offset, epoch: LeaderEpoch) {
        self.reused.insert(offset, epoch);
        self.accepted.remove(&offset);
        self.dead_letters.remove(&offset);
        self.confirmed.remove(&offset);
        self.stored_start = self.stored_start.min(offset);
    }

    /// True if the record that the leader of this epoch has at `offset` was lost. A deposed leader may still
    /// be delivering it.
    fn is_lost(&self, epoch: LeaderEpoch, offset: Offset) -> bool {
        self.lost.contains(&offset) || self.reused.get(&offset).is_some_and(|since| epoch < *since)
    }

    fn is_finished(&self, leader: &Leader<'_>, offset: Offset) -> bool {
        self.is_over(leader, offset) || self.accepted.contains(&offset)
    }

    /// True if no consumer needs to accept a record at this offset.
    fn is_over(&self, leader: &Leader<'_>, offset: Offset) -> bool {
        let is_gap = !self.keys.contains_key(&offset) && offset < self.end;
        offset < self.deleted
            || self.deleted_late.contains(&offset)
            || is_gap
            || self.is_lost(leader.epoch, offset)
            || self.dead_letters.contains(&offset)
            || matches!((leader.fate)(offset), Some(RecordOutcome::Aborted | RecordOutcome::Doubtful))
    }

    fn check_delivery(
        &mut self,
        leader: &mut Leader<'_>,
        offset: Offset,
        at: Millis,
    ) -> Result<(), Violation> {
        if self.is_lost(leader.epoch, offset) {
            return Ok(());
        }
        let Some(key) = self.keys.get(&offset).copied().or(self.markers.contains(&offset).then_some(None))
        else {
            return violation("share-delivers-committed", format!("offset {offset} is not committed"));
        };
        let fate = (leader.fate)(offset);
        if let Some(fate @ (RecordOutcome::Open | RecordOutcome::Aborted)) = fate {
            return violation(
                "share-reads-committed",
                format!("the transaction of offset {offset} is {fate:?}"),
            );
        }
        leader.counts.isolated += usize::from(fate == Some(RecordOutcome::Committed));
        if let Some(Some(Lock { member, until })) = self.open.get(&(leader.epoch, offset)) {
            if at < *until {
                let what =
                    format!("offset {offset} is delivered at {at:?}; {member} holds it until {until:?}");
                return violation("share-one-holder", what);
            }
            leader.counts.expired += 1;
        }
        let is_known = offset >= self.deleted && !self.forgotten.contains(&offset);
        let confirmed = if is_known { self.confirmed.get(&offset) } else { None };
        if let Some(epoch) = confirmed.filter(|epoch| **epoch <= leader.epoch) {
            let what = format!("offset {offset} returns; its outcome was confirmed in epoch {epoch}");
            return violation("share-confirmed-stays", what);
        }
        let before = self.delivered.insert(offset, leader.epoch);
        leader.counts.taken_over += usize::from(before.is_some_and(|epoch| epoch < leader.epoch));
        if !leader.orders_keys || key.is_none() {
            return Ok(());
        }
        leader.counts.ordered += 1;
        let is_open = |earlier: Offset| {
            let is_out = self.open.contains_key(&(leader.epoch, earlier));
            (is_out || !self.accepted.contains(&earlier)) && !self.is_over(leader, earlier)
        };
        match self.keys.range(..offset).find(|(earlier, its)| **its == key && is_open(**earlier)) {
            Some((earlier, _)) => violation(
                "share-keys-in-order",
                format!("offset {offset} is delivered while {earlier} is open"),
            ),
            None => Ok(()),
        }
    }

    /// Checks and records an acknowledgement that the leader has applied. `renewed` is the lock that results
    /// if the outcome is a renewal.
    fn take(
        &mut self,
        leader: &Leader<'_>,
        offset: Offset,
        renewed: Lock,
        outcome: AcknowledgeType,
    ) -> Result<(), Violation> {
        let at = (leader.epoch, offset);
        if self.is_lost(leader.epoch, offset) {
            return Ok(());
        }
        let lock = self.open.get(&at).and_then(Option::as_ref);
        if lock.is_none_or(|lock| lock.member != renewed.member) {
            // A repeated acknowledgement below the start offset succeeds, and changes nothing.
            if self.is_finished(leader, offset) {
                return Ok(());
            }
            let what = format!("{} acknowledges offset {offset} without holding it", renewed.member);
            return violation("share-holder-acknowledges", what);
        }
        if outcome == AcknowledgeType::Accept {
            self.accepted.insert(offset);
            self.open.remove(&at);
        } else {
            self.open.insert(at, (outcome == AcknowledgeType::Renew).then_some(renewed));
        }
        Ok(())
    }
}
