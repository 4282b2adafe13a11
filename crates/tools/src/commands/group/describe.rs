//! `ottla group list` and `ottla group describe`.

use std::collections::{BTreeMap, HashMap};

use anyhow::Result;
use futures::{StreamExt as _, stream};
use ottla_client::Client;
use ottla_diagnosis::{Diagnosis, GroupDiagnosis, GroupIndex};
use ottla_gatherer::{
    GROUPS, gather,
    group::{GroupProgress, Member, Position},
};
use ottla_report::GroupLag;
use ottla_types::{ErrorCode, SharedSort as _};
use serde_json::{Value, json};

use super::FoundGroup;
use crate::{
    commands::{
        Output, UNHEALTHY, findings,
        output::{partition_object, table_of},
    },
    console,
};

/// Number of groups that are described at the same time on brokers without reports.
const CONCURRENT_GROUPS: usize = 16;

pub(super) async fn list(client: &Client, output: &mut Output) -> Result<u8> {
    let (_, snapshot) = gather(client, GROUPS, None).await?;
    let diagnosis = Diagnosis::of_groups(&snapshot);
    let index = GroupIndex::of(&snapshot);
    let listed: HashMap<_, _> = index.listed().map(|group| (&group.id, group)).collect();
    let mut groups = BTreeMap::new();
    for group in &diagnosis.groups {
        groups.insert(group.id.clone(), summary(listed[&group.id], &[], Some(group), output));
    }
    for finding in &diagnosis.cluster {
        console::error(&format!("warning: {} {}\n", finding.evidence, finding.remedy));
    }
    // Apache Kafka sends no reports.
    if snapshot.brokers.iter().any(|it| !it.is_fenced && !snapshot.reports.contains_key(&it.id)) {
        let topics = client.topics().await?;
        let mut others = client.groups(&[], &[]).await?;
        others.retain(|group| !groups.contains_key(&group.id));
        let described =
            stream::iter(&others).map(|group| GroupProgress::without_reports(client, group, &topics));
        for group in described.buffered(CONCURRENT_GROUPS).collect::<Vec<_>>().await {
            match group {
                Ok(it) => {
                    groups.insert(it.listed.id.clone(), summary(&it.listed, &it.positions, None, output))
                }
                // The group was deleted after it had been listed.
                Err(error) if error.code() == ErrorCode::GROUP_ID_NOT_FOUND => None,
                Err(error) => return Err(error.into()),
            };
        }
    }
    output.list(&["group", "type", "state", "member_count", "lag", "verdict"], groups.into_values().collect())
}

/// Returns the fields that describe a group as a whole. Without a diagnosis, the lag is that of `positions`.
fn summary(
    group: &GroupLag,
    positions: &[Position],
    diagnosis: Option<&GroupDiagnosis>,
    output: &Output,
) -> Value {
    let mut object = diagnosis.map_or_else(
        || {
            let lag: Option<i64> = positions.iter().map(|position| position.lag).sum();
            json!({
                "group": group.id, "type": group.kind, "member_count": group.members, "verdict": null,
                "lag": lag, "lag_ms": null, "findings": [],
            })
        },
        |diagnosis| findings::group_object(diagnosis, &output.command_prefix),
    );
    object["state"] = json!(group.state);
    object
}

/// Prints a group, and returns the exit code.
pub(super) fn print(group: &FoundGroup, output: &mut Output) -> u8 {
    let GroupProgress { listed, members, positions } = &group.progress;
    let mut object = summary(listed, positions, group.diagnosis.as_ref(), output);
    output.line(table_of(&["group", "type", "state", "member_count", "lag"], &[object.clone()]));
    output.line("");
    match &group.diagnosis {
        Some(diagnosis) => findings::print_group(diagnosis, output),
        None => output.line("There is no diagnosis, because it needs the report of an Ottla broker."),
    }
    let owners: HashMap<_, _> =
        members.iter().flat_map(|it| it.partitions.iter().map(move |at| (at, it))).collect();
    let mut sorted = Vec::from_iter(positions);
    sorted.shared_sort_by(|a, b| a.partition.cmp(&b.partition));
    let mut partitions = Vec::from_iter(sorted.into_iter().map(|it| {
        json!({
            "topic": &*it.partition.topic, "partition": it.partition.partition, "offset": it.next_offset,
            "end_offset": it.offsets.as_ref().map(|log| log.end), "lag": it.lag,
            "lag_ms": it.age.is_exact.then_some(it.age.ms), "age": it.age.to_string(),
            "client_id": owners.get(&it.partition).map(|member| &member.client_id),
        })
    }));
    output.section(&["topic", "partition", "offset", "end_offset", "lag", "age", "client_id"], &partitions);
    // Scripts have `lag_ms` instead.
    partitions.iter_mut().filter_map(Value::as_object_mut).for_each(|it| _ = it.remove("age"));
    let member = |it: &Member| {
        let partitions =
            Vec::from_iter(it.partitions.iter().map(|at| partition_object(&at.topic, at.partition)));
        json!({ "member_id": it.id, "client_id": it.client_id, "host": it.host, "partitions": partitions })
    };
    let members = Vec::from_iter(members.iter().map(member));
    output.section(&["member_id", "client_id", "host", "partitions"], &members);
    object["partitions"] = partitions.into();
    object["members"] = members.into();
    output.print_json(|| object);
    if group.diagnosis.as_ref().is_some_and(|it| it.verdict().is_problem()) { UNHEALTHY } else { 0 }
}
