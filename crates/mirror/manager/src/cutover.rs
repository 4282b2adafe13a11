//! The leaders' part of a planned cutover: compares their logs with the end offsets of a mirror's source.
//!
//! The tool repeats this comparison until it finds everything copied (the [drain](ottla_mirror_core::drain)),
//! and once more after the cutover. The cutover itself is one change of the metadata.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_client::OffsetSpec;
use ottla_mirror_core::{Note, Status};
use ottla_replica_manager::PendingAck;
use ottla_types::{MirrorState, Offset};

use crate::{
    link::{LedPartition, MirrorLink},
    source::SourceMetadata,
};

/// Timeout for fsyncs and for replication to the followers. A slower partition is reported as incomplete.
pub(crate) const DURABILITY_TIMEOUT: Duration = Duration::from_secs(5);

impl MirrorLink {
    /// Compares the partitions that this broker leads with the source's current end offsets. A partition is
    /// reported as complete if it has reached its end offset, and is replicated and fsynced. The report has
    /// an error if the source's brokers disagree about their leaders, because the end offsets may then be
    /// stale.
    pub(crate) async fn compare_end_offsets(&self) -> Result<Status, String> {
        let source_metadata = self.refresh().await?;
        // `|_| true` selects the topics in every mirror state.
        let ends = self.source_ends(&source_metadata, |_| true).await;
        let topics = ends.iter().map(|(led, _)| led.replica.name().topic.clone()).collect();
        let disagreement = Box::pin(source_metadata.confirm(&topics)).await.err();
        let pending_acks = ends.into_iter().filter_map(|(led, end)| {
            let local = Some(led.replica.view()).filter(|it| it.leads_mirror && it.log_end == end)?;
            Some((led.replica.name().clone(), led.replica.make_mirrored_log_durable(local.leader_epoch)?))
        });
        // Each partition has two acknowledgements, one for replication and one for the leader's fsync.
        let (partitions, pending_acks): (Vec<_>, Vec<_>) = pending_acks.unzip();
        let codes = PendingAck::wait_all(pending_acks.as_flattened(), DURABILITY_TIMEOUT).await;
        let mut report = self.partition_report();
        for (topic_partition, codes) in partitions.iter().zip(codes.chunks(2)) {
            let topic = report.topics.get_mut(&*topic_partition.topic);
            if let Some(Some(status)) =
                topic.and_then(|it| it.partitions.get_mut(topic_partition.partition as usize))
            {
                status.is_complete = codes.iter().all(|code| code.is_ok());
            }
        }
        report.notes.extend(disagreement.map(Note::error));
        Ok(report)
    }

    /// Requests the source's end offsets of the partitions that this broker leads, and records them in their
    /// progress.
    pub(crate) async fn source_ends(
        &self,
        source_metadata: &SourceMetadata,
        is_wanted: fn(MirrorState) -> bool,
    ) -> Vec<(Arc<LedPartition>, Offset)> {
        let mut partitions = BTreeMap::new();
        let mut leaders = Vec::new();
        for topic in self.topics().iter().filter(|topic| is_wanted(topic.state) && !self.is_excluded(topic)) {
            let Some(source_topic) = source_metadata
                .topics
                .get(&*topic.topic.name)
                .filter(|it| !topic.is_different_source_topic(it.id))
            else {
                continue;
            };
            for led in self.led_partitions_of(topic) {
                let topic_partition = led.replica.name().clone();
                // After a cutover, the source may mirror this topic back from us (a failback). It then
                // reaches the leader epoch of our own writes, and its new records are ours, so its end offset
                // is ignored.
                if let Some(&(leader, epoch)) = source_topic.leaders.get(&topic_partition.partition)
                    && topic.own_epoch.is_none_or(|own| epoch < own)
                {
                    leaders.push((topic_partition.clone(), leader));
                    partitions.insert(topic_partition, led);
                }
            }
        }
        let mut ends = Vec::new();
        for (topic_partition, end) in
            source_metadata.source.client.offsets_at(leaders, OffsetSpec::LATEST).await
        {
            match (partitions.remove(&topic_partition), end) {
                (Some(led), Ok(end)) => {
                    led.progress.lock().record_source_end(end, self.context.clock.wall());
                    ends.push((led, end));
                }
                _ => self.refresh_requested.notify_one(),
            }
        }
        ends
    }
}
