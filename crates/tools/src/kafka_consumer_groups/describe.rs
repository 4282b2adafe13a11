//! `--describe`: offsets, members or states of groups.

use std::collections::BTreeMap;

use ottla_types::{SharedSort as _, TopicPartition};

use super::group_ids;
use crate::{
    admin::{Committed, Group, Member, Spec, by_topic},
    client::Client,
    console::{self, Console},
    exception::Exception,
    group_tools::{or_dash, print_error},
    java,
    options::Given,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, given: &Given, console: &mut Console) -> Result<(), Exception> {
    let mut groups = BTreeMap::new();
    for id in group_ids(client, given).await? {
        let group = client.consumer_group(&id).await.map_err(Exception::from_future)?;
        groups.insert(id, group);
    }
    let verbose = given.has("verbose");
    // Nothing is printed if one of the groups has an error.
    let mut offsets = Vec::new();
    if !given.has("members") && !given.has("state") {
        for group in groups.values() {
            offsets.push(offset_rows(client, group).await?);
        }
        groups
            .values()
            .zip(offsets)
            .try_for_each(|(group, rows)| show_offsets(group, &rows, verbose, console))
    } else if given.has("members") {
        groups.values().try_for_each(|group| show_members(group, verbose, console))
    } else {
        groups.values().try_for_each(|group| show_state(group, verbose, console))
    }
}

/// Tells about groups without active members. Returns true if the group has something to show.
fn has_rows(group: &Group, rows: usize, console: &mut Console) -> Result<bool, Exception> {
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
            return Err(Exception::new("org.apache.kafka.common.KafkaException", text));
        }
    }
    Ok(group.state != "Dead" && rows > 0)
}

/// A partition for which a group has an offset or a member.
struct Row<'a> {
    at: TopicPartition,
    committed: Option<Committed>,
    end: Option<i64>,
    member: Option<&'a Member>,
}

/// Returns the rows of members first, those with the most partitions first.
async fn offset_rows<'a>(client: &Client, group: &'a Group) -> Result<Vec<Row<'a>>, Exception> {
    let wrapped = |error: Exception| error.in_execution().in_runtime();
    let committed = client.committed(&group.id).await.map_err(|error| wrapped(error.into()))?;
    let mut members: Vec<&Member> =
        group.members.iter().filter(|member| !member.assignment.is_empty()).collect();
    members.shared_sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));
    let mut parts: Vec<(Option<&Member>, Vec<TopicPartition>)> =
        members.into_iter().map(|member| (Some(member), member.assignment.clone())).collect();
    let assigned = |at: &&TopicPartition| parts.iter().any(|(_, partitions)| partitions.contains(at));
    let unassigned = committed.keys().filter(|at| !assigned(at)).cloned().collect();
    parts.push((None, unassigned));
    let all: Vec<TopicPartition> = parts.iter().flat_map(|(_, partitions)| partitions).cloned().collect();
    let ends = ends(client, &all).await.map_err(wrapped)?;
    let mut rows = Vec::new();
    for (member, mut partitions) in parts {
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
async fn ends(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, Exception> {
    let topics: Vec<String> = by_topic(partitions).into_keys().map(str::to_owned).collect();
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics = client.describe_topics(&topics, 2000).await?;
    let has_leader = |at: &&TopicPartition| {
        topics.iter().any(|topic| {
            *topic.name == *at.topic
                && !topic.partitions.iter().any(|one| one.index == at.partition && one.leader < 0)
        })
    };
    let led: Vec<TopicPartition> = partitions.iter().filter(has_leader).cloned().collect();
    Ok(client.offsets(&led, Spec::LATEST).await?)
}

fn show_offsets(
    group: &Group,
    rows: &[Row<'_>],
    verbose: bool,
    console: &mut Console,
) -> Result<(), Exception> {
    if !has_rows(group, rows.len(), console)? {
        return Ok(());
    }
    let mut columns = vec![
        ("GROUP", Width::AtLeast(15)),
        ("TOPIC", Width::AtLeast(15)),
        ("PARTITION", Width::Fixed(10)),
        ("LEADER-EPOCH", Width::Fixed(15)),
        ("CURRENT-OFFSET", Width::Fixed(15)),
        ("LOG-END-OFFSET", Width::Fixed(15)),
        ("LAG", Width::Fixed(15)),
        ("CONSUMER-ID", Width::AtLeast(15)),
        ("HOST", Width::AtLeast(15)),
        ("CLIENT-ID", Width::Open),
    ];
    const EPOCH: usize = 3;
    if !verbose {
        columns.remove(EPOCH);
    }
    let mut table = Table::new(columns);
    for Row { at, committed, end, member } in rows {
        let offset = committed.map(|committed| committed.offset);
        let mut texts = vec![
            group.id.clone(),
            at.topic.to_string(),
            at.partition.to_string(),
            or_dash(committed.and_then(|committed| committed.leader_epoch)),
            or_dash(offset),
            or_dash(*end),
            or_dash(offset.zip(*end).map(|(offset, end)| end - offset)),
            or_dash(member.map(|member| &member.id)),
            or_dash(member.map(|member| &member.host)),
            or_dash(member.map(|member| &member.client_id)),
        ];
        if !verbose {
            texts.remove(EPOCH);
        }
        table.row(texts);
    }
    show(&table, console);
    Ok(())
}

fn show(table: &Table, console: &mut Console) {
    console.line("");
    table.print(console);
}

/// Returns partitions in Kafka's short form: `topic:0,1;other:2`.
fn short(partitions: &[TopicPartition]) -> String {
    let topics = by_topic(partitions).into_iter().map(|(topic, mut partitions)| {
        partitions.sort_unstable();
        format!("{topic}:{}", java::join(&partitions, ","))
    });
    let text = topics.collect::<Vec<_>>().join(";");
    if text.is_empty() { "-".into() } else { text }
}

fn show_members(group: &Group, verbose: bool, console: &mut Console) -> Result<(), Exception> {
    has_rows(group, group.members.len(), console)?;
    let with_instance = group.members.iter().any(|member| member.instance.is_some());
    let is_upgrading =
        [true, false].iter().all(|kind| group.members.iter().any(|one| one.upgraded == Some(*kind)));
    let mut columns = vec![("GROUP", Width::AtLeast(15)), ("CONSUMER-ID", Width::AtLeast(15))];
    if with_instance {
        columns.push(("GROUP-INSTANCE-ID", Width::AtLeast(17)));
    }
    columns.extend([
        ("HOST", Width::AtLeast(15)),
        ("CLIENT-ID", Width::AtLeast(15)),
        ("#PARTITIONS", Width::Fixed(15)),
    ]);
    if verbose {
        columns.extend([
            ("CURRENT-EPOCH", Width::Fixed(15)),
            ("CURRENT-ASSIGNMENT", Width::AtLeast(20)),
            ("TARGET-EPOCH", Width::Fixed(15)),
            ("TARGET-ASSIGNMENT", Width::AtLeast(20)),
        ]);
    }
    if verbose && is_upgrading {
        columns.push(("UPGRADED", Width::Open));
    }
    if !verbose {
        // Kafka's lines end with a blank.
        columns.push(("", Width::Open));
    }
    let mut table = Table::new(columns);
    for member in &group.members {
        let mut texts = vec![group.id.clone(), member.id.clone()];
        if with_instance {
            texts.push(member.instance.clone().unwrap_or_default());
        }
        texts.extend([member.host.clone(), member.client_id.clone(), member.assignment.len().to_string()]);
        if verbose {
            texts.extend([
                or_dash(member.epoch),
                short(&member.assignment),
                or_dash(group.epochs.map(|(_, target)| target)),
                short(&member.target),
            ]);
        }
        if verbose && is_upgrading {
            texts.push(or_dash(member.upgraded));
        }
        if !verbose {
            texts.push(String::new());
        }
        table.row(texts);
    }
    show(&table, console);
    Ok(())
}

fn show_state(group: &Group, verbose: bool, console: &mut Console) -> Result<(), Exception> {
    if !has_rows(group, 1, console)? {
        return Ok(());
    }
    let mut columns = vec![
        ("GROUP", Width::AtLeast(15)),
        ("COORDINATOR (ID)", Width::AtLeast(25)),
        ("ASSIGNMENT-STRATEGY", Width::Fixed(20)),
        ("STATE", Width::Fixed(20)),
    ];
    let (host, port) = &group.coordinator.address;
    let mut texts = vec![
        group.id.clone(),
        format!("{host}:{port}  ({})", group.coordinator.id),
        or_dash(Some(&group.assignor).filter(|name| !name.is_empty())),
        group.state.clone(),
    ];
    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(15)), ("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25))]);
        texts.extend([
            or_dash(group.epochs.map(|(group, _)| group)),
            or_dash(group.epochs.map(|(_, target)| target)),
        ]);
    }
    columns.push(("#MEMBERS", Width::Open));
    texts.push(group.members.len().to_string());
    let mut table = Table::new(columns);
    table.row(texts);
    show(&table, console);
    Ok(())
}
