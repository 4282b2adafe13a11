//! The actions of `ottla mirror` and `kafka-cluster-mirrors`, and the requests that all of them use. Their
//! messages and comments name the options of `kafka-cluster-mirrors`.
//!
//! A mirror makes the brokers of this cluster copy topics and group offsets from another cluster, the source,
//! until the operator *cuts over*, which ends the copying and makes the topics writable. There are two kinds
//! of requests:
//!
//! - A query asks the brokers to perform an [`Action`], such as describing the mirror or copying group
//!   offsets now, and returns the mirror's [`Status`]. Each broker reports only the partitions that it leads
//!   and the groups that it coordinates, so the tool queries all brokers and merges their responses.
//! - An alteration sends a [`MirrorChange`], such as pausing some topics, which the controller stores in the
//!   metadata.

mod change;
mod comparison;
mod describe;
mod meter;
mod settings_file;
mod start;
mod stop;

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use anyhow::{Result, anyhow, bail};
use ottla_client::Client;
use ottla_mirror_core::{
    Action, Note, Status,
    compare::{Comparison, DifferenceKind},
};
use ottla_mirror_manager::requests::{self, MAX_PARTITIONS, explain};
use ottla_mirror_state::{MirrorChange, Patterns};
use ottla_types::NodeId;

use crate::{Console, commands::escaped, console};
pub(crate) use comparison::{PrintedRefusal, parse_kind};

/// Interval between polls while a change is in progress.
const POLL: Duration = Duration::from_millis(200);

/// Asks the user a question. Returns false for a dry run, and fails if the user declines.
pub(crate) type Ask<'a> = &'a dyn Fn(&str) -> Result<bool>;

/// One run of the tool: its client, its output, and the mirror and topics that the command line selects. The
/// actions are methods of this type in the submodules.
pub(crate) struct MirrorCommand<'a> {
    pub(crate) client: Client,
    /// Name of the mirror. Empty for all mirrors.
    pub(crate) name: String,
    pub(crate) topics: Option<Patterns>,
    pub(crate) is_json: bool,
    pub(crate) console: &'a mut Console,
    /// Adapts the commands that a message suggests to the front end. Its second argument is the mirror.
    pub(crate) reword: &'a dyn Fn(&str, &str) -> String,
    /// `None` if the front end neither previews destructive actions nor asks for confirmation.
    pub(crate) ask: Option<Ask<'a>>,
    /// The differences between the clusters that do not refuse the action.
    pub(crate) accepted: Vec<DifferenceKind>,
    /// The comparison of the clusters that the action has made, for `--json`.
    pub(crate) comparison: Option<Comparison>,
}

impl MirrorCommand<'_> {
    /// Prints a human-readable line. With `--json`, it goes to standard error.
    fn print_line(&mut self, text: impl Display) {
        let text = escaped((self.reword)(&text.to_string(), &self.name));
        if self.is_json {
            return console::error(&format!("{text}\n"));
        }
        self.console.line(text);
        self.console.flush();
    }

    /// Prints the effect of a destructive action and asks, if the front end does that. Returns false for a
    /// dry run.
    pub(crate) fn confirm(
        &mut self,
        effect: impl IntoIterator<Item = String>,
        question: &str,
    ) -> Result<bool> {
        let Some(ask) = self.ask else { return Ok(true) };
        effect.into_iter().for_each(|line| self.print_line(line));
        ask(question)
    }

    /// With `--json`, prints the state in which an action has left the mirror.
    pub(crate) async fn print_result_as_json(&mut self) -> Result<()> {
        if self.is_json {
            let mirrors = self.describe_all().await?;
            self.print_json(&mirrors, false);
        }
        Ok(())
    }

    /// Sends `action` to the brokers, and returns one merged status per mirror, restricted to `--topics`. If
    /// some brokers fail, their errors are added to the notes of each status. If no broker has returned a
    /// status, the first error is returned instead.
    async fn query_all(&self, action: Action) -> Result<Vec<Status>> {
        let mut brokers: Vec<NodeId> =
            self.client.cluster().await?.nodes.iter().map(|node| node.id).collect();
        // Topics, configs and ACLs are cluster-wide, so only one broker copies them: the one with the lowest
        // id.
        if matches!(action, Action::CopyTopics | Action::CompareAccess { .. }) {
            brokers = brokers.into_iter().min().into_iter().collect();
        }
        let mut mirrors = BTreeMap::<String, Status>::new();
        let mut errors = Vec::new();
        for (id, response) in requests::query_brokers(&self.client, &brokers, &self.name, action).await {
            let reports = response.map_err(|error| errors.push(format!("broker {id}: {}", explain(&error))));
            for report in reports.unwrap_or_default() {
                mirrors.entry(report.name.clone()).or_default().merge(report);
            }
        }
        if let Some(error) = errors.first()
            && mirrors.is_empty()
        {
            bail!("{error}");
        }
        for status in mirrors.values_mut() {
            status.notes.extend(errors.iter().cloned().map(Note::error));
            status.retain_topics(&|name| self.topics.as_ref().is_none_or(|topics| topics.matches(name)));
        }
        Ok(mirrors.into_values().collect())
    }

    pub(crate) async fn describe_all(&self) -> Result<Vec<Status>> {
        Box::pin(self.query_all(Action::Describe)).await
    }

    /// Sends `action` to the brokers, and returns the merged status of the named mirror.
    async fn query(&self, action: Action) -> Result<Status> {
        let status = Box::pin(self.query_all(action)).await?.pop();
        status.ok_or_else(|| anyhow!("there is no mirror {}. See --list", self.name))
    }

    /// Returns the state of the chosen topics. Fails if `--topics` matches none.
    async fn describe_selected(&self) -> Result<Status> {
        let status = self.query(Action::Describe).await?;
        if self.topics.is_some() && status.topics.is_empty() {
            bail!("--topics matches no topic of the mirror {}. See --describe", self.name);
        }
        Ok(status)
    }

    async fn alter(&self, change: MirrorChange) -> Result<()> {
        Box::pin(requests::alter(&self.client, &self.name, change))
            .await
            .map_err(|error| anyhow!(explain(&error)))
    }

    /// Applies `change` to the topics of `status` that are not cut over, and returns their number. The
    /// topics are split across requests, so that each change fits into the metadata log.
    async fn alter_mirror_topics(
        &self,
        status: &Status,
        change: &dyn Fn(Vec<String>) -> MirrorChange,
    ) -> Result<usize> {
        let mirror_topics: Vec<_> =
            status.topics.iter().filter(|(_, topic)| topic.state().follows_source()).collect();
        let mut names = Vec::new();
        let mut partitions = 0;
        for (name, topic) in &mirror_topics {
            if partitions >= MAX_PARTITIONS {
                self.alter(change(std::mem::take(&mut names))).await?;
                partitions = 0;
            }
            names.push((*name).clone());
            partitions += topic.partitions.len();
        }
        self.alter(change(names)).await.map(|()| mirror_topics.len())
    }
}
