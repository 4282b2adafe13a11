//! `kafka-cluster-mirrors --stop`: the cutover, after which clients can use this cluster in place of the
//! source.
//!
//! A mirror asynchronously copies topics and group offsets from another cluster, the source, into read-only
//! *mirror topics* of this cluster. The cutover ends the copying and makes these topics writable:
//!
//! 1. A *planned* cutover (`--drain`) first waits until all records and group offsets have been copied and
//!    the source is idle. It refuses if the clusters differ in a way that waiting cannot end. An *emergency*
//!    cutover skips this step, so it works even if the source is lost.
//! 2. The controller moves the topics to the state `Stopped`. Each leader then aborts the transactions that
//!    the source has left open, and accepts writes.
//! 3. The tool prints what is or may be missing in this cluster.

use anyhow::{Result, anyhow, bail};
use ottla_mirror_core::{
    Action, PartitionStatus, Status,
    compare::{Comparison, DifferenceKind},
    drain::{Drain, DrainRound},
};
use ottla_mirror_state::MirrorChange;
use ottla_types::FirstFew;
use tokio::time::sleep;

use super::{MirrorCommand, POLL, meter::ProgressMeter};
use crate::commands::{count, few};

/// Milliseconds for which the tool waits for one more partition to become writable.
const WRITABLE_MS: i64 = 10_000;
/// Milliseconds for which an emergency cutover waits for the source's ACLs, after the topics are writable.
const EMERGENCY_MS: u64 = 3_000;
const IF_LOST: &str = "\nHint: If the source is lost, use --stop without --drain.";
const IF_INEXACT: &str = "The cutover is not exact. If nothing has been written to these topics here, stop \
    the source's producers, copy the rest with --start, and cut over again. Otherwise, send the missing \
    records again.";

impl MirrorCommand<'_> {
    /// Performs the cutover. Returns false if a topic is not writable yet, or if a planned cutover has left
    /// records behind.
    pub(crate) async fn stop(&mut self, is_planned: bool, timeout_s: u32) -> Result<bool> {
        if !self.confirm(preview(&self.describe_selected().await?, is_planned), "Cut over?")? {
            // A dry run reveals the differences while the applications still use the source.
            if is_planned {
                let (_, comparison) = Box::pin(self.run_drain_round()).await?;
                self.conclude(comparison)?;
            }
            return Ok(true);
        }
        let timeout_ms = i64::from(timeout_s) * 1000;
        // Resuming an empty list of topics changes nothing, but reveals a missing permission before the long
        // wait.
        self.alter(MirrorChange::Resume(Vec::new())).await?;
        let before = if is_planned {
            Box::pin(self.drain(timeout_ms)).await?
        } else {
            self.describe_selected().await?
        };
        let stopped = self.alter_mirror_topics(&before, &MirrorChange::Stop).await?;
        let mut after = self.wait_until_writable(&before, timeout_ms.min(WRITABLE_MS)).await?;
        let is_writable = self.print_writable(stopped, &before, &after);
        if is_planned {
            // The mirror cannot block writes at the source, so check for records that arrived there after the
            // drain.
            let compared = self.query(Action::CompareEndOffsets).await.map(|compared| after = compared);
            let note = after.notes.iter().find(|note| note.is_error).map(|note| note.text.clone());
            if let Some(error) = compared.map_or_else(|error| Some(error.to_string()), |()| note) {
                self.print_line(format!("note: later writes at the source are unknown: {error}"));
            }
        }
        let is_lossless = self.print_losses(&before, &after);
        if !is_planned {
            Box::pin(self.print_risks(&before, &after)).await;
        } else if !is_lossless {
            self.print_line(IF_INEXACT);
        }
        Ok(is_writable && (is_lossless || !is_planned))
    }

    /// Polls the brokers until the mirror has copied everything and the source is idle, and prints the
    /// comparison of both clusters. Returns the status of the drained topics.
    async fn drain(&mut self, timeout_ms: i64) -> Result<Status> {
        let mut meter = ProgressMeter::new();
        let deadline = meter.now().plus(timeout_ms);
        let mut drain = Drain::new(self.accepted.contains(&DifferenceKind::Groups));
        loop {
            let began = meter.now();
            let (logs, reasons) = match self.run_drain_round().await {
                Ok((round, comparison)) => match drain.evaluate(&round, began, meter.now()) {
                    Err(reasons) if comparison.refused(&self.accepted).is_empty() => (round.logs, reasons),
                    _ => {
                        drop(meter);
                        return self.conclude(comparison).map(|()| round.logs);
                    }
                },
                Err(error) => (Status::default(), error.to_string()),
            };
            if meter.now() >= deadline {
                let is_down = self.query(Action::Describe).await.is_ok_and(|it| it.is_source_down);
                let hint = if is_down { IF_LOST } else { "" };
                bail!("timed out, and the topics are still mirror topics:\n  {reasons}{hint}");
            }
            meter.show(&[logs], &(self.reword)(&reasons.replace("\n ", "."), &self.name));
            sleep(2 * POLL).await;
        }
    }

    /// Runs one round of polling: makes the brokers copy topics and group offsets, and then compare their end
    /// offsets with the source. [`Drain`] decides from successive rounds whether the source is idle.
    async fn run_drain_round(&self) -> Result<(DrainRound, Comparison)> {
        let topics = self.query(Action::CopyTopics).await?;
        // Fail early, because each further query would also wait for the unreachable source.
        if let Some(note) = topics.notes.iter().find(|note| note.is_error && note.topic.is_none()) {
            bail!("{}", note.text);
        }
        let (mut comparison, access) = self.query_access(u64::MAX).await?;
        let offsets = self.query(Action::CopyOffsets).await?;
        let round = DrainRound { topics, offsets, logs: self.query(Action::CompareEndOffsets).await? };
        comparison.add_round(&round, self.topics.is_none());
        comparison.add_access(&access, &round.logs, &round.offsets.groups, self.topics.is_none());
        Ok((round, comparison))
    }

    /// Waits until the topics of `stopped` are writable, or until none of their partitions has become
    /// writable for `patience_ms`. Returns the status at that point.
    async fn wait_until_writable(&self, stopped: &Status, patience_ms: i64) -> Result<Status> {
        let mut meter = ProgressMeter::new();
        let mut fewest = (usize::MAX, meter.now());
        loop {
            sleep(POLL).await;
            let status = self.query(Action::Describe).await;
            let waiting = unwritable(stopped, status.as_ref().unwrap_or(&Status::default()));
            fewest = fewest.min((waiting.count(), meter.now()));
            if let Ok(status) = &status
                && let Some(name) = stopped.topics.keys().find(|name| !status.topics.contains_key(*name))
            {
                bail!("the topic {name} was deleted here during its cutover. See --describe for the others");
            }
            match status {
                _ if waiting.count() > 0 && meter.now().since(fewest.1) < patience_ms => {}
                Ok(status) => return Ok(status),
                Err(error) => {
                    bail!("the topics are cut over, but their state is unknown: {error}. See --describe")
                }
            }
            meter.show(&[], &format!("the topics are cut over, but {waiting} cannot take writes yet"));
        }
    }

    /// Prints which topics accept writes, and how many this command has `stopped`. Returns true if all do.
    fn print_writable(&mut self, stopped: usize, before: &Status, after: &Status) -> bool {
        let waiting = unwritable(before, after);
        let topics = count(stopped, "topic");
        let earlier = before.topics.len().saturating_sub(stopped);
        self.print_line(match waiting.count() {
            0 if earlier == 0 => format!("Cut over {topics}. Clients can now write here."),
            0 => format!("Cut over {topics}, in addition to {earlier} earlier. Clients can now write here."),
            _ => format!(
                "Cut over {topics}, but {waiting} cannot take writes until they have a leader. See \
                --describe."
            ),
        });
        let mut is_complete = waiting.count() == 0;
        for (name, topic) in &after.topics {
            if !before.topics.contains_key(name) {
                is_complete = false;
                self.print_line(format!(
                    "{name}: it has just appeared, and is still mirrored. Repeat the command."
                ));
            } else if topic.is_excluded {
                self.print_line(format!(
                    "{name}: it is excluded, so it was not compared, and may be incomplete."
                ));
            }
        }
        is_complete
    }

    /// Prints the known differences between the logs of both clusters. Returns true if there are none.
    fn print_losses(&mut self, before: &Status, after: &Status) -> bool {
        let mut is_lossless = true;
        for (topic, _, index, partition) in
            after.partitions().filter(|(_, state, ..)| !state.follows_source())
        {
            let Some(mut partition) = partition.cloned() else { continue };
            // A new leader may have lost records, and may not have reached the source.
            let earlier = before.partition(topic, index).and_then(|it| it.source_offset);
            partition.source_offset = partition.source_offset.max(earlier);
            // These transactions had already ended at the source, where compaction removed their markers.
            let stable = before.partition(topic, index).map_or(0, |it| it.stable_offset);
            partition.aborted.retain(|(first, _)| *first >= stable);
            for loss in known_losses(&partition) {
                is_lossless = false;
                self.print_line(format!("{topic}-{index}: {loss}."));
            }
        }
        is_lossless
    }

    /// Prints what else an emergency cutover may have lost, and how the clusters differ.
    async fn print_risks(&mut self, before: &Status, after: &Status) {
        let mut risks = Comparison::default();
        risks.add_deleted_acls(after);
        let mut oldest_ms = None;
        for (topic, index, _) in before.copied_partitions() {
            let age_ms = after.partition(topic, index).and_then(|it| it.source_age_ms);
            oldest_ms = oldest_ms.max(age_ms);
            if age_ms.is_none() {
                let text = "the loss is unknown, because no current leader has reached the source";
                risks.add(None, text, Some(format!("{topic}-{index}")));
            }
        }
        if let Some(ms) = oldest_ms {
            self.print_line(format!(
                "Records that the source received in the last {} s may be missing, and so may its newest \
                 topics and partitions.",
                ms / 1000 + 1
            ));
        }
        let age = before
            .offsets_age_ms()
            .map_or("of unknown age".into(), |ms| format!("up to {} s old", ms / 1000 + 1));
        self.print_line(format!(
            "Groups continue at offsets that are {age}, and repeat their work since then. A group that the \
             mirror has not seen yet has no offsets, and follows auto.offset.reset."
        ));
        for group in &before.groups {
            let text = match (group.is_before_log_start, group.has_own_offsets) {
                (true, _) => "these groups may skip records, which are already deleted here",
                (_, true) => "these groups may skip or repeat records, because they have committed here",
                _ => continue,
            };
            risks.add(None, text, Some(format!("{} in {}", group.group, group.topic)));
        }
        for topic in &before.incomplete_topics {
            let text = "these topics lack records that the offsets assume, so the groups that write to them \
                may skip work";
            risks.add(None, text, Some(topic.clone()));
        }
        let access = match before.is_source_down {
            true => Err(anyhow!("the source does not answer")),
            false => self.query_access(EMERGENCY_MS).await,
        };
        // Without the source, the errors that concern all topics only repeat that it is unreachable.
        risks
            .add_notes(before.notes.iter().filter(|it| access.is_ok() || !it.is_error || it.topic.is_some()));
        match access {
            Ok((notes, access)) => {
                risks.differences.extend(notes.differences);
                risks.add_access(&access, before, &before.groups, self.topics.is_none());
            }
            Err(error) => risks.add(None, &format!("not compared: ACLs and users ({error})"), None),
        }
        self.print_comparison(&risks);
        self.comparison = Some(risks);
    }
}

/// Returns the partitions of the topics of `stopped` that do not accept writes according to `status`.
fn unwritable(stopped: &Status, status: &Status) -> FirstFew {
    let mut waiting = FirstFew::default();
    for (topic, _, index, _) in stopped.partitions() {
        let is_stopped = status.topics.get(topic).is_some_and(|it| !it.state().follows_source());
        if !(is_stopped && status.partition(topic, index).is_some_and(|it| it.is_writable)) {
            waiting.push(format_args!("{topic}-{index}"));
        }
    }
    waiting
}

/// Describes what a cutover would do to the topics of `status`.
fn preview(status: &Status, is_planned: bool) -> [String; 2] {
    let topics = status.topics.iter().filter(|(_, it)| it.state().follows_source());
    let names = few(topics.clone().map(|(name, _)| name));
    // Unlike the lag, the last known end of the source remains during an outage.
    let lags = status.copied_partitions().filter_map(|(.., it)| it?.source_offset?.checked_sub(it?.offset));
    let records = count(lags.map(|lag| lag.max(0)).fold(0, i64::saturating_add), "record");
    let consequence = match is_planned {
        true => "It first waits until everything is copied and the source is idle",
        false => "Whatever is not copied yet will be missing, and open transactions are aborted",
    };
    let topics = count(topics.count(), "topic");
    [
        format!("The cutover ends the copying of {topics}, and lets clients write to: {names}."),
        format!("{consequence}. The last known lag is {records}."),
    ]
}

/// Describes each known difference between a partition and its source after the cutover.
fn known_losses(partition: &PartitionStatus) -> Vec<String> {
    let mut losses = Vec::new();
    // `fork` is the offset from which the local log may differ from the source's.
    if let Some(fork) = partition.fork {
        losses.push(format!("mirroring had failed. From offset {fork} on, the source's records may differ"));
    }
    if let Some(end) = partition.source_offset.filter(|end| *end > partition.offset) {
        losses.push(format!("only the source has the offsets {} to {}", partition.offset, end - 1));
    }
    for (first, producer) in &partition.aborted {
        losses.push(format!(
            "aborted the transaction of producer {producer} from offset {first} on. Other partitions may \
             have its commit"
        ));
    }
    losses
}
