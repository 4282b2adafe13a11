//! Performs a cutover, which ends the mirroring of topics from a source cluster and makes them writable.
//!
//! `kafka-cluster-mirrors --stop` only puts the topics into the state `Stopping`. The *coordinating broker*
//! (the active one with the lowest id) then runs the steps below, and sends them as queries to the other
//! brokers. Each step can be repeated, even by another leader or by another coordinating broker.
//!
//! 1. The leaders report their end offsets. A *planned* cutover is preceded by a
//!    [drain](ottla_mirror_core::drain), which confirmed that everything was copied and stored the end
//!    offsets. If a log has become shorter since, the cutover is canceled, so that the records are copied
//!    again.
//! 2. The leaders write their *cutover markers*: abort markers that end the transactions which the source
//!    left open, and reset the producer ids that both clusters may have issued. They then wait until their
//!    logs are replicated and fsynced.
//! 3. The group coordinators lower the committed offsets that are beyond the mirrored records, because these
//!    groups would otherwise skip the first new records.
//! 4. The controller makes the topics writable.
//!
//! The leaders' part of the drain, `compare_end_offsets`, is here too. All code belongs to [`MirrorLink`],
//! the state of one mirror on this broker.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ottla_client::OffsetSpec;
use ottla_mirror_core::{
    Action, Note, Status,
    cutover::{DrainCheck, SealedTopics},
};
use ottla_mirror_state::{
    MirrorChange,
    stored::{self, MirroredTopic},
};
use ottla_replica_manager::PendingAck;
use ottla_service::block_in_place;
use ottla_types::{Backoff, MirrorState, Offset, TopicPartition};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    link::{LedPartition, MirrorLink},
    requests::MAX_PARTITIONS,
    source::SourceMetadata,
};

/// Backoff before the steps are repeated.
const RETRY: Backoff = Backoff::from_millis(20, 1_000);
/// Maximum number of topics in one round of the steps. Longer lists are split.
const MAX_TOPICS: usize = 1_000;
/// Timeout for fsyncs and for replication to the followers. A slower partition is reported as incomplete.
pub(crate) const DURABILITY_TIMEOUT: Duration = Duration::from_secs(5);

impl MirrorLink {
    /// Repeats the steps while any topic is stopping, and otherwise waits for a change of the configs, which
    /// store the topics' states. Only the coordinating broker performs the steps.
    pub(crate) async fn finish_cutovers(self: Arc<Self>) {
        let mut images = self.context.image.watch();
        loop {
            let configs = images.get().configs.clone();
            let mut backoff = RETRY;
            let mut last_error = None;
            while self.topics().iter().any(|topic| topic.state == MirrorState::Stopping) {
                // Run the steps, and log an error only if it differs from the previous one.
                if self.is_coordinating_broker()
                    && let Err(text) = Box::pin(self.finish_ready_topics()).await
                    && last_error.replace(text.clone()) != last_error
                {
                    warn!("The cutover of the mirror {} is waiting: {text}", self.name);
                }
                sleep(backoff.next_wait()).await;
            }
            images.until(|image| !Arc::ptr_eq(&configs, &image.configs)).await;
        }
    }

    /// Makes those topics writable whose leaders are all ready.
    async fn finish_ready_topics(&self) -> Result<(), String> {
        let mut topics = self.topics();
        topics.retain(|topic| topic.state == MirrorState::Stopping);
        let mut outcome = Ok(());
        for topics in topics.chunks(MAX_TOPICS) {
            outcome = outcome.and(self.run_cutover_steps(topics).await);
        }
        outcome
    }

    /// Performs the steps once for these topics. Topics whose leaders are not ready remain stopping.
    async fn run_cutover_steps(&self, topics: &[MirroredTopic]) -> Result<(), String> {
        // Step 1. `merge_other_brokers` sends the action to the other brokers, and merges their reports into
        // ours.
        let DrainCheck { shortened, intact } = DrainCheck::from_responses(
            topics,
            &self.merge_other_brokers(self.partition_report(), Action::Describe).await,
        );
        for (topic, epoch) in &shortened {
            self.alter(MirrorChange::Cancel(topic.clone(), *epoch)).await?;
            warn!(
                "The mirror {} copies {topic} again, because this cluster has lost records during the \
                 planned cutover. Repeat --stop --drain, unless it is still running",
                self.name
            );
        }
        // Step 2, on this broker and on the others at the same time.
        let others =
            self.merge_other_brokers(self.empty_report(), Action::WriteCutoverMarkers(intact.clone()));
        let (own, mut responses) = tokio::join!(self.write_cutover_markers(&intact), others);
        responses.merge(own);
        let mut sealed = SealedTopics::from_responses(topics, &responses);
        // Step 3.
        for ends in std::mem::take(&mut sealed.ends).chunks(MAX_PARTITIONS) {
            let own = self.lower_offsets(ends).await;
            sealed.on_offsets_lowered(
                &self.merge_other_brokers(own, Action::LowerOffsets(ends.to_vec())).await,
            )?;
        }
        // Step 4.
        for topics in sealed.ready.chunks(MAX_PARTITIONS) {
            self.alter(MirrorChange::Finish(topics.to_vec())).await?;
            info!(
                "The mirror {} has made topics writable: {}, such as {}",
                self.name,
                topics.len(),
                topics[0].0
            );
        }
        responses.notes.pop_first().map_or(Ok(()), |note| Err(note.text))
    }

    /// Writes the cutover markers to the partitions of these stopping topics that this broker leads.
    pub(crate) async fn write_cutover_markers(&self, names: &BTreeSet<String>) -> Status {
        let old_ids = stored::old_producer_ids(&self.context.image.get());
        let mut topics = self.topics();
        topics.retain(|topic| topic.state == MirrorState::Stopping && names.contains(&*topic.topic.name));
        let write_markers = |topic: &MirroredTopic, led: Arc<LedPartition>| {
            let name = led.replica.name();
            // Write nothing to a log that lacks drained records, because its transactions may only look open.
            let view =
                Some(led.replica.view()).filter(|it| !topic.lacks_drained(name.partition, it.log_end))?;
            let mut aborted = |first, producer| {
                warn!(
                    "The cutover has aborted the transaction of producer {producer} in {name}, from offset \
                     {first} on"
                );
                led.aborted.lock().push((first, producer));
            };
            led.replica.write_cutover_markers(old_ids, &mut aborted).ok()?;
            Some((name.clone(), led.replica.make_mirrored_log_durable(view.leader_epoch)?))
        };
        let pending_acks = block_in_place(|| {
            topics
                .iter()
                .flat_map(|topic| {
                    self.led_partitions_of(topic).into_iter().filter_map(|led| write_markers(topic, led))
                })
                .collect()
        });
        self.await_durable(pending_acks).await
    }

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
        let pending_acks = pending_acks.collect();
        let mut report = self.await_durable(pending_acks).await;
        report.notes.extend(disagreement.map(Note::error));
        Ok(report)
    }

    /// Waits for two acknowledgements per partition, one for replication and one for the leader's fsync.
    /// Returns a report in which a partition is complete if both have succeeded.
    async fn await_durable(&self, pending_acks: Vec<(TopicPartition, [PendingAck; 2])>) -> Status {
        let (partitions, pending_acks): (Vec<_>, Vec<_>) = pending_acks.into_iter().unzip();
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
        report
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
        for topic in self.topics().iter().filter(|topic| is_wanted(topic.state)) {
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
