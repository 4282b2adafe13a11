//! Applies records of `__consumer_offsets` to the groups in memory.
//!
//! When this broker becomes the leader of a partition, it rebuilds the groups by passing every record to
//! [`Groups::replay`]. Later, the same functions apply each offset record and transaction marker that the
//! coordinator has appended itself.
//!
//! An offset that is committed in a transaction waits in [`OpenTransactions`] until the transaction's marker,
//! and its partition is *unstable* meanwhile (KIP-447). If a partition has several commits, the one whose
//! record is last in the log wins, regardless of where the marker is. For example, if a transaction writes
//! offset 10, a plain commit then writes 20, and the transaction commits, the result is 20.
//!
//! A group that changes its type, for example from classic to consumer, writes tombstones for all keys of the
//! old type. If loading finds records of the new type without these tombstones, it collects them in
//! `missing_tombstones`, and the coordinator writes them once it leads. Otherwise compaction would keep the
//! old records, which could bring back old members.

use std::{collections::HashMap, mem, sync::Arc};

use ottla_types::ProducerId;

use super::Groups;
use crate::{
    CommittedOffset, GroupType, Record,
    group::{Group, GroupMembership},
    memory,
};

/// Offsets in open transactions, by producer (KIP-98). They take effect when the transaction commits, unless
/// the log has a later offset by then.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenTransactions {
    by_producer: HashMap<ProducerId, HashMap<OffsetKey, PendingOffset>>,
    /// Number of offset commits seen in the log so far. It orders the commits:
    /// [`PendingOffset::commit_order`] is its value when that offset was written.
    commit_count: u64,
}

/// An offset in an open transaction.
#[derive(Clone, Debug)]
struct PendingOffset {
    /// The position of the commit in log order. A later commit has a higher number.
    commit_order: u64,
    /// `None` if a later offset was committed before the transaction ended.
    value: Option<CommittedOffset>,
}

/// Group, topic, partition.
pub(crate) type OffsetKey = (Arc<str>, Arc<str>, i32);

impl OpenTransactions {
    /// Returns the groups for which a transaction has offsets. A group may be repeated.
    pub(crate) fn groups(&self, producer: ProducerId) -> impl Iterator<Item = &Arc<str>> {
        self.by_producer.get(&producer).into_iter().flat_map(|offsets| offsets.keys().map(|key| &key.0))
    }

    /// Estimates the bytes of all offsets in open transactions.
    pub(super) fn memory(&self) -> usize {
        let bytes = |((_, topic, _), pending): (&OffsetKey, &PendingOffset)| {
            let metadata = pending.value.as_ref().map_or(0, |value| memory::text(&value.metadata));
            memory::PENDING_OFFSET + memory::text(topic) + metadata
        };
        self.by_producer.values().flatten().map(bytes).sum()
    }

    /// Adds an offset to the producer's transaction. Returns the one that it replaces in that transaction.
    fn write(
        &mut self,
        producer: ProducerId,
        key: OffsetKey,
        value: CommittedOffset,
    ) -> Option<PendingOffset> {
        self.commit_count += 1;
        let pending = PendingOffset { commit_order: self.commit_count, value: Some(value) };
        self.by_producer.entry(producer).or_default().insert(key, pending)
    }

    /// Drops offsets of open transactions that were written before the committed offset at `commit_order`.
    fn supersede(&mut self, key: &OffsetKey, commit_order: u64) {
        let open = self.by_producer.values_mut().filter_map(|offsets| offsets.get_mut(key));
        open.filter(|pending| pending.commit_order < commit_order).for_each(|pending| pending.value = None);
    }

    /// Drops the offsets that open transactions have for this partition. Returns how many there were.
    fn forget(&mut self, key: &OffsetKey) -> usize {
        self.by_producer.values_mut().filter_map(|offsets| offsets.remove(key)).count()
    }
}

impl Groups {
    /// Applies one record. Call this in the order of the log, before the coordinator leads.
    pub fn replay(&mut self, record: Record) {
        match record {
            Record::Group { .. }
            | Record::GroupTombstone { .. }
            | Record::Consumer(..)
            | Record::Streams(..)
            | Record::Share(..) => self.replay_members(record),
            Record::Offset { group, topic, partition, value } => {
                self.apply_committed_offset((group, topic, partition), value)
            }
            Record::OffsetTombstone { group, topic, partition } => {
                self.remove_offset(&(group.clone(), topic, partition));
                self.remove_if_empty(&group);
            }
            Record::TransactionalOffset { producer: (id, _), offset } => {
                self.replay_transactional(id, *offset)
            }
            Record::TransactionEnd { producer: (id, _), marker } => self.replay_marker(id, marker.commit),
        }
    }

    /// Applies a record about members. Compaction and older brokers can leave the log without some records,
    /// so loading must succeed for any order of records (KAFKA-21117):
    ///
    /// - A record with a value sets the group's type, and discards any members of another type. Offset
    ///   records never set the type (KAFKA-19862).
    /// - A tombstone of another type does not change the members.
    fn replay_members(&mut self, record: Record) {
        let Some((id, group_type)) = record.about_members().map(|(id, it)| (id.clone(), it)) else { return };
        let group = self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        if record.is_tombstone() {
            if let Some(missing) = self.missing_tombstones.get_mut(&id) {
                missing.retain(|tombstone| *tombstone != record);
            }
        } else if group.members.group_type() != group_type {
            let former = mem::replace(&mut group.members, GroupMembership::new(group_type, &id));
            if former.has_records() {
                self.missing_tombstones.entry(id.clone()).or_default().extend(former.tombstones());
            }
        }
        group.members.apply(record);
        if !group.members.has_records() {
            // The offsets of a deleted group remain until their own tombstones are replayed.
            group.members = GroupMembership::new(GroupType::Classic, &id);
            if group.offsets.is_empty() {
                self.groups.remove(&id);
            }
        }
    }

    /// Applies a committed offset.
    pub(crate) fn apply_committed_offset(&mut self, key: OffsetKey, value: CommittedOffset) {
        self.open_transactions.commit_count += 1;
        self.replay_commit(key, self.open_transactions.commit_count, value);
    }

    /// Applies a record that belongs to a transaction.
    pub fn replay_transactional(&mut self, producer: ProducerId, record: Record) {
        let Record::Offset { group, topic, partition, value } = record else { return self.replay(record) };
        let key = (group, topic, partition);
        // The offset table counts the open transactions of each partition. Count this one only at its first
        // offset for the partition.
        if self.open_transactions.write(producer, key.clone(), value).is_none() {
            self.group_or_new(&key.0).offsets.mark_unstable(&key.1, partition, true);
        }
    }

    /// Applies the marker that ends a transaction.
    pub fn replay_marker(&mut self, producer: ProducerId, committed: bool) {
        // Whatever the outcome, the transaction no longer counts as open for its partitions. Only a commit
        // stores the offsets, and it skips those that a later commit has superseded.
        for (key, pending) in self.open_transactions.by_producer.remove(&producer).unwrap_or_default() {
            self.group_or_new(&key.0).offsets.mark_unstable(&key.1, key.2, false);
            let group = key.0.clone();
            if let Some(value) = pending.value
                && committed
            {
                self.replay_commit(key, pending.commit_order, value);
            }
            self.remove_if_empty(&group);
        }
    }

    /// Stores a committed offset whose position in log order is `commit_order`.
    fn replay_commit(&mut self, key: OffsetKey, commit_order: u64, value: CommittedOffset) {
        let offsets = &mut self.group_or_new(&key.0).offsets;
        offsets.set(&key.1, key.2, value);
        if offsets.is_unstable(&key.1, key.2) {
            self.open_transactions.supersede(&key, commit_order);
        }
    }

    /// Removes a committed offset, and those of open transactions for the same partition.
    pub(crate) fn remove_offset(&mut self, key: &OffsetKey) {
        let Some(group) = self.groups.get_mut(&key.0) else { return };
        group.offsets.remove(&key.1, key.2);
        if group.offsets.is_unstable(&key.1, key.2) {
            // Lower the partition's count of open transactions once for each offset that was dropped.
            for _ in 0..self.open_transactions.forget(key) {
                group.offsets.mark_unstable(&key.1, key.2, false);
            }
        }
    }

    /// Removes a group without offsets if it was deleted, or if it never had members.
    fn remove_if_empty(&mut self, group: &Arc<str>) {
        let is_unused = |entry: &Group| {
            entry.offsets.is_empty()
                && matches!(&entry.members, GroupMembership::Classic(it) if it.protocol_type.is_none())
        };
        if self.groups.get(group).is_some_and(is_unused) {
            self.groups.remove(group);
        }
    }
}
