//! Checks of the metadata log: all nodes commit the same records, and every partition stays in a valid state.

use std::sync::Arc;

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_metadata::{Fact, Image, Partition};
use ottla_types::{NodeId, Offset, TopicId, TopicPartitionId};

use super::{
    Disks, Oracle, Violation,
    partition::History,
    unclean::{abandons, is_reverted_uncleanly},
    wrong,
};
use crate::quorum::FactBatch;

impl Oracle {
    /// Checks a batch that `node` treats as committed.
    pub(super) fn fact(
        &mut self,
        node: NodeId,
        batch: &Arc<FactBatch>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let end = self.facts.last().map_or(0, |last| last.next);
        if batch.base > end {
            return wrong(
                "metadata-equal",
                format!("node {node} has records at {}, committed are {end}", batch.base),
            );
        }
        if batch.base < end {
            let at = self.facts.partition_point(|known| known.base < batch.base);
            let known = &self.facts[at];
            let same = known.base == batch.base && known.epoch == batch.epoch && known.facts == batch.facts;
            if !same {
                let what = format!(
                    "node {node} has {:?} of epoch {} at {}, committed is {:?} of epoch {}",
                    batch.facts, batch.epoch, batch.base, known.facts, known.epoch
                );
                return wrong("metadata-equal", what);
            }
            return Ok(());
        }
        self.facts.push(Arc::clone(batch));
        // The invariants hold after a complete batch, but not necessarily between its records.
        let before = self.image.clone();
        batch.facts.iter().for_each(|fact| self.image.apply(fact));
        self.topics.committed(batch);
        if self.variant.mirrors {
            self.note_writable_epochs();
        }
        self.check_partitions(&before, &batch.facts)?;
        let tps: Vec<_> = touched(&self.image, &batch.facts).into_iter().map(|(tp, _)| tp).collect();
        self.check_moves(&before, &tps)?;
        self.note_minimums(&before);
        self.note_removed(&before, &tps);
        self.note_elections(&before, &tps, disks);
        self.check_registrations(&batch.facts, disks)?;
        self.check_joins(&before, &batch.facts, disks)
    }

    fn check_partitions(&self, before: &Image, facts: &[Fact]) -> Result<(), Violation> {
        for (tp, after) in touched(&self.image, facts) {
            let text = || format!("{tp:?}: {after:?}");
            let mut isr = after.isr.clone();
            isr.sort_unstable();
            isr.dedup();
            if isr.len() != after.isr.len() || isr.iter().any(|member| !after.is_replica(*member)) {
                return wrong("isr-within-replicas", text());
            }
            if after.has_leader() && !after.is_in_sync(after.leader) {
                return wrong("leader-in-isr", text());
            }
            if after.elr.iter().any(|member| after.is_in_sync(*member)) {
                return wrong("not-both-eligible-and-in-sync", text());
            }
            if after.replicas.is_empty() {
                return wrong("has-replicas", text());
            }
            let Some(old) = before.partition_by_id(tp.topic, tp.partition) else { continue };
            let from = || format!("{tp:?}: from {old:?} to {after:?}");
            if after.partition_epoch <= old.partition_epoch || after.leader_epoch < old.leader_epoch {
                return wrong("epochs-rise", from());
            }
            if after.leader != old.leader && after.leader_epoch == old.leader_epoch {
                return wrong("epochs-rise", from());
            }
            if abandons(old, after, facts) {
                return wrong("has-eligible-replica", from());
            }
            let unfit = |node: &NodeId| !self.image.broker(*node).is_some_and(|broker| broker.is_active());
            let new_leader = after.has_leader() && after.leader_epoch != old.leader_epoch;
            // A mirror bumps the leader epoch even if the leader is shutting down.
            let is_raised = self.is_mirrored(tp) && after.leader == old.leader;
            if new_leader && !is_raised && unfit(&after.leader) {
                return wrong("leader-is-active", from());
            }
            let joined = after.isr.iter().find(|member| !old.is_in_sync(**member) && unfit(member));
            if let Some(joined) = joined
                && !is_reverted_uncleanly(old, after)
            {
                return wrong("in-sync-are-active", format!("{joined} is fenced or leaving; {}", from()));
            }
        }
        Ok(())
    }

    /// Checks that a broker that registers again has all committed records, or is no longer in sync.
    fn check_registrations(&mut self, facts: &[Fact], disks: &Disks<'_>) -> Result<(), Violation> {
        for fact in facts {
            let Some(MetadataRecord::RegisterBroker(record)) = fact.record() else { continue };
            let node = record.broker_id;
            // A late registration from a process that has since exited cannot have reported the losses that
            // came after it.
            let running = disks.0.get(&node).and_then(|node| node.broker.as_ref());
            if running.is_some_and(|broker| broker.incarnation == record.incarnation_id) {
                self.damaged.remove(&node);
            }
            for topic in self.image.topics.iter() {
                for (partition, _) in topic.iter().filter(|(_, it)| it.is_in_sync(node)) {
                    let tp = TopicPartitionId { topic: topic.id, partition };
                    self.has_all(node, tp, (0, Offset::MAX), disks)?;
                }
            }
        }
        Ok(())
    }

    /// Checks that each new member of an ISR has all committed records.
    fn check_joins(&self, before: &Image, facts: &[Fact], disks: &Disks<'_>) -> Result<(), Violation> {
        for (tp, after) in touched(&self.image, facts) {
            let Some(old) = before.partition_by_id(tp.topic, tp.partition) else { continue };
            for member in after.isr.iter().filter(|member| !old.is_in_sync(**member)) {
                self.has_all(*member, tp, (0, Offset::MAX), disks)?;
                // The controller may add a broker to the ISR whose process has since exited and whose log has
                // since been changed. That log is checked when the restarted broker becomes leader or joins
                // the ISR.
                let is_hit = |it: &History| (0..it.end()).any(|at| it.durability.is_hit(*member, at));
                if !(self.damaged.contains(member) && self.partitions.get(&tp).is_some_and(is_hit)) {
                    self.keeps_last_values(*member, tp, disks)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the partitions that the records change, each in its new state.
fn touched<'a>(image: &'a Image, facts: &[Fact]) -> Vec<(TopicPartitionId, &'a Partition)> {
    let mut touched = Vec::new();
    for fact in facts {
        let (topic, partition) = match fact.record() {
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
