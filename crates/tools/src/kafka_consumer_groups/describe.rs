//! `--describe`: offsets, members or states of groups.

use std::collections::BTreeMap;

use ottla_client::{Client, CommittedOffset, Error, Group, Member, OffsetSpec, by_topic};
use ottla_types::{SharedSort as _, TopicPartition};

use super::group_ids;
use crate::{
    Console, Exception, ParsedOptions, Result, console,
    group_tools::{
        or_dash, print_error,
        reset::{Offsets, leaders},
    },
    java,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let mut groups = BTreeMap::new();
    for id in group_ids(client, options).await? {
        let group = client.consumer_group(&id).await.map_err(Exception::from_future)?;
        groups.insert(id, group);
    }
    let verbose = options.has("verbose");
    if options.has("members") || options.has("state") {
        let show = if options.has("members") { show_members } else { show_state };
        return groups.values().try_for_each(|group| show(group, verbose, console));
    }
    // Nothing is printed if one of the groups has an error.
    let mut offsets = Vec::new();
    for group in groups.values() {
        offsets.push((group, offset_rows(client, group).await?));
    }
    offsets.iter().try_for_each(|(group, rows)| show_offsets(group, rows, verbose, console))
}

/// Prints a notice if the group is dead, empty or rebalancing. Returns true if the group has rows to show.
fn report_state(group: &Group, rows: usize, console: &mut Console) -> Result<bool> {
    let id = &group.id;
    match group.state.as_str() {
        "Dead" => print_error(console, format_args!("Consumer group '{id}' does not exist.")),
        "Empty" => console::error(&format!("\nConsumer group '{id}' has no active members.\n")),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            console::error(&format!("\nWarning: Consumer group '{id}' is rebalancing.\n"));
        }
        "Stable" => {}
        other => {
            let text = format!("Expected a valid consumer group state, but found '{other}'.");
            return Err(Exception::kafka(text));
        }
    }
    Ok(group.state != "Dead" && rows > 0)
}

/// A partition for which a group has an offset or a member.
struct Row<'a> {
    at: TopicPartition,
    committed: Option<CommittedOffset>,
    end: Option<i64>,
    member: Option<&'a Member>,
}

/// Returns the rows of the offsets table. Assigned partitions come first, starting with the member that has
/// the most partitions, and unassigned partitions come last.
async fn offset_rows<'a>(client: &Client, group: &'a Group) -> Result<Vec<Row<'a>>> {
    let committed = client.committed(&group.id).await.map_err(Exception::unchecked)?;
    let mut members: Vec<&Member> =
        group.members.iter().filter(|member| !member.assignment.is_empty()).collect();
    members.shared_sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));
    let mut by_member: Vec<(Option<&Member>, Vec<TopicPartition>)> =
        members.into_iter().map(|member| (Some(member), member.assignment.clone())).collect();
    let assigned = |at: &&TopicPartition| by_member.iter().any(|(_, partitions)| partitions.contains(at));
    let unassigned = committed.keys().filter(|at| !assigned(at)).cloned().collect();
    by_member.push((None, unassigned));
    let all: Vec<TopicPartition> = by_member.iter().flat_map(|(_, partitions)| partitions).cloned().collect();
    let ends = end_offsets(client, &all).await.map_err(Exception::unchecked)?;
    let mut rows = Vec::new();
    for (member, mut partitions) in by_member {
        partitions.shared_sort_by(Ord::cmp);
        rows.extend(partitions.into_iter().map(|at| Row {
            committed: committed.get(&at).copied().flatten(),
            end: ends.get(&at).copied(),
            at,
            member,
        }));
    }
    Ok(rows)
}

/// Returns the log end offsets of partitions with a leader.
async fn end_offsets(client: &Client, partitions: &[TopicPartition]) -> Result<Offsets, Error> {
    let leaders = leaders(client, partitions).await?;
    let has_leader = |at: &&TopicPartition| leaders.get(*at).is_none_or(|leader| *leader >= 0);
    client.offsets(&Vec::from_iter(partitions.iter().filter(has_leader).cloned()), OffsetSpec::LATEST).await
}

fn show_offsets(group: &Group, rows: &[Row<'_>], verbose: bool, console: &mut Console) -> Result<()> {
    if !report_state(group, rows.len(), console)? {
        return Ok(());
    }
    let offset = |row: &Row<'_>| row.committed.map(|committed| committed.offset);
    let epoch = |row: &Row<'_>| row.committed.and_then(|committed| committed.leader_epoch);
    let lag = |row: &Row<'_>| offset(row).zip(row.end).map(|(offset, end)| end - offset);
    let mut table = Table::new(rows);
    table.column("GROUP", Width::AtLeast(15), |_| group.id.clone());
    table.column("TOPIC", Width::AtLeast(15), |row| row.at.topic.to_string());
    table.column("PARTITION", Width::Fixed(10), |row| row.at.partition.to_string());
    if verbose {
        table.column("LEADER-EPOCH", Width::Fixed(15), |row| or_dash(epoch(row)));
    }
    table.column("CURRENT-OFFSET", Width::Fixed(15), |row| or_dash(offset(row)));
    table.column("LOG-END-OFFSET", Width::Fixed(15), |row| or_dash(row.end));
    table.column("LAG", Width::Fixed(15), |row| or_dash(lag(row)));
    table.column("CONSUMER-ID", Width::AtLeast(15), |row| or_dash(row.member.map(|member| &member.id)));
    table.column("HOST", Width::AtLeast(15), |row| or_dash(row.member.map(|member| &member.host)));
    table.column("CLIENT-ID", Width::Unpadded, |row| or_dash(row.member.map(|member| &member.client_id)));
    table.print_after_blank_line(console);
    Ok(())
}

/// Returns partitions in Kafka's short form: `topic:0,1;other:2`.
fn format_assignment(partitions: &[TopicPartition]) -> String {
    let topics = by_topic(partitions).into_iter().map(|(topic, mut partitions)| {
        partitions.sort_unstable();
        format!("{topic}:{}", java::join(&partitions, ","))
    });
    let text = topics.collect::<Vec<_>>().join(";");
    if text.is_empty() { "-".into() } else { text }
}

fn show_members(group: &Group, verbose: bool, console: &mut Console) -> Result<()> {
    report_state(group, group.members.len(), console)?;
    let with_instance = group.members.iter().any(|member| member.instance.is_some());
    // True if the group has members of both the classic protocol and the consumer protocol.
    let is_upgrading =
        [true, false].iter().all(|kind| group.members.iter().any(|one| one.upgraded == Some(*kind)));
    let mut table = Table::new(&group.members);
    table.column("GROUP", Width::AtLeast(15), |_| group.id.clone());
    table.column("CONSUMER-ID", Width::AtLeast(15), |member| member.id.clone());
    if with_instance {
        table.column("GROUP-INSTANCE-ID", Width::AtLeast(17), |one| one.instance.clone().unwrap_or_default());
    }
    table.column("HOST", Width::AtLeast(15), |member| member.host.clone());
    table.column("CLIENT-ID", Width::AtLeast(15), |member| member.client_id.clone());
    table.column("#PARTITIONS", Width::Fixed(15), |member| member.assignment.len().to_string());
    if verbose {
        table.column("CURRENT-EPOCH", Width::Fixed(15), |member| or_dash(member.epoch));
        table
            .column("CURRENT-ASSIGNMENT", Width::AtLeast(20), |member| format_assignment(&member.assignment));
        table.column("TARGET-EPOCH", Width::Fixed(15), |_| or_dash(group.epochs.map(|(_, target)| target)));
        table.column("TARGET-ASSIGNMENT", Width::AtLeast(20), |member| format_assignment(&member.target));
        if is_upgrading {
            table.column("UPGRADED", Width::Unpadded, |member| or_dash(member.upgraded));
        }
    } else {
        // Kafka's lines end with a space.
        table.column("", Width::Unpadded, |_| String::new());
    }
    table.print_after_blank_line(console);
    Ok(())
}

fn show_state(group: &Group, verbose: bool, console: &mut Console) -> Result<()> {
    if !report_state(group, 1, console)? {
        return Ok(());
    }
    let (host, port) = &group.coordinator.address;
    let coordinator = group.coordinator.id;
    let assignor = if group.assignor.is_empty() { "-" } else { group.assignor.as_str() };
    let mut table = Table::new([group]);
    table.column("GROUP", Width::AtLeast(15), |group| group.id.clone());
    table.column("COORDINATOR (ID)", Width::AtLeast(25), |_| format!("{host}:{port}  ({coordinator})"));
    table.column("ASSIGNMENT-STRATEGY", Width::Fixed(20), |_| assignor.to_owned());
    table.column("STATE", Width::Fixed(20), |group| group.state.clone());
    if verbose {
        let (epoch, target) = group.epochs.unzip();
        table.column("GROUP-EPOCH", Width::Fixed(15), |_| or_dash(epoch));
        table.column("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25), |_| or_dash(target));
    }
    table.column("#MEMBERS", Width::Unpadded, |group| group.members.len().to_string());
    table.print_after_blank_line(console);
    Ok(())
}
