//! Watches a mirror's source cluster for records that are not copied, and warns the operator about them.
//!
//! A *cutover* stops the mirroring of a topic and makes it writable here. A producer that was not moved to
//! this cluster then keeps writing to the source, and no fetcher notices. A task on each broker therefore
//! polls the source for two cases:
//!
//! - A partition that this broker leads has grown at the source, although its topic is stopped. This is
//!   logged, and shows as the partition's lag.
//! - The source has records in a *missing* partition, which was never copied and will not be,
//!   because the mirroring has stopped. Only the coordinating broker (the active one with the lowest id)
//!   checks this, and adds a [`Note`] to the mirror's status.

use std::sync::Arc;

use ottla_client::OffsetSpec;
use ottla_config::mirror::TopicMirror;
use ottla_mirror_core::{Note, Status};
use ottla_mirror_state::{EPOCH_GAP, stored::MirroredTopic};
use ottla_types::{FirstFew, MirrorState, NodeId, TopicPartition, millis};
use tokio::time::sleep;
use tracing::warn;

use crate::{link::MirrorLink, source::SourceMetadata};

/// Maximum time in milliseconds between two polls of the source's end offsets for paused and stopped topics.
const WATCH_MS: i64 = 5_000;
const MISSING: &str = "the source has records in a partition that was never copied, or deleted here. Move \
                       its producers to this cluster. If you need none of these records, add it to topics.exclude";

impl MirrorLink {
    /// Polls the source's end offsets of the partitions without a fetcher. If they grow after a cutover, a
    /// producer still writes to the source.
    pub(crate) async fn watch_ends(self: Arc<Self>) {
        let mut reported = 0;
        loop {
            let mut source_metadata = self.wait_for_source_metadata().await;
            // If the source has begun to mirror this cluster (a failback), it grows by our own records, which
            // is no reason to warn. Only current metadata shows that, so refresh it.
            if self.topics().iter().any(|topic| topic.state == MirrorState::Stopped) {
                source_metadata = self.refresh().await.unwrap_or(source_metadata);
            }
            // Fetch the source's end offsets of the topics that are not mirroring, which updates their lag.
            if !self.source_ends(&source_metadata, |state| state != MirrorState::Mirroring).await.is_empty() {
                let mut grown = FirstFew::default();
                for (topic, state, index, status) in self.partition_report().partitions() {
                    if state == MirrorState::Stopped && status.is_some_and(|it| it.lag > Some(0)) {
                        grown.push(format_args!("{topic}-{index}"));
                    }
                }
                // Warn only if more partitions have grown than at the previous poll.
                if std::mem::replace(&mut reported, grown.count()) < reported {
                    warn!(
                        "The source of the mirror {} has records that the cutover has left behind: {grown}. \
                         Move its remaining producers to this cluster",
                        self.name
                    );
                }
            }
            Box::pin(self.watch_missing(&source_metadata)).await;
            sleep(millis(source_metadata.source.settings.offsets_ms.min(WATCH_MS))).await;
        }
    }

    /// Reports the topics that have records in source partitions which will never be mirrored.
    async fn watch_missing(&self, source_metadata: &SourceMetadata) {
        let mut report = Status::default();
        let missing =
            if self.is_coordinating_broker() { self.missing_partitions(source_metadata) } else { Vec::new() };
        let starts = source_metadata.source.client.offsets_at(missing.clone(), OffsetSpec::EARLIEST).await;
        for (partition, end) in source_metadata.source.client.offsets_at(missing, OffsetSpec::LATEST).await {
            let note = Note::of_topic(&partition.topic, MISSING);
            let has_records = match (starts.get(&partition), end) {
                (Some(Ok(start)), Ok(end)) => *start < end,
                // Keep the previous result, so that an election at the source does not interrupt the alert.
                _ => self.missing_report.lock().notes.contains(&note),
            };
            report.notes.extend(has_records.then_some(note));
        }
        self.store_report(&self.missing_report, &report);
    }

    /// Returns the source partitions that will never be mirrored, with their leaders.
    fn missing_partitions(&self, source_metadata: &SourceMetadata) -> Vec<(TopicPartition, NodeId)> {
        let is_stopped = self.is_stopped();
        let image = self.context.image.get();
        let mut missing = Vec::new();
        for (name, source_topic) in &source_metadata.topics {
            // After a failback, the source mirrors our new topics, which gives them high leader epochs there.
            let is_ours = source_topic.leaders.values().any(|(_, epoch)| *epoch >= EPOCH_GAP)
                && image.topic(name).is_some()
                && TopicMirror::of(image.topic_config(name)).is_none();
            if let Some(count) = self.final_partition_count(name, is_stopped)
                && !is_ours
                && source_metadata.source.settings.selects_topic(name)
            {
                for (index, (leader, _)) in source_topic.leaders.range(count..) {
                    missing.push((TopicPartition::new(name.as_str(), *index), *leader));
                }
            }
        }
        missing
    }

    /// Returns the local number of a topic's partitions, if a cutover prevents further ones from being
    /// mirrored.
    fn final_partition_count(&self, name: &str, is_stopped: bool) -> Option<i32> {
        let image = self.context.image.get();
        match MirroredTopic::find(&image, &self.name, name) {
            Some(mirrored) => {
                (mirrored.state == MirrorState::Stopped).then(|| mirrored.topic.partition_count())
            }
            None => (is_stopped && TopicMirror::of(image.topic_config(name)).is_none()).then_some(0),
        }
    }

    /// Returns the notes about missing partitions. A topic's note disappears as soon as the topic is mirrored
    /// again.
    pub(crate) fn missing_notes(&self) -> Status {
        let is_stopped = self.is_stopped();
        let mut report = self.missing_report.lock().clone();
        report.retain_topics(&|name| self.final_partition_count(name, is_stopped).is_some());
        report
    }
}
