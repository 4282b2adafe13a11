//! Remembers recently deleted topics, as a part of the metadata image.
//!
//! A topic that is missing from an image has not necessarily been deleted, because the image may be outdated.
//! Brokers therefore delete a topic's objects from remote storage only if its deletion is recorded here
//! (docs/adr/0040). Applying a `RemoveTopicRecord` adds an entry. Kafka's snapshots have no record for a
//! deleted topic, so Ottla stores the entries in a tagged field of a `NoOpRecord`.
//!
//! Unlike Kafka, Ottla can *undelete* a topic: it recreates the topic with its old id, which removes the
//! entry. Each entry has the highest epoch that the topic had, because the controller requires an undeleted
//! topic to begin above that epoch.

use bytes::{Buf, BufMut};
use ottla_codec::persisted::metadata::NoOpRecord;
use ottla_types::{LeaderEpoch, TopicId};
use uuid::Uuid;

use crate::sharded_map::ShardedMap;

/// Number of deletions that are always remembered. At twice this number, the older half is forgotten.
const KEPT: usize = 10_000;

/// The tagged field in which a snapshot's `NoOpRecord` stores the deletions. Kafka ignores that record.
const TAG: i32 = 10_000;

/// The topics whose `RemoveTopicRecord` was applied. A clone shares all data with the original.
#[derive(Clone, Debug, Default)]
pub struct RemovedTopics {
    by_id: ShardedMap<TopicId, Removal>,
    removals: u64,
    recreations: u64,
}

#[derive(Clone, Copy, Debug)]
struct Removal {
    /// Sequence number, which orders the deletions by age.
    number: u64,
    id: TopicId,
    epoch: LeaderEpoch,
}

impl RemovedTopics {
    /// Returns the highest leader or partition epoch that a deleted topic had, or `None` if no deletion is
    /// recorded for it.
    pub fn get(&self, id: TopicId) -> Option<LeaderEpoch> {
        self.by_id.get(&id).map(|removal| removal.epoch)
    }

    /// Returns a counter that changes with each deletion. It is not comparable between nodes.
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Returns a counter that changes when a topic is undeleted. The node must then write a snapshot, because
    /// Kafka, if it were started on this node's metadata log, would lose the topic by replaying the deletion
    /// and the recreation together.
    pub fn recreations(&self) -> u64 {
        self.recreations
    }

    pub(crate) fn add(&mut self, id: TopicId, epoch: LeaderEpoch) {
        self.removals += 1;
        self.by_id.insert(id, Removal { number: self.removals, id, epoch });
        if self.by_id.len() >= 2 * KEPT {
            for old in &self.oldest_first()[..KEPT] {
                self.by_id.remove(&old.id);
            }
        }
        debug_assert!(self.by_id.len() < 2 * KEPT, "the evidence is bounded");
        debug_assert_eq!(self.get(id), Some(epoch), "the newest deletion is never forgotten");
    }

    /// Forgets the deletion of a topic that exists again.
    pub(crate) fn revoke(&mut self, id: TopicId) {
        self.recreations += u64::from(self.by_id.remove(&id).is_some());
    }

    fn oldest_first(&self) -> Vec<Removal> {
        let mut all: Vec<Removal> = self.by_id.values().copied().collect();
        all.sort_unstable_by_key(|removal| removal.number);
        all
    }

    /// Encodes the deletions as a snapshot record. Returns `None` if there are none.
    pub(crate) fn to_snapshot_record(&self) -> Option<NoOpRecord> {
        let mut field = Vec::new();
        for removal in self.oldest_first() {
            field.put_u128(removal.id.0.as_u128());
            field.put_i32(removal.epoch);
        }
        (!field.is_empty()).then(|| NoOpRecord { unknown_tagged_fields: [(TAG, field.into())].into() })
    }

    /// Adds the deletions stored in a snapshot record.
    pub(crate) fn load(&mut self, record: &NoOpRecord) {
        let Some(mut field) = record.unknown_tagged_fields.get(&TAG).cloned() else { return };
        while let Ok(id) = field.try_get_u128()
            && let Ok(epoch) = field.try_get_i32()
        {
            self.add(TopicId(Uuid::from_u128(id)), epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> TopicId {
        TopicId(Uuid::from_u128(u128::MAX - number as u128))
    }

    #[test]
    fn forgets_oldest_when_full_also_after_snapshot() {
        let mut before = RemovedTopics::default();
        (1..2 * KEPT).for_each(|number| before.add(id(number), 7));
        let mut after = RemovedTopics::default();
        after.load(&before.to_snapshot_record().unwrap());
        assert_eq!(after.get(id(1)), Some(7));
        after.add(id(2 * KEPT), 8);
        assert_eq!([KEPT, KEPT + 1, 2 * KEPT].map(|number| after.get(id(number))), [None, Some(7), Some(8)]);
    }

    #[test]
    fn counts_return_only_when_topic_was_deleted() {
        let mut removed = RemovedTopics::default();
        removed.add(id(1), 0);
        removed.revoke(id(2));
        removed.revoke(id(1));
        assert_eq!((removed.recreations(), removed.to_snapshot_record()), (1, None));
    }
}
