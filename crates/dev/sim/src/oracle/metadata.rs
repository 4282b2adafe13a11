//! Checks of the metadata log: all nodes commit the same records, and every partition stays in a valid state.

use std::sync::Arc;

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_metadata::{Image, MetadataEntry, Partition};
use ottla_types::{NodeId, Offset, TopicId, TopicPartitionId};

use super::{
    Disks, Oracle, Violation,
    partition::PartitionHistory,
    unclean::{abandons, is_reverted_uncleanly},
    violation,
};
use crate::quorum::MetadataBatch;

impl Oracle {
    /// Checks a batch that `node` treats as committed.
    pub(super) fn check_metadata_batch(
        &mut self,
        node: NodeId,
        batch: &Arc<MetadataBatch>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let end = self.metadata.last().map_or(0, |last| last.next);
        if batch.base > end {
            return violation(
                "metadata-equal",
                format!("node {node} has records at {}, committed are {end}", batch.base),
            );
        }
        if batch.base < end {
            let at = self.metadata.partition_point(|known| known.base < batch.base);
            let known = &self.metadata[at];
            let same =
                known.base == batch.base && known.epoch == batch.epoch && known.metadata == batch.metadata;
            if !same {
                let what = format!(
                    "node {node} has {:?} of epoch {} at {}, committed is {:?} of epoch {}",
                    batch.metadata, batch.epoch, batch.base, known.metadata, known.epoch
                );
                return violation("metadata-equal", what);
            }
            return Ok(());
        }
        self.metadata.push(Arc::clone(batch));
        // The invariants hold after a complete batch, but not necessarily between its records.
        let before = self.image.clone();
        batch.metadata.iter().for_each(|entry| self.image.apply(entry));
        self.topics.committed(batch);
        if self.variant.mirrors {
            self.note_writable_epochs();
        }
        self.check_partitions(&before, &batch.metadata)?;
        let tps: Vec<_> = touched(&self.image, &batch.metadata).into_iter().map(|(tp, _)| tp).collect();
        self.check_moves(&before, &tps)?;
        self.note_minimums(&before);
        self.note_removed(&before, &tps);
        self.note_elections(&before, &tps, disks);
        self.check_registrations(&batch.metadata, disks)?;
        self.check_joins(&before, &batch.metadata, disks)
    }

    fn check_partitions(&self, before: &Image, metadata: &[MetadataEntry]) -> Result<(), Violation> {
        for (tp, after) in touched(&self.image, metadata) {
            let text = || format!("{tp:?}: {after:?}");
            let mut isr = after.isr.clone();
            isr.sort_unstable();
            isr.dedup();
            if isr.len() != after.isr.len() || isr.iter().any(|member| !after.is_replica(*member)) {
                return violation("isr-within-replicas", text());
            }
            if after.has_leader() && !after.is_in_sync(after.leader) {
                return violation("leader-in-isr", text());
            }
            if after.elr.iter().any(|member| after.is_in_sync(*member)) {
                return violation("not-both-eligible-and-in-sync", text());
            }
            if after.replicas.is_empty() {
                return violation("has-replicas", text());
            }
            let Some(old) = before.partition_by_id(tp.topic, tp.partition) else { continue };
            let from = || format!("{tp:?}: from {old:?} to {after:?}");
            if after.partition_epoch <= old.partition_epoch || after.leader_epoch < old.leader_epoch {
                return violation("epochs-rise", from());
            }
            if after.leader != old.leader && after.leader_epoch == old.leader_epoch {
                return violation("epochs-rise", from());
            }
            if abandons(old, after, metadata) {
                return violation("has-eligible-replica", from());
            }
            let unfit = |node: &NodeId| !self.image.broker(*node).is_some_and(|broker| broker.is_active());
            let new_leader = after.has_leader() && after.leader_epoch != old.leader_epoch;
            // A mirror bumps the leader epoch even if the leader is shutting down.
            let is_raised = self.is_mirrored(tp) && after.leader == old.leader;
            if new_leader && !is_raised && unfit(&after.leader) {
                return violation("leader-is-active", from());
            }
            let joined = after.isr.iter().find(|member| !old.is_in_sync(**member) && unfit(member));
            if let Some(joined) = joined
                && !is_reverted_uncleanly(old, after)
            {
                return violation("in-sync-are-active", format!("{joined} is fenced or leaving; {}", from()));
            }
        }
        Ok(())
    }

    /// Checks that a broker that registers again has all committed records, or is no longer in sync.
    fn check_registrations(
        &mut self,
        metadata: &[MetadataEntry],
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        for entry in metadata {
            let Some(MetadataRecord::RegisterBroker(record)) = entry.record() else { continue };
            let node = record.broker_id;
            // A late registration from a process that has since exited cannot have reported the losses that
            // came after it.
            let running = disks.0.get(&node).and_then(|node| node.broker.as_ref());
            if running.is_some_and(|broker| broker.incarnation == record.incarnation_id) {
                self.nodes_with_unreported_loss.remove(&node);
            }
            for topic in self.image.topics.iter() {
                for (partition, _) in topic.iter().filter(|(_, it)| it.is_in_sync(node)) {
                    let tp = TopicPartitionId { topic: topic.id, partition };
                    self.check_has_committed(node, tp, (0, Offset::MAX), disks)?;
                }
            }
        }
        Ok(())
    }

    /// Checks that each new member of an ISR has all committed records.
    fn check_joins(
        &self,
        before: &Image,
        metadata: &[MetadataEntry],
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        for (tp, after) in touched(&self.image, metadata) {
            let Some(old) = before.partition_by_id(tp.topic, tp.partition) else { continue };
            for member in after.isr.iter().filter(|member| !old.is_in_sync(**member)) {
                self.check_has_committed(*member, tp, (0, Offset::MAX), disks)?;
                // The controller may add a broker to the ISR whose process has since exited and whose log has
                // since been changed. That log is checked when the restarted broker becomes leader or joins
                // the ISR.
                let is_hit =
                    |it: &PartitionHistory| (0..it.end()).any(|at| it.durability.is_hit(*member, at));
                if !(self.nodes_with_unreported_loss.contains(member)
                    && self.partitions.get(&tp).is_some_and(is_hit))
                {
                    self.keeps_last_values(*member, tp, disks)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the partitions that the records change, each in its new state.
fn touched<'a>(image: &'a Image, metadata: &[MetadataEntry]) -> Vec<(TopicPartitionId, &'a Partition)> {
    let mut touched = Vec::new();
    for entry in metadata {
        let (topic, partition) = match entry.record() {
            Some(MetadataRecord::Partition(record)) => (record.topic_id, record.partition_id),
            Some(MetadataRecord::PartitionChange(record)) => (record.topic_id, record.partition_id),
            _ => continue,
        };
        let tp = TopicPartitionId { topic: TopicId(topic), partition };
        if let Some(after) = image.partition_by_id(tp.topic, partition) {
            touched.push((tp, &**after));
        }
    }
    touched.sort_by_key(|(tp, _)| *tp);
    touched.dedup_by_key(|(tp, _)| *tp);
    touched
}
