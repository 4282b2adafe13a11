//! Watches the source for records that no fetcher copies, such as those of forgotten producers.

use std::sync::Arc;

use ottla_client::Spec;
use ottla_mirror_core::{Note, Status};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_types::{FirstFew, MirrorState, NodeId, TopicPartition, millis};
use tokio::time::sleep;
use tracing::warn;

use crate::{link::Link, source::SourceView};

/// Longest time in milliseconds between two looks at the ends of paused and stopped topics.
const WATCH_MS: i64 = 5_000;
const MISSING: &str = "the source has records in a partition that was never copied, or deleted here. Move \
                       its producers to this cluster. If you need none of these records, add it to topics.exclude";

impl Link {
    /// Watches the partitions without a fetcher. After a switch, growth shows a forgotten producer.
    pub(crate) async fn watch_ends(self: Arc<Self>) {
        let mut reported = 0;
        loop {
            let mut view = self.connected().await;
            // Only current metadata shows that the source has become a copy of this cluster.
            if self.topics().iter().any(|topic| topic.state == MirrorState::Stopped) {
                view = self.refresh().await.unwrap_or(view);
            }
            if !self.source_ends(&view, |state| state != MirrorState::Mirroring).await.is_empty() {
                let mut grown = FirstFew::default();
                for (topic, state, index, status) in self.logs().partitions() {
                    if state == MirrorState::Stopped && status.is_some_and(|it| it.lag > Some(0)) {
                        grown.push(format_args!("{topic}-{index}"));
                    }
                }
                if std::mem::replace(&mut reported, grown.count()) < reported {
                    warn!(
                        "The source of the mirror {} has records that the switch has left behind: {grown}. Move \
                         its remaining producers to this cluster",
                        self.name
                    );
                }
            }
            Box::pin(self.watch_missing(&view)).await;
            sleep(millis(view.source.settings.offsets_ms.min(WATCH_MS))).await;
        }
    }

    /// Notes the topics that have records in partitions which can no longer join.
    async fn watch_missing(&self, view: &SourceView) {
        let mut report = Status::default();
        let missing = if self.is_first_broker() { self.missing_partitions(view) } else { Vec::new() };
        let starts = view.source.client.offsets_at(missing.clone(), Spec::EARLIEST).await;
        for (at, end) in view.source.client.offsets_at(missing, Spec::LATEST).await {
            let note = Note::of_topic(&at.topic, MISSING);
            let has_records = match (starts.get(&at), end) {
                (Some(Ok(start)), Ok(end)) => *start < end,
                // An election at the source must not interrupt the alert.
                _ => self.missing_report.lock().notes.contains(&note),
            };
            report.notes.extend(has_records.then_some(note));
        }
        self.keep(&self.missing_report, &report);
    }

    /// Returns those partitions, with their leaders at the source.
    fn missing_partitions(&self, view: &SourceView) -> Vec<(TopicPartition, NodeId)> {
        let is_stopped = self.is_stopped();
        let mut missing = Vec::new();
        for (name, theirs) in &view.topics {
            if let Some(count) = self.final_partition_count(name, is_stopped)
                && view.source.settings.selects_topic(name)
            {
                for (index, (leader, _)) in theirs.leaders.range(count..) {
                    missing.push((TopicPartition::new(name.as_str(), *index), *leader));
                }
            }
        }
        missing
    }

    /// Returns the number of a topic's partitions here, if a switch keeps further ones from joining.
    fn final_partition_count(&self, name: &str, is_stopped: bool) -> Option<i32> {
        let image = self.parts.image.get();
        match MirroredTopic::find(&image, &self.name, name) {
            Some(copy) => (copy.state == MirrorState::Stopped).then(|| copy.topic.partition_count()),
            None => (is_stopped && image.topic(name).is_none()).then_some(0),
        }
    }

    /// Returns the notes about missing partitions. A new start of a topic ends its note at once.
    pub(crate) fn missing_notes(&self) -> Status {
        let is_stopped = self.is_stopped();
        let mut report = self.missing_report.lock().clone();
        report.retain_topics(&|name| self.final_partition_count(name, is_stopped).is_some());
        report
    }
}
