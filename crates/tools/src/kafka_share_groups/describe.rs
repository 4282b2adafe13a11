//! `--describe`: offsets, members or states of groups.

use std::collections::BTreeMap;

use ottla_client::{Client, Node, ShareGroup, SharePartitionProgress};
use ottla_codec::messages::share_group_describe_response::Member;
use ottla_types::{SharedSort as _, TopicPartition};

use super::SHARE;
use crate::{
    Console, Exception, ParsedOptions, Result, console,
    group_tools::{or_dash, print_error},
    java,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    // Nothing is printed if one of the groups does not exist.
    let mut groups = BTreeMap::new();
    for id in SHARE.ids(client, options).await? {
        let group = client.share_group(&id).await.map_err(Exception::from_future)?;
        groups.insert(id, group);
    }
    let verbose = options.has("verbose");
    for (id, group) in &groups {
        if options.has("members") {
            mention_inactive(id, group, console);
            if !group.members.is_empty() {
                members(id, group, verbose).print_after_blank_line(console);
            }
        } else if options.has("state") {
            mention_inactive(id, group, console);
            let coordinator = client.coordinator(id).await.map_err(Exception::from_future)?;
            state(group, &coordinator, verbose).print_after_blank_line(console);
        } else {
            let progress = client.share_progress(id).await.map_err(Exception::unchecked)?;
            if progress.is_empty() {
                console.line(format_args!("\nShare group '{id}' has no offset information."));
                continue;
            }
            show_offsets(id, &progress, verbose, console);
        }
    }
    Ok(())
}

fn mention_inactive(id: &str, group: &ShareGroup, console: &mut Console) {
    match group.group_state.as_str() {
        "Dead" => print_error(console, format_args!("Share group '{id}' does not exist.")),
        "Empty" => console::error(&format!("\nShare group '{id}' has no active members.\n")),
        _ => {}
    }
}

fn show_offsets(
    id: &str,
    rows: &BTreeMap<TopicPartition, SharePartitionProgress>,
    verbose: bool,
    console: &mut Console,
) {
    let mut table = Table::new(rows);
    table.column("GROUP", Width::AtLeast(15), |_| id.to_owned());
    table.column("TOPIC", Width::AtLeast(15), |(at, _)| at.topic.to_string());
    table.column("PARTITION", Width::Fixed(10), |(at, _)| at.partition.to_string());
    if verbose {
        table.column("LEADER-EPOCH", Width::Fixed(13), |(_, progress)| or_dash(progress.leader_epoch));
    }
    table.column("START-OFFSET", Width::Fixed(13), |(_, progress)| or_dash(progress.start_offset));
    table.column("LAG", Width::Unpadded, |(_, progress)| or_dash(progress.lag));
    table.print_after_blank_line(console);
}

fn state<'a>(group: &'a ShareGroup, coordinator: &Node, verbose: bool) -> Table<&'a ShareGroup> {
    let (host, port) = &coordinator.address;
    let mut table = Table::new([group]);
    table.column("GROUP", Width::AtLeast(15), |group| group.group_id.to_string());
    table.column("COORDINATOR (ID)", Width::AtLeast(25), |_| format!("{host}:{port}  ({})", coordinator.id));
    table.column("STATE", Width::Fixed(15), |group| group.group_state.to_string());
    if verbose {
        table.column("GROUP-EPOCH", Width::Fixed(12), |group| group.group_epoch.to_string());
        table.column("ASSIGNMENT-EPOCH", Width::Fixed(17), |group| group.assignment_epoch.to_string());
    }
    table.column("#MEMBERS", Width::Unpadded, |group| group.members.len().to_string());
    table
}

fn members<'a>(id: &str, group: &'a ShareGroup, verbose: bool) -> Table<&'a Member> {
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.shared_sort_by_key(|member| member.member_id.to_string());
    let mut table = Table::new(members);
    table.column("GROUP", Width::AtLeast(15), |_| id.to_owned());
    table.column("CONSUMER-ID", Width::AtLeast(15), |member| member.member_id.to_string());
    table.column("HOST", Width::AtLeast(15), |member| member.client_host.to_string());
    table.column("CLIENT-ID", Width::AtLeast(15), |member| member.client_id.to_string());
    table.column("#PARTITIONS", Width::Fixed(12), |member| {
        let topics = member.assignment.topic_partitions.iter();
        topics.map(|topic| topic.partitions.len()).sum::<usize>().to_string()
    });
    if verbose {
        table.column("MEMBER-EPOCH", Width::Fixed(13), |member| member.member_epoch.to_string());
    }
    table.column("ASSIGNMENT", Width::Unpadded, |member| assignment(member));
    table
}

/// Returns the partitions of a member in Kafka's form: `a:0,1;b:0`.
fn assignment(member: &Member) -> String {
    let mut texts = Vec::new();
    for topic in member.assignment.topic_partitions.iter().filter(|topic| !topic.partitions.is_empty()) {
        let mut partitions = topic.partitions.clone();
        partitions.sort_unstable();
        texts.push(format!("{}:{}", topic.topic_name.as_str(), java::join(&partitions, ",")));
    }
    texts.shared_sort_by(Ord::cmp);
    texts.join(";")
}
