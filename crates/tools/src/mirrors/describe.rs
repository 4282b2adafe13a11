//! `kafka-cluster-mirrors --list` and `--describe`: prints the mirrors, and the state, lag and problems of
//! their partitions and groups, as tables or as JSON.
//!
//! A mirror copies topics and group offsets from another cluster, the source, and its lag is how far a local
//! partition is behind the source's. The brokers report each mirror as a [`Status`], which has two kinds of
//! messages: the `reason` of a partition that needs attention, and `notes` about everything else that cannot
//! be copied. A mirror is healthy if no partition has a reason and no note is an error. docs/mirrors.md
//! explains the states.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use ottla_mirror_core::{PartitionRow, Status, compare::Comparison};
use ottla_types::FirstFew;
use serde_json::{Value, json};

use super::{MirrorCommand, comparison, meter::ProgressMeter};
use crate::{
    group_tools::or_dash,
    table::{Table, Width},
};

/// Maximum lag in milliseconds at which a mirrored partition counts as caught up with a busy source.
const CAUGHT_UP_MS: i64 = 2_000;

fn rows(mirror: &Status, only_failed: bool) -> Vec<PartitionRow<'_>> {
    mirror.rows().filter(|row| !only_failed || row.state == PartitionRow::FAILED).collect()
}

fn is_healthy(mirror: &Status) -> bool {
    mirror.rows().all(|row| row.reason.is_none()) && !mirror.notes.iter().any(|note| note.is_error)
}

impl MirrorCommand<'_> {
    /// Prints all mirrors. Their JSON is an array, as that of the other commands that list something.
    pub(crate) async fn list(&mut self) -> Result<bool> {
        let mirrors = self.describe_all().await?;
        if self.is_json {
            let array = self.mirrors_json(&mirrors, false);
            self.console.line(format_args!("{array:#}"));
            return Ok(true);
        }
        let mut table = Table::new(mirrors);
        table.fitted_column("MIRROR", |it| it.name.clone());
        table.fitted_column("TOPICS", |it| it.topics.len().to_string());
        table.fitted_column("CLUSTER-ID", |it| it.cluster_id.clone());
        table.column("BOOTSTRAP-SERVERS", Width::Unpadded, |it| it.servers.clone());
        table.print(self.console);
        Ok(true)
    }

    /// Prints the named mirror, or all mirrors. With `watches`, it first shows the progress until no
    /// partition that can catch up is behind. Returns true if the mirrors are healthy.
    pub(crate) async fn describe(&mut self, only_failed: bool, watches: bool) -> Result<bool> {
        let mut mirrors = if self.name.is_empty() {
            self.describe_all().await?
        } else {
            vec![self.describe_selected().await?]
        };
        let mut meter = ProgressMeter::new();
        while watches && let Some(reason) = mirrors.iter().find_map(first_behind) {
            meter.show(&mirrors, &(self.reword)(&reason, &self.name));
            tokio::time::sleep(Duration::from_secs(1)).await;
            mirrors = self.describe_all().await?;
        }
        drop(meter);
        if self.is_json {
            self.print_json(&mirrors, only_failed);
        } else if mirrors.is_empty() {
            self.print_line("This cluster has no mirror. Use --create to create one.");
        } else {
            for mirror in &mirrors {
                self.print_tables(mirror, only_failed);
                self.print_problems(mirror);
            }
        }
        Ok(mirrors.iter().all(is_healthy))
    }

    fn print_tables(&mut self, mirror: &Status, only_failed: bool) {
        let mut table = Table::new(rows(mirror, only_failed));
        table.fitted_column("MIRROR", |_| mirror.name.clone());
        table.fitted_column("TOPIC", |row| row.topic.to_owned());
        table.fitted_column("PARTITION", |row| row.index.to_string());
        table.fitted_column("SOURCE-OFFSET", |row| or_dash(row.status.and_then(|it| it.source_offset)));
        table.fitted_column("OFFSET", |row| or_dash(row.status.map(|it| it.offset)));
        table.fitted_column("LAG", |row| or_dash(row.status.and_then(|it| it.lag)));
        table.fitted_column("LAG-SECONDS", |row| or_dash(row.status.and_then(|it| Some(it.lag_ms? / 1000))));
        table.column("STATE", Width::Unpadded, |row| row.state.to_owned());
        table.print(self.console);
        if !only_failed && !mirror.groups.is_empty() {
            let mut table = Table::new(&mirror.groups);
            table.fitted_column("GROUP", |it| it.group.escape_debug().to_string());
            table.fitted_column("TOPIC", |it| it.topic.clone());
            table.column("STATE", Width::Unpadded, |it| it.state.name().to_owned());
            table.print_after_blank_line(self.console);
        }
    }

    /// Prints each problem once, with the affected partitions, followed by the mirror's notes. Returns true
    /// if the mirror is healthy.
    pub(super) fn print_problems(&mut self, mirror: &Status) -> bool {
        let mut causes = BTreeMap::<String, FirstFew>::new();
        for PartitionRow { topic, index, reason, .. } in mirror.rows() {
            if let Some(reason) = reason {
                causes.entry(reason).or_default().push(format_args!("{topic}-{index}"));
            }
        }
        for (reason, partitions) in &causes {
            self.print_line(format_args!("{partitions}: {}", (self.reword)(reason, &mirror.name)));
        }
        for note in mirror.notes.iter().filter(|note| note.kind.is_none() && !causes.contains_key(&note.text))
        {
            let text = (self.reword)(&note.text, &mirror.name);
            self.print_line(format_args!("{}: {text}", if note.is_error { "error" } else { "note" }));
        }
        let mut comparison = Comparison::default();
        comparison.add_notes(mirror.notes.iter().filter(|note| note.kind.is_some()));
        self.print_comparison(&comparison);
        is_healthy(mirror)
    }

    pub(super) fn print_json(&mut self, mirrors: &[Status], only_failed: bool) {
        let mut result = json!({ "mirrors": self.mirrors_json(mirrors, only_failed) });
        if let Some(comparison) = &self.comparison {
            result["comparison"] = comparison::to_json(comparison);
        }
        self.console.line(format_args!("{result:#}"));
    }

    fn mirrors_json(&self, mirrors: &[Status], only_failed: bool) -> Value {
        let mirrors = mirrors.iter().map(|mirror| {
            let reword = |text: &str| (self.reword)(text, &mirror.name);
            let texts = |is_error| {
                let notes = mirror.notes.iter().filter(|it| it.is_error == is_error);
                Value::from_iter(notes.map(|it| reword(&it.text)))
            };
            let groups = mirror
                .groups
                .iter()
                .map(|it| json!({ "group": it.group, "topic": it.topic, "state": it.state.name() }));
            json!({
                "mirror": mirror.name,
                "bootstrap_servers": mirror.servers,
                "cluster_id": mirror.cluster_id,
                "partitions": Value::from_iter(rows(mirror, only_failed).iter().map(|row| partition_json(row, &reword))),
                "groups": Value::from_iter(groups),
                "errors": texts(true),
                "notes": texts(false),
            })
        });
        Value::from_iter(mirrors)
    }
}

fn partition_json(row: &PartitionRow<'_>, reword: &dyn Fn(&str) -> String) -> Value {
    let aborted = row.status.iter().flat_map(|it| &it.aborted);
    let aborted = aborted.map(|(first, producer)| json!({ "first_offset": first, "producer_id": producer }));
    json!({
        "topic": row.topic,
        "partition": row.index,
        "state": row.state,
        "reason": row.reason.as_deref().map(reword),
        "offset": row.status.map(|it| it.offset),
        "source_offset": row.status.and_then(|it| it.source_offset),
        "source_offset_age_ms": row.status.and_then(|it| it.source_age_ms),
        "lag": row.status.and_then(|it| it.lag),
        "lag_ms": row.status.and_then(|it| it.lag_ms),
        "aborted_transactions": Value::from_iter(aborted),
    })
}

/// Describes the first partition that `--watch` must still wait for, with the reason why it is behind.
/// Failed, paused and stopped partitions are ignored, because they do not catch up by themselves.
fn first_behind(mirror: &Status) -> Option<String> {
    let is_behind = |row: &PartitionRow<'_>| {
        ["MIRRORING", "WAITING", "OFFLINE"].contains(&row.state)
            && row.status.and_then(|it| it.lag_ms).is_none_or(|ms| ms > CAUGHT_UP_MS)
    };
    let PartitionRow { topic, index, reason, .. } = mirror.rows().find(is_behind)?;
    Some(format!("{topic}-{index}: {}", reason.as_deref().unwrap_or("its lag is not known yet")))
}
