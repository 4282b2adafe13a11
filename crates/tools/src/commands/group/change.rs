//! `ottla group reset-offsets`, `delete` and `delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, value_parser};
use ottla_client::{Client, OffsetTarget, by_topic};
use ottla_diagnosis::text::{count, quoted};
use ottla_gatherer::group::{GroupProgress, delete_offsets, lost_progress, reset_effect, reset_offsets};
use ottla_report::GroupLag;
use ottla_types::{CollectTree as _, TopicPartition};
use serde_json::json;

use super::find;
use crate::commands::{
    Output, few,
    output::table_of,
    prompt::Consent,
    time::parse_time,
    topic::{existing, selected_partitions},
};

type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub struct ResetArgs {
    /// Id of the group
    group: String,
    /// Continues at the oldest record
    #[arg(long, alias = "to-earliest", group = "target")]
    to_start: bool,
    /// Skips all records
    #[arg(long, alias = "to-latest", group = "target")]
    to_end: bool,
    /// Continues at this offset
    #[arg(long, group = "target", value_name = "OFFSET", value_parser = value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Continues at a time, such as 1h (ago) or 2026-01-31T14:30:00Z
    #[arg(long, group = "target", value_name = "TIME", value_parser = parse_time)]
    to_time: Option<i64>,
    /// Skips this many records in each partition, or repeats them if the number is negative
    #[arg(long, group = "target", value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Only this topic, which the group need not have read. May be repeated [default: all of the group]
    #[arg(long, short)]
    topic: Vec<String>,
    /// Only these partitions of the topics, separated by commas
    #[arg(long, short, value_name = "N", value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
    #[command(flatten)]
    consent: Consent,
}

impl ResetArgs {
    fn target(&self, partitions: &[TopicPartition], committed: &Offsets) -> Result<OffsetTarget> {
        if let Some(by) = self.shift_by {
            let shift = |at: &TopicPartition| {
                let remedy = "Select other partitions, or use --to-offset";
                let offset = committed
                    .get(at)
                    .with_context(|| format!("the group has no offset in {at} to shift. {remedy}"))?;
                Ok((at.clone(), offset.saturating_add(by)))
            };
            return partitions.iter().map(shift).collect::<Result<_>>().map(OffsetTarget::Offsets);
        }
        let time = self.to_time.map(OffsetTarget::Time);
        let edge = if self.to_start { OffsetTarget::Start } else { OffsetTarget::End };
        Ok(time.or(self.to_offset.map(OffsetTarget::Offset)).unwrap_or(edge))
    }
}

pub(super) async fn reset(client: &Client, args: &ResetArgs, output: &mut Output) -> Result<u8> {
    let id = &args.group;
    let group = match find(client, id).await? {
        Ok(found) => found.progress,
        Err(missing) if args.topic.is_empty() => return Err(missing),
        Err(missing) => {
            output.line_now(format_args!("note: {missing}\nThe reset creates a consumer group."));
            GroupProgress {
                listed: GroupLag { id: id.clone(), ..GroupLag::default() },
                ..GroupProgress::default()
            }
        }
    };
    let mut partitions = Vec::new();
    // Brokers refuse a request that names a partition twice.
    for name in BTreeSet::from_iter(&args.topic) {
        partitions.extend(selected_partitions(&existing(client, name).await?, &args.partition)?);
    }
    if args.topic.is_empty() {
        partitions.extend(group.positions.iter().map(|position| position.partition.clone()));
    }
    ensure!(!partitions.is_empty(), "the group {} has no offsets. Name a topic with --topic", quoted(id));
    let old: Offsets =
        group.positions.iter().filter_map(|it| Some((it.partition.clone(), it.next_offset?))).collect_tree();
    let found = client.target_offsets(&partitions, &args.target(&partitions, &old)?).await?;
    let new: Offsets = found.into_iter().map(|(at, found)| (at, found.offset())).collect_tree();
    let rows = Vec::from_iter(new.iter().map(|(at, new)| {
        let old = old.get(at).copied();
        json!({
            "topic": &*at.topic, "partition": at.partition, "old_offset": old, "new_offset": new,
            "effect": reset_effect(old, *new),
        })
    }));
    output.line_now(table_of(&["topic", "partition", "old_offset", "new_offset", "effect"], &rows));
    if !args.consent.dry_run {
        ensure_empty(&group.listed)?;
    }
    let is_applied = args.consent.ask("Reset the offsets?")?;
    if is_applied {
        reset_offsets(client, &group.listed, &new).await?;
    }
    let text = format!("The group {} has new offsets in {}.", quoted(id), count(new.len(), "partition"));
    output.finish_change(is_applied, text, json!({ "group": id, "partitions": rows }))
}

/// Deletes a group, or only its offsets in a topic.
pub(super) async fn delete(
    client: &Client,
    id: &str,
    topic: Option<&str>,
    consent: &Consent,
    output: &mut Output,
) -> Result<u8> {
    let GroupProgress { listed, positions, .. } = find(client, id).await??.progress;
    let lost =
        positions.iter().filter(|position| topic.is_none_or(|name| *position.partition.topic == *name));
    let partitions = Vec::from_iter(lost.clone().map(|position| position.partition.clone()));
    let mut subject = format!("the group {}", quoted(id));
    if let Some(name) = topic {
        let topics = by_topic(positions.iter().map(|position| &position.partition));
        ensure!(
            !partitions.is_empty(),
            "{subject} has no offsets in {name}. Its topics are: {}",
            few(topics.keys())
        );
        subject = format!("the offsets of {subject} in {name}");
    } else {
        ensure_empty(&listed)?;
    }
    output.line_now(format_args!("The group loses its progress. {}", lost_progress(lost)));
    let is_applied = consent.ask(&format!("Delete {subject}?"))?;
    match topic {
        _ if !is_applied => {}
        Some(_) => delete_offsets(client, &listed, &partitions).await?,
        None => client.delete_group(id).await?,
    }
    output.finish_change(is_applied, format!("Deleted {subject}."), json!({ "group": id, "topic": topic }))
}

/// Fails before the user is asked in vain. The coordinator checks again.
fn ensure_empty(group: &GroupLag) -> Result<()> {
    let members = count(group.members, "member");
    ensure!(
        group.members == 0,
        "the group {} has {members}. Stop the group's members first",
        quoted(&group.id)
    );
    Ok(())
}
