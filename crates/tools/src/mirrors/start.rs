//! `kafka-cluster-mirrors --start` and `--recover`, which make existing topics follow a mirror's source, as
//! in a failback after a disaster.
//!
//! `--start` turns topics that exist in both clusters into read-only *mirror topics*. Each leader then
//! compares its log with the source's. If they agree, it copies only the new records, and otherwise its
//! partition *fails*. `--recover` then *sets the topic aside*: the replicas keep their logs as stray
//! directories, and the mirror copies the topic anew.

use anyhow::{Context as _, Result, bail};
use ottla_client::{OffsetSpec, Topic};
use ottla_mirror_core::{Action, MirrorProblem, PartitionStatus, Status, TopicStatus};
use ottla_mirror_state::MirrorChange;
use ottla_types::{MirrorState, NodeId, TopicPartition};
use tokio::time::sleep;

use super::{MirrorCommand, POLL, meter::ProgressMeter};
use crate::commands::{count, few};

/// Maximum number of topics per request, so that each change fits into a batch of the metadata log.
const MAX_TOPICS_PER_CHANGE: usize = 50;

impl MirrorCommand<'_> {
    /// Turns existing writable topics into mirror topics, and reports whether their logs agree with the
    /// source's.
    pub(crate) async fn start(&mut self, timeout_s: u32) -> Result<bool> {
        let status = self.query(Action::CopyTopics).await?;
        let names = Vec::from_iter(status.writable.clone());
        if names.is_empty() && !status.topics.values().any(|topic| topic.state() == MirrorState::Mirroring) {
            if status.topics.values().any(|topic| topic.state() == MirrorState::Paused) {
                bail!("these topics are already mirror topics. Use --resume for the paused ones");
            }
            let none = "--topics matches no topic that both clusters have, and that the mirror selects";
            bail!("{}", status.notes.first().map_or(none, |note| &note.text));
        }
        self.check_acls_before_start(&status, &names).await?;
        let effect =
            format!("Clients can no longer write to {}: {}.", count(names.len(), "topic"), few(&names));
        if !names.is_empty() && !self.confirm([effect], "Make them mirror topics?")? {
            return Ok(true);
        }
        let before = self.query(Action::Describe).await?;
        // This comes last, because a transaction may begin while the operator is asked.
        self.check_no_transaction(&names).await?;
        self.start_topics(&names).await?;
        self.print_line(format!("Made {} read-only.", count(names.len(), "topic")));
        let after = self.wait_until_compared(&before, &names, timeout_s).await?;
        for (name, topic) in after.topics.iter().filter(|(_, it)| it.state() == MirrorState::Mirroring) {
            let result = if has_diverged(topic) {
                "the logs differ"
            } else if topic.all(|partition| partition.problem.is_none()) {
                "the logs agree, so only new records are copied"
            } else {
                "the logs are not compared yet"
            };
            self.print_line(format!("{name}: {result}."));
        }
        Ok(self.print_problems(&after))
    }

    async fn start_topics(&self, names: &[String]) -> Result<()> {
        for names in names.chunks(MAX_TOPICS_PER_CHANGE) {
            self.alter(MirrorChange::Start(names.to_vec())).await?;
        }
        Ok(())
    }

    /// Refuses topics with an open transaction, whose marker would make their logs differ from the source's.
    /// Partitions without a leader are skipped, so that they do not delay the others.
    async fn check_no_transaction(&self, names: &[String]) -> Result<()> {
        let topics = self.client.topics().await?;
        let partitions =
            topics.iter().filter(|topic| names.binary_search(&topic.name).is_ok()).flat_map(leaders);
        let led: Vec<_> = partitions.filter(|(_, leader)| *leader >= 0).map(|(at, _)| at).collect();
        if led.is_empty() {
            return Ok(());
        }
        let mut open = self.client.producers(&led, None).await?;
        open.retain(|(_, producers)| producers.iter().any(|it| it.current_txn_start_offset >= 0));
        if !open.is_empty() {
            bail!(
                "nothing was changed, because a transaction is open in {}. Stop the producers in this \
                 cluster, and repeat the command after the transaction has ended or timed out. \
                 kafka-transactions describe-producers shows its producer",
                few(open.iter().map(|(at, _)| at))
            );
        }
        Ok(())
    }

    /// Lets a new mirror take over the existing topics that never had a record, such as the one that a schema
    /// registry creates at startup. `source` lists the source's topics. Returns true if there were any.
    pub(super) async fn start_empty_topics(&mut self, status: &Status, source: &Status) -> Result<bool> {
        let mut topics = self.client.topics().await?;
        topics.retain(|Topic { name, partitions, .. }| {
            let fits = source.topics.get(name).is_some_and(|it| it.partitions.len() >= partitions.len());
            // A topic that is in the status has been cut over.
            fits && status.writable.contains(name) && !status.topics.contains_key(name)
        });
        let ends =
            self.client.offsets_at(topics.iter().flat_map(leaders).collect(), OffsetSpec::LATEST).await;
        topics.retain(|topic| leaders(topic).all(|(at, _)| ends.get(&at) == Some(&Ok(0))));
        let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
        self.start_topics(&names).await?;
        if !names.is_empty() {
            self.print_line(format!(
                "These topics were empty here, and are now mirror topics: {}.",
                few(&names)
            ));
        }
        Ok(!names.is_empty())
    }

    /// Sets aside the topics that differ from the source's, or that may have missed a tombstone.
    pub(crate) async fn recover(&mut self, timeout_s: u32) -> Result<bool> {
        // The ids are read before the failures, so that they cannot name a later, healthy copy.
        let local = self.client.topics().await?;
        let before = self.describe_selected().await?;
        let mut chosen = Vec::new();
        for (name, _) in before.topics.iter().filter(|(_, topic)| needs_new_copy(topic)) {
            let topic = local.iter().find(|topic| topic.name == *name);
            let topic = topic.with_context(|| format!("you may not describe the topic {name}"))?;
            chosen.push((name.clone(), topic.id.to_string()));
        }
        if chosen.is_empty() {
            self.print_line("Nothing was changed, because no topic is known to need a new copy.");
            return Ok(self.print_problems(&before));
        }
        let names: Vec<String> = chosen.iter().map(|(name, _)| name.clone()).collect();
        let effects = names.iter().map(|name| {
            format!(
                "{name}: the topic is emptied and copied anew, with its groups' offsets. Each replica keeps \
                 its records in the directories {name}-PARTITION.*-stray."
            )
        });
        let losses = [
            "Records that are only in object storage are deleted after ottla.remote.delete.grace.ms.",
            "A group that the source does not know keeps its offsets. Reset them if its output is set aside.",
        ];
        let effects: Vec<String> = effects.chain(losses.map(str::to_owned)).collect();
        if !self.confirm(effects.clone(), "Set these topics aside?")? {
            return Ok(true);
        }
        for topics in chosen.chunks(MAX_TOPICS_PER_CHANGE) {
            self.alter(MirrorChange::SetAside(topics.to_vec())).await?;
        }
        // A front end that asks has printed the effects already.
        if self.ask.is_none() {
            effects.iter().for_each(|line| self.print_line(line));
        }
        self.print_line(format!(
            "Set aside {}. Follow the copy with --describe --watch.",
            count(names.len(), "topic")
        ));
        let after = self.wait_until_compared(&before, &names, timeout_s).await?;
        Ok(self.print_problems(&after))
    }

    /// Waits until every partition is being copied or has failed, or until the timeout. Returns the last
    /// status. The topics `changed` have got new leader epochs since `before`.
    async fn wait_until_compared(
        &self,
        before: &Status,
        changed: &[String],
        timeout_s: u32,
    ) -> Result<Status> {
        let mut meter = ProgressMeter::new();
        let deadline = meter.now().plus(i64::from(timeout_s) * 1000);
        let is_settled = |it: &PartitionStatus| it.problem.as_ref().is_none_or(MirrorProblem::is_failure);
        let mut was_settled = false;
        loop {
            sleep(POLL).await;
            // Leaders wait for a refresh, which stores the source's topic id. Another one after their
            // comparison copies the configs and partitions. A failure shows in the status.
            drop(self.query(Action::CopyTopics).await);
            let mut status = self.query(Action::Describe).await?;
            drop_outdated(&mut status, before, changed);
            let all_settled = status.topics.values().all(|topic| topic.all(is_settled));
            if (all_settled && was_settled) || meter.now() >= deadline {
                return Ok(status);
            }
            was_settled = all_settled;
            meter.show(&[], "the leaders compare their logs with the source's");
        }
    }
}

fn leaders(topic: &Topic) -> impl Iterator<Item = (TopicPartition, NodeId)> {
    topic.named_partitions().map(|(at, it)| (at, it.leader))
}

fn has_diverged(topic: &TopicStatus) -> bool {
    topic.partitions.iter().flatten().any(|it| it.problem.as_ref().is_some_and(MirrorProblem::needs_new_copy))
}

/// A topic that is merely in doubt qualifies only while it is being copied, which shows that the source can
/// replace it.
fn needs_new_copy(topic: &TopicStatus) -> bool {
    let is_doubtful = topic.is_in_doubt && topic.all(|partition| partition.problem.is_none());
    topic.state() == MirrorState::Mirroring && (has_diverged(topic) || is_doubtful)
}

/// Removes the reports of leaders that have not learned of a change yet.
fn drop_outdated(status: &mut Status, before: &Status, changed: &[String]) {
    for name in changed {
        let Some(topic) = status.topics.get_mut(name) else { continue };
        for (index, partition) in (0..).zip(&mut topic.partitions) {
            partition.take_if(|now| {
                before.partition(name, index).is_some_and(|it| now.leader_epoch <= it.leader_epoch)
            });
        }
    }
}
