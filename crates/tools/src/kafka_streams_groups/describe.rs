//! `--describe`: lag, members or states of groups.

use std::collections::BTreeSet;

use ottla_client::{Client, Node, OffsetSpec, StreamsGroup, partitions_of};
use ottla_codec::messages::streams_group_describe_response::{Assignment, Member};
use ottla_types::TopicPartition;

use super::STREAMS;
use crate::{
    Console, Exception, ParsedOptions, Result,
    group_tools::{or_dash, print_error},
    java,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let verbose = options.has("verbose");
    for id in STREAMS.ids(client, options).await? {
        let group = client.streams_group(&id).await.map_err(Exception::from_future)?;
        if options.has("state") {
            match group.state.as_str() {
                "Dead" => print_error(console, format_args!("Streams group '{id}' does not exist.")),
                "Empty" => print_error(console, format_args!("Streams group '{id}' has no active members.")),
                _ => {}
            }
            let coordinator = client.coordinator(&id).await.map_err(Exception::from_future)?;
            state(&group, &coordinator, verbose).print(console);
        } else if group.members.is_empty() {
            // Kafka's tool prints nothing, even if the group has offsets.
        } else if options.has("members") {
            members(&group, verbose).print(console);
        } else {
            offsets(client, &group, verbose)
                .await
                .map_err(Exception::wrap_in_execution_exception)?
                .print(console);
        }
    }
    Ok(())
}

fn state<'a>(group: &'a StreamsGroup, coordinator: &Node, verbose: bool) -> Table<&'a StreamsGroup> {
    let (host, port) = &coordinator.address;
    let mut table = Table::new([group]);
    table.column("GROUP", Width::AtLeast(15), |group| group.id.clone());
    table.column("COORDINATOR (ID)", Width::AtLeast(25), |_| format!("{host}:{port} ({})", coordinator.id));
    table.column("STATE", Width::Fixed(25), |group| group.state.clone());
    if verbose {
        table.column("GROUP-EPOCH", Width::Fixed(15), |group| group.epoch.to_string());
        table.column("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25), |group| group.target_epoch.to_string());
    }
    table.column("#MEMBERS", Width::Unpadded, |group| group.members.len().to_string());
    table
}

fn members(group: &StreamsGroup, verbose: bool) -> Table<&Member> {
    let mut table = Table::new(&group.members);
    table.column("GROUP", Width::AtLeast(15), |_| group.id.clone());
    if verbose {
        table.column("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25), |_| group.target_epoch.to_string());
        // Kafka's tool prints no space between the topology epoch and the member, so they are one column
        // here.
        table.column("TOPOLOGY-EPOCH MEMBER", Width::AtLeast(30), |member| {
            format!("{:<15}{}", group.topology_epoch, member.member_id.as_str())
        });
        table.column("MEMBER-PROTOCOL", Width::Fixed(15), |member| {
            String::from(if member.is_classic { "classic" } else { "streams" })
        });
        table.column("MEMBER-EPOCH", Width::Fixed(15), |member| member.member_epoch.to_string());
    } else {
        table.column("MEMBER", Width::AtLeast(15), |member| member.member_id.to_string());
    }
    table.column("PROCESS", Width::AtLeast(15), |member| member.process_id.to_string());
    table.column("CLIENT-ID", Width::AtLeast(15), |member| member.client_id.to_string());
    table.column("ASSIGNMENTS", Width::Unpadded, |member| {
        let target = if verbose { tasks(&member.target_assignment, "TARGET-") } else { String::new() };
        tasks(&member.assignment, "") + &target
    });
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
        for subtopology in
            group.subtopologies.iter().filter(|subtopology| subtopology.subtopology_id == task.subtopology_id)
        {
            let internal = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in subtopology.source_topics.iter().chain(internal) {
                partitions.extend(partitions_of(topic, &task.partitions));
            }
        }
    }
    partitions.retain(|partition| seen.insert(partition.clone()));
    java::partition_order(partitions, |at| at)
}

/// Returns a table with the lag of each partition that an active task reads.
async fn offsets(client: &Client, group: &StreamsGroup, verbose: bool) -> Result<Table<TopicPartition>> {
    let partitions = active_partitions(group);
    let starts = client.offsets(&partitions, OffsetSpec::EARLIEST).await?;
    let ends = client.offsets(&partitions, OffsetSpec::LATEST).await?;
    let committed = client.committed(&group.id).await?;
    let commit = |at: &TopicPartition| committed.get(at).copied().flatten();
    let offset = |at: &TopicPartition| commit(at).map(|commit| commit.offset);
    let mut table = Table::new(partitions);
    table.column("GROUP", Width::AtLeast(group.id.chars().count().max(15)), |_| group.id.clone());
    table.column("TOPIC", Width::AtLeast(15), |at| at.topic.to_string());
    table.column("PARTITION", Width::Fixed(10), |at| at.partition.to_string());
    if verbose {
        table.column("CURRENT-OFFSET", Width::Fixed(15), |at| or_dash(offset(at)));
        table.column("LEADER-EPOCH", Width::Fixed(15), |at| {
            or_dash(commit(at).and_then(|it| it.leader_epoch))
        });
        table.column("LOG-END-OFFSET", Width::Fixed(15), |at| or_dash(ends.get(at)));
    }
    table.column("OFFSET-LAG", if verbose { Width::Fixed(15) } else { Width::Unpadded }, |at| {
        // If a partition has no committed offset, its whole log counts as lag.
        let next = offset(at).or_else(|| starts.get(at).copied());
        or_dash(next.zip(ends.get(at).copied()).map(|(next, end)| end - next))
    });
    Ok(table)
}
