//! The actions of `kafka-cluster-mirrors` that change a mirror: `--create`, `--alter`, `--pause`, `--resume`
//! and `--delete`. The failback is in `start.rs`, and the cutover, which ends the copying, is in `stop.rs`.
//!
//! A mirror makes the brokers of this cluster copy topics of another cluster, the source, into read-only
//! *mirror topics* with the same offsets. The tool itself copies nothing. It sends a [`MirrorChange`] with
//! `alter`, which the controller stores in the metadata, or an [`Action`] with `query`, which the brokers
//! perform at once and answer with the mirror's [`Status`]. The `notes` of a status are errors and warnings
//! about what cannot be copied. Each action here returns false if the mirror needs the operator's attention.

use anyhow::{Result, bail};
use ottla_mirror_core::{Action, Status};
use ottla_mirror_state::{MirrorChange, Values};
use tokio::time::sleep;

use super::{MirrorCommand, POLL, settings_file};
use crate::commands::{count, few};

impl MirrorCommand<'_> {
    /// Creates or alters the mirror with the settings in `file` and `overrides`, after every broker has
    /// tested them against the source. `change` builds the request from them and the source's cluster id.
    pub(crate) async fn configure(
        &mut self,
        file: Option<&str>,
        overrides: Values,
        change: fn(Values, String) -> MirrorChange,
    ) -> Result<bool> {
        let (values, ignored) = settings_file::read(file, overrides)?;
        if !ignored.is_empty() {
            self.print_line(format!("A mirror ignores these settings of clients: {}.", ignored.join(", ")));
        }
        let source = self.query(Action::Check(values.clone())).await?;
        let errors = Vec::from_iter(source.notes.iter().filter(|it| it.is_error).map(|it| it.text.as_str()));
        if !errors.is_empty() {
            bail!("nothing was changed, because the mirror would not work:\n  {}", errors.join("\n  "));
        }
        let change = change(values, source.cluster_id.clone());
        let is_new = matches!(change, MirrorChange::Create(..));
        self.alter(change).await?;
        let topics = count(source.topics.len(), "topic");
        let partitions = count(source.partitions().count(), "partition");
        self.print_line(format!(
            "The mirror {} selects {topics} with {partitions} of cluster {}.",
            self.name, source.cluster_id
        ));
        let mut status = self.copy_topics().await?;
        if is_new && self.start_empty_topics(&status, &source).await? {
            status = self.copy_topics().await?;
        }
        let Status { mut notes, writable, .. } = status;
        notes.extend(source.notes);
        if is_new && !writable.is_empty() {
            // This is how a failback begins, so it is not reported as an error.
            notes.retain(|note| note.topic.as_ref().is_none_or(|topic| !writable.contains(topic)));
            self.print_line(format!(
                "This cluster already has {}: {}. Such topics stay writable and uncopied until you make them \
                 mirror topics with --start, as in a failback. Otherwise add them to topics.exclude.",
                count(writable.len(), "topic"),
                few(&writable)
            ));
        } else if !notes.iter().any(|note| note.is_error) {
            self.print_line("Follow it with --describe --watch, and cut over with --stop --drain.");
        }
        Ok(self.print_problems(&Status { name: self.name.clone(), notes, ..Status::default() }))
    }

    /// Makes the brokers copy the source's topics, configs and ACLs now, instead of at their next periodic
    /// refresh. Retries on errors, because the broker that does this work may not know about a new mirror
    /// yet.
    async fn copy_topics(&self) -> Result<Status> {
        for _ in 0..10 {
            sleep(POLL).await;
            if let Ok(status) = self.query(Action::CopyTopics).await {
                return Ok(status);
            }
        }
        self.query(Action::CopyTopics).await
    }

    /// Pauses or resumes the selected topics. `verb` begins the line that reports the result.
    pub(crate) async fn set_state(
        &mut self,
        verb: &str,
        change: fn(Vec<String>) -> MirrorChange,
    ) -> Result<bool> {
        let mut chosen = self.describe_selected().await?;
        chosen.topics.retain(|_, topic| !topic.is_excluded);
        let changed = self.alter_mirror_topics(&chosen, &change).await?;
        self.print_line(format!("{verb} {}.", count(changed, "topic")));
        Ok(true)
    }

    pub(crate) async fn delete(&mut self) -> Result<bool> {
        if self.ask.is_some() {
            let status = self.describe_selected().await?;
            if let Some((name, _)) = status.topics.iter().find(|(_, it)| it.state().follows_source()) {
                bail!("the topic {name} is still mirrored. Use --stop --drain first");
            }
            let effect =
                format!("This deletes the settings of the mirror {} of {}.", self.name, status.servers);
            if !self.confirm([effect], "Delete the mirror?")? {
                return Ok(true);
            }
        }
        self.alter(MirrorChange::Delete).await?;
        self.print_line(format!("Deleted the mirror {}. Its topics, offsets and ACLs stay.", self.name));
        Ok(true)
    }
}
