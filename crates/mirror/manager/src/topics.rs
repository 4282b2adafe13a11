//! Copies the ACLs, topics, partitions and configs of a mirror's source cluster. Other modules copy the
//! records.
//!
//! The coordinating broker (the active one with the lowest id) periodically compares the source with the
//! local metadata, and sends the differences to the controller. One run has these steps:
//!
//! 1. Select the source's topics that are already mirrored, or that match the mirror's settings and do not
//!    exist here.
//! 2. Copy the ACLs. A topic is not created without its ACLs, because it would be readable.
//! 3. Fetch the topics' configs from the source, and the status of each partition from its local leader.
//! 4. Create the new topics, and update the configs and partition counts of the others. An update also stores
//!    when a compacted or formerly writable topic was last caught up (`complete_at`).
//!
//! Whatever cannot be copied becomes a [`Note`] in the mirror's status.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use ottla_config::{TopicConfig, mirror::TopicMirror};
use ottla_metadata::Image;
use ottla_mirror_core::{
    Action, Note, Status, TopicStatus, compare,
    topics::{CopiedConfigs, Replication},
};
use ottla_mirror_state::{MirrorChange, MirrorTopicSpec, stored::MirroredTopic};
use ottla_types::{Millis, MirrorState, Offset, millis};
use tokio::time::sleep;

use crate::{link::MirrorLink, source::SourceMetadata};

/// Maximum number of concurrent topic changes that are sent to the controller.
const MAX_CONCURRENT_CHANGES: usize = 32;
/// Time between two checks whether this broker must take over the copying of topics.
const STANDBY: Duration = Duration::from_secs(1);
/// How many times per `delete.retention.ms` the metadata records when a compacted topic was last caught up.
const STEPS_PER_RETENTION: i64 = 8;
/// Minimum time in milliseconds between two such updates.
const MIN_STEP_MS: i64 = 5_000;

/// Returns the progress of all partitions, if the metadata has none, or if a compacted topic's is too old. A
/// new leader needs it to tell whether the source may have removed a tombstone that was not copied.
fn progress_to_store(
    topic: &MirroredTopic,
    config: &TopicConfig,
    leaders: &TopicStatus,
) -> Option<Vec<(Offset, i64)>> {
    let reached = leaders.complete_at()?;
    let step = (config.delete_retention_ms / STEPS_PER_RETENTION).max(MIN_STEP_MS);
    let earliest = Millis(reached.iter().map(|(_, time)| *time).min()?);
    let is_old = |stored| config.cleanup_compact && earliest.since(stored) > step;
    let is_due =
        (0..).zip(&reached).any(|(index, (end, _))| topic.complete_at(index, *end).is_none_or(is_old));
    is_due.then_some(reached)
}

impl MirrorLink {
    pub(crate) async fn follow_topics(self: Arc<Self>) {
        loop {
            let interval = millis(self.wait_for_source_metadata().await.source.settings.topics_ms);
            if self.is_coordinating_broker() && !self.is_stopped() {
                Box::pin(self.copy_topics()).await;
                sleep(interval).await;
            } else {
                self.store_report(&self.topics_report, &Status::default());
                sleep(STANDBY).await;
            }
        }
    }

    /// Copies topics, configs and ACLs once. Returns the resulting topics, and a note for everything that was
    /// left out.
    pub(crate) async fn copy_topics(&self) -> Status {
        let _guard = self.topics_lock.lock().await;
        let mut report = self.empty_report();
        if let Err(text) = Box::pin(self.try_copy_topics(&mut report)).await {
            report.notes.insert(Note::error(text));
        }
        self.store_report(&self.topics_report, &report);
        report.merge(self.partition_report());
        report
    }

    async fn try_copy_topics(&self, report: &mut Status) -> Result<(), String> {
        let source_metadata = self.refresh().await?;
        let mut names = self.select_topics(&source_metadata, report);
        if self.is_stopped() {
            return Ok(());
        }
        Box::pin(self.copy_access(&source_metadata, &mut names, report)).await;
        let configs = source_metadata.source.configs(&names).await?;
        report.notes.extend(source_metadata.source.warnings());
        let logs = self.merge_other_brokers(self.partition_report(), Action::Describe).await;
        let image = self.context.image.get();
        let mut changes = Vec::new();
        for (name, configs) in names.into_iter().zip(configs) {
            match configs {
                Ok(configs) => {
                    changes.extend(self.plan_topic(&image, &source_metadata, &logs, (name, configs), report))
                }
                Err(text) => drop(report.notes.insert(Note::of_topic(name, &text))),
            }
        }
        while !changes.is_empty() {
            let next = changes.split_off(changes.len().saturating_sub(MAX_CONCURRENT_CHANGES));
            let notes = join_all(next.into_iter().map(|change| self.copy_topic(change))).await;
            report.notes.extend(notes.into_iter().flatten());
        }
        Box::pin(self.copy_group_configs(&source_metadata.source, report)).await;
        Ok(())
    }

    /// Returns the source's topics that are already mirrored, or that are to be created now.
    fn select_topics<'a>(&self, source_metadata: &'a SourceMetadata, report: &mut Status) -> Vec<&'a str> {
        let image = self.context.image.get();
        let mut names = Vec::new();
        for (name, source_topic) in &source_metadata.topics {
            let is_selected = source_metadata.source.settings.selects_topic(name);
            // The mirror, possibly another one, that keeps the local topic of this name read-only.
            let owner = TopicMirror::of(image.topic_config(name)).filter(|it| it.state.follows_source());
            if is_selected && owner.is_none() && image.topic(name).is_some() {
                report.writable.insert(name.clone());
            }
            match MirroredTopic::find(&image, &self.name, name) {
                Some(mirrored)
                    if mirrored.state == MirrorState::Mirroring
                        && !mirrored.is_different_source_topic(source_topic.id) =>
                {
                    names.push(name.as_str())
                }
                None if is_selected && image.topic(name).is_none() => names.push(name.as_str()),
                None if is_selected => {
                    let text = match owner {
                        Some(other) => {
                            format!("the mirror {} copies it. Add it to topics.exclude", other.name)
                        }
                        None => "it exists in this cluster. Make it a mirror topic with --start, or add it \
                                 to topics.exclude"
                            .to_owned(),
                    };
                    report.notes.insert(Note::of_topic(name, &text));
                }
                _ => {}
            }
        }
        names
    }

    /// Returns the change that creates or updates a mirror topic, if one is needed. `logs` contains the
    /// reports of all local leaders.
    fn plan_topic(
        &self,
        image: &Image,
        source_metadata: &SourceMetadata,
        logs: &Status,
        (name, configs): (&str, CopiedConfigs),
        report: &mut Status,
    ) -> Option<MirrorTopicSpec> {
        if !configs.skipped.is_empty() {
            let text = format!("this cluster does not accept {}", configs.skipped.join(", ").escape_debug());
            report.notes.insert(Note { is_error: false, ..Note::of_topic(name, &text) });
        }
        let settings = &source_metadata.source.settings;
        let source_topic = &source_metadata.topics[name];
        let at_source = source_topic.replication(&configs);
        let broker = self.context.replicas.config();
        let Some(mirrored) = MirroredTopic::find(image, &self.name, name) else {
            let replicas = usize::try_from(broker.new_topics.default_replication_factor).unwrap_or(1);
            let defaults = Replication::new(replicas, broker.topic_defaults.min_insync_replicas);
            let creation = source_topic.creation(name, settings, &configs, defaults, image.brokers.len());
            let replicas = creation.replicas.filter(|count| *count > 0).unwrap_or(defaults.replicas);
            let here = Replication { replicas, ..at_source };
            report.notes.extend(compare::weaker_replication(name, at_source, here));
            return Some(creation);
        };
        let local = broker.topic(image.topic_config(name));
        let replicas = mirrored.topic.partitions.iter().map(|partition| partition.replicas.len()).min()?;
        let here = Replication::new(replicas, local.min_insync_replicas);
        // A failback to a smaller cluster returns to what its topic had before, so it only gets a warning.
        let is_former = mirrored.start_epoch.is_some() && here.replicas < at_source.replicas;
        let is_expected = is_former && replicas >= image.brokers.len();
        let note = compare::weaker_replication(name, at_source, here);
        report.notes.extend(note.map(|it| if is_expected { Note { kind: None, ..it } } else { it }));
        let leaders = logs.topics.get(name)?;
        let mut update = source_topic.update(name, settings, Vec::new());
        // A formerly writable topic may be unrelated to the source's, whose configs could then destroy its
        // records. So it takes them only once the logs agree.
        if mirrored.complete_at(0, Offset::MAX).is_none() && !leaders.all(|it| it.problem.is_none()) {
            let unchanged = MirrorTopicSpec { partitions: 0, has_own_retention: false, ..update };
            return mirrored.source_id.is_none().then_some(unchanged);
        }
        update.configs = configs.changes(settings, image.topic_config(name));
        update.complete_at = progress_to_store(&mirrored, &local, leaders);
        // This cluster has learned of the change late, and may have compacted records that the source keeps.
        update.is_in_doubt =
            mirrored.source_id.is_some() && local.cleanup_compact && configs.is_compacted() == Some(false);
        let is_needed = mirrored.source_id.is_none()
            || update.partitions > mirrored.topic.partition_count()
            || update.has_own_retention != mirrored.has_own_retention
            || !update.configs.is_empty()
            || update.complete_at.is_some();
        is_needed.then_some(update)
    }

    async fn copy_topic(&self, change: MirrorTopicSpec) -> Option<Note> {
        let name = change.name.clone();
        self.alter(MirrorChange::CopyTopic(change)).await.err().map(|text| Note::of_topic(&name, &text))
    }
}
