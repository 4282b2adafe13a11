//! `--describe`: lag, members or states of groups.

use std::collections::BTreeSet;

use ottla_codec::messages::streams_group_describe_response::Assignment;
use ottla_types::TopicPartition;

use super::STREAMS;
use crate::{
    admin::{Spec, StreamsGroup},
    client::{Client, Node},
    console::Console,
    exception::Exception,
    group_tools::{or_dash, print_error},
    java,
    options::Given,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, given: &Given, console: &mut Console) -> Result<(), Exception> {
    let verbose = given.has("verbose");
    for id in STREAMS.ids(client, given).await? {
        let group = client.streams_group(&id).await.map_err(Exception::from_future)?;
        if given.has("state") {
            match group.state.as_str() {
                "Dead" => print_error(console, format_args!("Streams group '{id}' does not exist.")),
                "Empty" => print_error(console, format_args!("Streams group '{id}' has no active members.")),
                _ => {}
            }
            let coordinator = client.coordinator(&id).await.map_err(Exception::from_future)?;
            state(&group, &coordinator, verbose).print(console);
        } else if group.members.is_empty() {
            // Kafka's tool prints nothing, even if the group has offsets.
        } else if given.has("members") {
            members(&group, verbose).print(console);
        } else {
            offsets(client, &group, verbose).await.map_err(Exception::in_execution)?.print(console);
        }
    }
    Ok(())
}

fn state(group: &StreamsGroup, coordinator: &Node, verbose: bool) -> Table {
    let mut columns = vec![
        ("GROUP", Width::AtLeast(15)),
        ("COORDINATOR (ID)", Width::AtLeast(25)),
        ("STATE", Width::Fixed(25)),
    ];
    let (host, port) = &coordinator.address;
    let mut texts =
        vec![group.id.clone(), format!("{host}:{port} ({})", coordinator.id), group.state.clone()];
    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(15)), ("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25))]);
        texts.extend([group.epoch.to_string(), group.target_epoch.to_string()]);
    }
    columns.push(("#MEMBERS", Width::Open));
    texts.push(group.members.len().to_string());
    let mut table = Table::new(columns);
    table.row(texts);
    table
}

fn members(group: &StreamsGroup, verbose: bool) -> Table {
    let mut columns = vec![("GROUP", Width::AtLeast(15))];
    if verbose {
        // Kafka's tool has no blank between the topology epoch and the member, so they are one column here.
        columns.extend([
            ("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25)),
            ("TOPOLOGY-EPOCH MEMBER", Width::AtLeast(30)),
            ("MEMBER-PROTOCOL", Width::Fixed(15)),
            ("MEMBER-EPOCH", Width::Fixed(15)),
        ]);
    } else {
        columns.push(("MEMBER", Width::AtLeast(15)));
    }
    columns.extend([
        ("PROCESS", Width::AtLeast(15)),
        ("CLIENT-ID", Width::AtLeast(15)),
        ("ASSIGNMENTS", Width::Open),
    ]);
    let mut table = Table::new(columns);
    for member in &group.members {
        let mut texts = vec![group.id.clone()];
        let mut assignments = tasks(&member.assignment, "");
        if verbose {
            texts.extend([
                group.target_epoch.to_string(),
                format!("{:<15}{}", group.topology_epoch, member.member_id.as_str()),
                String::from(if member.is_classic { "classic" } else { "streams" }),
                member.member_epoch.to_string(),
            ]);
            assignments += &tasks(&member.target_assignment, "TARGET-");
        } else {
            texts.push(member.member_id.to_string());
        }
        texts.extend([member.process_id.to_string(), member.client_id.to_string(), assignments]);
        table.row(texts);
    }
    table
}

/// Returns tasks in Kafka's form: `ACTIVE: 0:[0,1]; 1:[0]; STANDBY: 1:[1]; `.
fn tasks(assignment: &Assignment, prefix: &str) -> String {
    let roles = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    let mut text = String::new();
    for (role, tasks) in roles.into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        text += &format!("{prefix}{role}: ");
        for task in tasks {
            text += &format!("{}:[{}]; ", task.subtopology_id.as_str(), java::join(&task.partitions, ","));
        }
    }
    text
}

/// Returns the partitions that the active tasks read, in the order of Kafka's tool.
fn active_partitions(group: &StreamsGroup) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    let mut seen = BTreeSet::new();
    for task in group.members.iter().flat_map(|member| &member.assignment.active_tasks) {
        for part in group.subtopologies.iter().filter(|part| part.subtopology_id == task.subtopology_id) {
            let internal = part.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in part.source_topics.iter().chain(internal) {
                partitions
                    .extend(task.partitions.iter().map(|index| TopicPartition::new(topic.as_str(), *index)));
            }
        }
    }
    partitions.retain(|partition| seen.insert(partition.clone()));
    java::partition_order(partitions, |at| at)
}

async fn offsets(client: &Client, group: &StreamsGroup, verbose: bool) -> Result<Table, Exception> {
    let partitions = active_partitions(group);
    let starts = client.offsets(&partitions, Spec::EARLIEST).await?;
    let ends = client.offsets(&partitions, Spec::LATEST).await?;
    let committed = client.committed(&group.id).await?;
    let mut columns = vec![
        ("GROUP", Width::AtLeast(group.id.chars().count().max(15))),
        ("TOPIC", Width::AtLeast(15)),
        ("PARTITION", Width::Fixed(10)),
    ];
    if verbose {
        let more = ["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET", "OFFSET-LAG"];
        columns.extend(more.map(|heading| (heading, Width::Fixed(15))));
    } else {
        columns.push(("OFFSET-LAG", Width::Open));
    }
    let mut table = Table::new(columns);
    for at in &partitions {
        let committed = committed.get(at).copied().flatten();
        let offset = committed.map(|committed| committed.offset);
        let end = ends.get(at).copied();
        let mut texts = vec![group.id.clone(), at.topic.to_string(), at.partition.to_string()];
        if verbose {
            let epoch = committed.and_then(|committed| committed.leader_epoch);
            texts.extend([or_dash(offset), or_dash(epoch), or_dash(end)]);
        }
        // The whole log is the lag of a partition without a committed offset.
        let next = offset.or_else(|| starts.get(at).copied());
        texts.push(or_dash(next.zip(end).map(|(next, end)| end - next)));
        table.row(texts);
    }
    Ok(table)
}
