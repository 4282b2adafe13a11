//! Checks of groups: a member never fetches a stale committed offset, and each partition has one owner per
//! generation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_groups::{Record, modern::ModernRecord};
use ottla_types::{NodeId, OFFSETS_TOPIC, TopicId, TopicPartitionId, partition_for_key};

use super::{Oracle, Violation, violation};
use crate::log::{Batch, Payload};

/// Group, topic, partition.
pub(super) type Key = (Arc<str>, Arc<str>, i32);

/// Whether the broker that responds for a group is still its coordinator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CoordinatorRole {
    /// The broker is the coordinator according to the committed metadata.
    Current,
    /// The broker was replaced by one of its in-sync replicas, so it can no longer commit a barrier.
    Replaced,
    /// The broker was replaced in an unclean election, so it can still commit barriers with its old ISR.
    ReplacedUncleanly,
}

#[derive(Default)]
pub(crate) struct Groups {
    /// The history of each committed offset. Each entry has the value of `commits` at that time, and the
    /// offset.
    offsets: BTreeMap<Key, Vec<(usize, i64)>>,
    commits: usize,
    /// The offsets that were written with a topic id, each with that id.
    topic_ids: BTreeMap<Key, BTreeSet<(i64, TopicId)>>,
    /// For each OffsetFetch request, the value of `commits` when it was sent, and its `require_stable` flag.
    offset_fetches: BTreeMap<u64, (usize, bool)>,
    /// Owner of each partition, by group and generation.
    owners: BTreeMap<(Arc<str>, i32), BTreeMap<i32, Arc<str>>>,
    /// Number of classic groups that became consumer groups.
    pub(crate) upgrades: usize,
    /// Number of consumer groups that became classic groups.
    pub(crate) downgrades: usize,
    /// The value of `commits` at the last allowed loss. An offset is checked again only after its next
    /// commit.
    lost_at: Option<usize>,
    /// The numbers of the commits whose transactions ended after a loss that may have destroyed them.
    doubtful: BTreeSet<usize>,
    /// Generations up to this one may be used twice, because their records were lost.
    reused: i32,
}

impl Groups {
    /// Records a committed batch of `__consumer_offsets`. Returns the keys for which it commits an offset.
    pub(super) fn committed(&mut self, batch: &Batch) -> Vec<Key> {
        let mut written = Vec::new();
        let Payload::Records(metadata) = &*batch.payload else { return written };
        // Batches are committed again after a loss, but compaction may have removed records by then.
        let stored = batch.stored_offsets();
        for (at, (key, value)) in (batch.info.base_offset..).zip(metadata) {
            self.commits += 1;
            let (key, offset) = match Record::decode(key, value.as_deref()) {
                Ok(Some(Record::Offset { group, topic, partition, value })) => {
                    written.push((group.clone(), topic.clone(), partition));
                    ((group, topic, partition), value.offset)
                }
                // The topic was deleted or the offset expired. Later requests get -1.
                Ok(Some(Record::OffsetTombstone { group, topic, partition })) => {
                    ((group, topic, partition), -1)
                }
                // No group is deleted in a run, so a tombstone means a change of type.
                Ok(Some(record)) => {
                    self.upgrades += usize::from(matches!(record, Record::GroupTombstone { .. }));
                    self.downgrades +=
                        usize::from(matches!(record, Record::Consumer(_, ModernRecord::Epoch(None))));
                    continue;
                }
                _ => continue,
            };
            if stored.contains(&at) {
                self.offsets.entry(key).or_default().push((self.commits, offset));
            }
        }
        written
    }

    /// Records the topic ids in a batch of `__consumer_offsets`, which may be transactional.
    pub(super) fn note_topic_ids(&mut self, batch: &Batch) {
        let Payload::Records(records) = &*batch.payload else { return };
        for (key, value) in records {
            if let Ok(Some(Record::Offset { group, topic, partition, value })) =
                Record::decode(key, value.as_deref())
                && !value.topic_id.is_zero()
            {
                let ids = self.topic_ids.entry((group, topic, partition)).or_default();
                ids.insert((value.offset, value.topic_id));
            }
        }
    }

    /// Records an allowed loss in `__consumer_offsets`.
    pub(super) fn lost(&mut self) {
        self.lost_at = Some(self.commits);
        // The members may not have heard of the latest generation yet.
        self.reused = self.owners.keys().map(|(_, generation)| *generation).max().unwrap_or(0) + 1;
    }

    /// Records the offsets of a committed transaction. `is_broken` means that an allowed loss affected the
    /// transaction, so the offsets may be gone.
    pub(super) fn offsets_committed(&mut self, offsets: Vec<(Key, i64)>, is_broken: bool) {
        for (key, offset) in offsets {
            self.commits += 1;
            if is_broken && self.lost_at.is_some() {
                self.doubtful.insert(self.commits);
            }
            self.offsets.entry(key).or_default().push((self.commits, offset));
        }
    }

    pub(super) fn asked(&mut self, id: u64, stable: bool) {
        self.offset_fetches.insert(id, (self.commits, stable));
    }

    /// Checks a committed offset that a member received. It must be the latest one at the time of the
    /// request, or a newer one.
    ///
    /// A deposed coordinator that does not know of its successor may return an older offset, but only to a
    /// request without `require_stable`, or after an unclean election. An offset is hidden if it was
    /// committed for another id than `topic_id`, which the topic has now.
    pub(super) fn fetched(
        &mut self,
        id: u64,
        (group, topic, partition): (&Arc<str>, &Arc<str>, i32),
        topic_id: Option<TopicId>,
        offset: i64,
        sender: CoordinatorRole,
    ) -> Result<(), Violation> {
        let Some((asked, stable)) = self.offset_fetches.get(&id).copied() else { return Ok(()) };
        let key = (group.clone(), topic.clone(), partition);
        let history = self.offsets.get(&key).map_or(&[][..], Vec::as_slice);
        let knows_latest =
            sender == CoordinatorRole::Current || (stable && sender == CoordinatorRole::Replaced);
        let oldest = if knows_latest { history.iter().rposition(|(at, _)| *at <= asked) } else { None };
        if self.lost_at.is_some_and(|lost_at| oldest.is_none_or(|oldest| history[oldest].0 <= lost_at))
            || oldest.is_some_and(|oldest| self.doubtful.contains(&history[oldest].0))
        {
            return Ok(());
        }
        let allowed = &history[oldest.unwrap_or(0)..];
        let is_allowed = |offset: i64| allowed.iter().any(|(_, known)| *known == offset);
        let mut with_ids = self.topic_ids.get(&key).into_iter().flatten();
        let has_none = offset == -1
            && (oldest.is_none() || with_ids.any(|(old, id)| Some(*id) != topic_id && is_allowed(*old)));
        if !has_none && !is_allowed(offset) {
            let what = format!("{group} of {topic}-{partition} got offset {offset}; allowed are {allowed:?}");
            return violation("offsets-do-not-go-back", what);
        }
        Ok(())
    }

    pub(super) fn assigned(
        &mut self,
        (group, generation): (&Arc<str>, i32),
        member: &Arc<str>,
        partitions: &[i32],
    ) -> Result<(), Violation> {
        let owners = self.owners.entry((group.clone(), generation)).or_default();
        for partition in partitions {
            let owner = owners.entry(*partition).or_insert_with(|| member.clone());
            if owner != member && generation > self.reused {
                let what = format!(
                    "{group} in generation {generation}: partition {partition} belongs to both {owner} and {member}"
                );
                return violation("one-owner-per-generation", what);
            }
        }
        Ok(())
    }
}

impl Oracle {
    /// Returns the role of this broker for a group.
    pub(super) fn coordinator_role(&self, node: NodeId, group: &str) -> CoordinatorRole {
        let Some(topic) = self.image.topic(OFFSETS_TOPIC) else { return CoordinatorRole::Replaced };
        let partition = partition_for_key(group, topic.partition_count());
        let tp = TopicPartitionId { topic: topic.id, partition };
        let has_missed_election = self.partitions.get(&tp).is_some_and(|history| {
            let last = history.leaders.iter().rfind(|(_, leader)| **leader == node);
            last.is_some_and(|(epoch, _)| history.has_unclean_successor(*epoch))
        });
        if has_missed_election {
            CoordinatorRole::ReplacedUncleanly
        } else if self.image.partition_by_id(tp.topic, tp.partition).is_some_and(|it| it.leader == node) {
            CoordinatorRole::Current
        } else {
            CoordinatorRole::Replaced
        }
    }
}
