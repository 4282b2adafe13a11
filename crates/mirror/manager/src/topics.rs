//! Copies the ACLs, topics, partitions and configs of a mirror's source cluster. Other modules copy the
//! records.
//!
//! The coordinating broker (the active one with the lowest id) periodically compares the source with the
//! local metadata, and sends the differences to the controller. One run has these steps:
//!
//! 1. Select the source's topics that are already mirrored, or that match the mirror's settings and do not
//!    exist here.
//! 2. Copy the ACLs. If that fails, no topic is created, because it would be readable without its ACLs.
//! 3. Fetch the topics' configs from the source, and the status of each partition from its local leader.
//! 4. Create the new topics, and update the configs and partition counts of the others. An update also moves
//!    a formerly writable topic from `Starting` to `Mirroring` once its local transactions have ended, and
//!    stores when a compacted topic was last caught up (`complete_at`).
//!
//! Whatever cannot be copied becomes a [`Note`] in the mirror's status.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use ottla_config::mirror::TopicMirror;
use ottla_metadata::Image;
use ottla_mirror_core::{Action, MirrorProblem, Note, Status, acls, topics::CopiedConfigs};
use ottla_mirror_state::{MirrorChange, MirrorTopicSpec, stored::MirroredTopic};
use ottla_types::{MirrorState, millis};
use tokio::time::sleep;

use crate::{link::MirrorLink, source::SourceMetadata};

/// Maximum number of concurrent topic changes that are sent to the controller.
const MAX_CONCURRENT_CHANGES: usize = 32;
/// Time between two checks whether this broker must take over the copying of topics.
const STANDBY: Duration = Duration::from_secs(1);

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
        let names = self.select_topics(&source_metadata, report);
        if self.is_stopped() {
            return Ok(());
        }
        // A new topic must not be readable before its ACLs are here.
        let acl_error = Box::pin(self.copy_acls(&source_metadata)).await.err();
        let may_create = acl_error.is_none();
        report
            .notes
            .extend(acl_error.map(|text| Note::error(format!("{text}. New topics are skipped until then"))));
        let configs = source_metadata.source.configs(&names).await?;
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
        // Only a change that creates a topic has a replication factor.
        changes.retain(|change| may_create || change.replicas.is_none());
        while !changes.is_empty() {
            let next = changes.split_off(changes.len().saturating_sub(MAX_CONCURRENT_CHANGES));
            report
                .notes
                .extend(join_all(next.into_iter().map(|it| self.copy_topic(it))).await.into_iter().flatten());
        }
        Ok(())
    }

    /// Returns the source's topics that are already mirrored, or that are to be created now.
    fn select_topics<'a>(&self, source_metadata: &'a SourceMetadata, report: &mut Status) -> Vec<&'a str> {
        let image = self.context.image.get();
        let mut names = Vec::new();
        for (name, source_topic) in &source_metadata.topics {
            let is_selected = source_metadata.source.settings.selects_topic(name);
            // The mirror, possibly another one, that keeps the local topic of this name read-only.
            let owner = TopicMirror::of(image.topic_config(name)).filter(|it| it.state.is_read_only());
            if is_selected && owner.is_none() && image.topic(name).is_some() {
                report.writable.insert(name.clone());
            }
            match MirroredTopic::find(&image, &self.name, name) {
                Some(mirrored) if mirrored.state == MirrorState::Starting => names.push(name.as_str()),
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
        for MirroredTopic { topic, state, .. } in self.topics() {
            if state == MirrorState::Starting && !source_metadata.topics.contains_key(&*topic.name) {
                let text = "the source has deleted it, or hides it. Cancel the start with --stop";
                report.notes.insert(Note::of_topic(&topic.name, text));
            }
        }
        names
    }

    /// Returns the change that creates or updates a mirror topic, if one is needed and safe now. `logs`
    /// contains the reports of all local leaders.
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
        let Some(mirrored) = MirroredTopic::find(image, &self.name, name) else {
            return Some(source_topic.creation(name, settings, &configs));
        };
        let update = source_topic.update(name, configs.changes(settings, image.topic_config(name)));
        let leaders = logs.topics.get(name)?;
        if mirrored.state == MirrorState::Starting {
            // A formerly writable topic begins to mirror only after all leaders have committed their
            // transaction markers.
            let epoch = leaders.lowest(|it| it.is_sealed.then_some(it.leader_epoch))?;
            return Some(MirrorTopicSpec { sealed_epoch: Some(epoch), ..update });
        }
        let has_grown = update.partitions > mirrored.topic.partition_count();
        let has_changed = has_grown || !update.configs.is_empty();
        // Copy configs only while no partition has a problem, because a shorter retention could delete
        // records that exist only in a failed partition.
        if leaders.all(|it| it.problem.is_none()) {
            let complete_at = leaders.complete_at();
            return (has_changed || complete_at.is_some())
                .then_some(MirrorTopicSpec { complete_at, ..update });
        }
        // New partitions are still added, without the configs, if all problems only concern records.
        if has_grown && leaders.all(|it| it.problem.as_ref().is_none_or(MirrorProblem::concerns_records)) {
            return Some(MirrorTopicSpec { configs: Vec::new(), ..update });
        }
        if has_changed {
            let text = "its configs and partitions follow the source once all partitions are MIRRORING";
            report.notes.insert(Note::of_topic(name, text));
        }
        None
    }

    async fn copy_topic(&self, change: MirrorTopicSpec) -> Option<Note> {
        let name = change.name.clone();
        self.alter(MirrorChange::CopyTopic(change)).await.err().map(|text| Note::of_topic(&name, &text))
    }

    async fn copy_acls(&self, source_metadata: &SourceMetadata) -> Result<(), String> {
        let Some(source_acls) = source_metadata.source.acls().await? else { return Ok(()) };
        self.context.check_authorizer(source_acls.len())?;
        for change in
            acls::changes(&source_acls, &self.context.image.get().security.acls, self.mirror.acl_tag)
        {
            self.alter(change).await.map_err(|text| format!("cannot copy the ACLs: {text}"))?;
        }
        Ok(())
    }
}
