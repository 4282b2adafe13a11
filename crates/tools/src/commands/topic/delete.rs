//! `ottla topic delete` and `ottla topic trim`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, value_parser};
use ottla_client::{Client, Error, OffsetTarget};
use ottla_gatherer::contents::{OffsetRanges, unfinished_groups};
use ottla_report::section;
use serde_json::json;

use super::{existing, selected_partitions};
use crate::commands::{Output, count, few, output::table_of, prompt::Consent, time::parse_time};

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("end").required(true))]
pub struct TrimArgs {
    /// Name of the topic
    topic: String,
    /// Deletes the records before a time, such as 7d (ago) or 2026-01-31T14:30:00Z
    #[arg(long, group = "end", value_name = "TIME", value_parser = parse_time)]
    before: Option<i64>,
    /// Deletes the records before an offset
    #[arg(long, group = "end", value_name = "OFFSET", value_parser = value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Deletes all records
    #[arg(long, group = "end")]
    all: bool,
    /// Only these partitions, separated by commas
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn delete(client: &Client, args: &DeleteArgs, output: &mut Output) -> Result<u8> {
    let mut topics = BTreeMap::new();
    for name in &args.topics {
        topics.insert(name.clone(), existing(client, name).await?);
    }
    // With --yes, an urgent deletion must not wait for unresponsive brokers.
    if !args.consent.yes || args.consent.dry_run {
        let (_, snapshot) = ottla_gatherer::gather(client, section::GROUPS, None).await?;
        for (name, topic) in &topics {
            let records = OffsetRanges::of(client, [topic]).await.records();
            let groups = unfinished_groups(snapshot.reports.values(), name).unwrap_or_default();
            output.line_now(format_args!("This deletes the topic {name} with {records}. {groups}"));
        }
    }
    let names = Vec::from_iter(topics.into_keys());
    let is_applied = args.consent.ask(&format!("Delete {}?", count(names.len(), "topic")))?;
    let mut failed = if is_applied { client.delete_topics(&names).await? } else { Vec::new() };
    let remaining = few(failed.iter().map(|(name, _)| name));
    if let Some((_, error)) = failed.pop() {
        let others = if names.len() > failed.len() + 1 { " (the other topics are deleted)" } else { "" };
        return Err(error).context(format!("cannot delete {remaining}{others}"));
    }
    output.finish_change(is_applied, format!("Deleted {}.", few(&names)), json!({ "topics": names }))
}

pub(super) async fn trim(client: &Client, args: &TrimArgs, output: &mut Output) -> Result<u8> {
    let name = &args.topic;
    let partitions = selected_partitions(&existing(client, name).await?, &args.partition)?;
    let time = args.before.map(OffsetTarget::Time);
    let target = time.or(args.before_offset.map(OffsetTarget::Offset)).unwrap_or(OffsetTarget::End);
    // The offsets are fixed now, so that records which arrive while the user reads the preview stay.
    let mut ends = BTreeMap::new();
    let mut rows = Vec::new();
    let mut total = 0;
    for (at, found) in client.target_offsets(&partitions, &target).await? {
        let end = found.offset();
        let deleted = end - found.log.start;
        rows.push(json!({
            "partition": at.partition, "old_start_offset": found.log.start, "new_start_offset": end,
            "record_count": deleted,
        }));
        total += deleted;
        ends.insert(at, end);
    }
    let records = count(total, "record");
    output.line_now(table_of(&["partition", "old_start_offset", "new_start_offset", "record_count"], &rows));
    let is_applied = args.consent.ask(&format!("Delete {records} of {name}?"))?;
    if is_applied {
        client.delete_records_before(partitions, ends, 0).await.map_err(Error::of_record_deletion)?;
    }
    output.finish_change(
        is_applied,
        format!("Deleted {records} of {name}."),
        json!({ "topic": name, "partitions": rows }),
    )
}
