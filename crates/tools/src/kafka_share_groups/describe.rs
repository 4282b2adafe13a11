//! `--describe`: offsets, members or states of groups.

use std::collections::BTreeMap;

use ottla_codec::messages::share_group_describe_response::Member;
use ottla_types::{SharedSort as _, TopicPartition};

use super::SHARE;
use crate::{
    admin::{Progress, ShareGroup},
    client::{Client, Node},
    console::{self, Console},
    exception::Exception,
    group_tools::{or_dash, print_error},
    java,
    options::Given,
    table::{Table, Width},
};

pub(super) async fn describe(client: &Client, given: &Given, console: &mut Console) -> Result<(), Exception> {
    // Nothing is printed if one of the groups does not exist.
    let mut groups = BTreeMap::new();
    for id in SHARE.ids(client, given).await? {
        let group = client.share_group(&id).await.map_err(Exception::from_future)?;
        groups.insert(id, group);
    }
    let verbose = given.has("verbose");
    for (id, group) in &groups {
        let table = if given.has("members") {
            mention_inactive(id, group, console);
            if group.members.is_empty() {
                continue;
            }
            members(id, group, verbose)
        } else if given.has("state") {
            mention_inactive(id, group, console);
            let coordinator = client.coordinator(id).await.map_err(Exception::from_future)?;
            state(group, &coordinator, verbose)
        } else {
            let progress = client
                .share_progress(id)
                .await
                .map_err(|error| Exception::from_future(error).in_runtime())?;
            if progress.is_empty() {
                console.line(format_args!("\nShare group '{id}' has no offset information."));
                continue;
            }
            offsets(id, &progress, verbose)
        };
        console.line("");
        table.print(console);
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

fn offsets(id: &str, partitions: &BTreeMap<TopicPartition, Progress>, verbose: bool) -> Table {
    let mut columns =
        vec![("GROUP", Width::AtLeast(15)), ("TOPIC", Width::AtLeast(15)), ("PARTITION", Width::Fixed(10))];
    columns.extend(verbose.then_some(("LEADER-EPOCH", Width::Fixed(13))));
    columns.extend([("START-OFFSET", Width::Fixed(13)), ("LAG", Width::Open)]);
    let mut table = Table::new(columns);
    for (at, progress) in partitions {
        let mut texts = vec![id.to_owned(), at.topic.to_string(), at.partition.to_string()];
        texts.extend(verbose.then(|| or_dash(progress.leader_epoch)));
        texts.extend([or_dash(progress.start_offset), or_dash(progress.lag)]);
        table.row(texts);
    }
    table
}

fn state(group: &ShareGroup, coordinator: &Node, verbose: bool) -> Table {
    let mut columns = vec![
        ("GROUP", Width::AtLeast(15)),
        ("COORDINATOR (ID)", Width::AtLeast(25)),
        ("STATE", Width::Fixed(15)),
    ];
    let (host, port) = &coordinator.address;
    let coordinator = format!("{host}:{port}  ({})", coordinator.id);
    let mut texts = vec![group.group_id.to_string(), coordinator, group.group_state.to_string()];
    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(12)), ("ASSIGNMENT-EPOCH", Width::Fixed(17))]);
        texts.extend([group.group_epoch.to_string(), group.assignment_epoch.to_string()]);
    }
    columns.push(("#MEMBERS", Width::Open));
    texts.push(group.members.len().to_string());
    let mut table = Table::new(columns);
    table.row(texts);
    table
}

fn members(id: &str, group: &ShareGroup, verbose: bool) -> Table {
    let mut columns =
        ["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID"].map(|heading| (heading, Width::AtLeast(15))).to_vec();
    columns.push(("#PARTITIONS", Width::Fixed(12)));
    columns.extend(verbose.then_some(("MEMBER-EPOCH", Width::Fixed(13))));
    columns.push(("ASSIGNMENT", Width::Open));
    let mut table = Table::new(columns);
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.shared_sort_by_key(|member| member.member_id.to_string());
    for member in members {
        let count: usize =
            member.assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum();
        let mut texts = vec![
            id.to_owned(),
            member.member_id.to_string(),
            member.client_host.to_string(),
            member.client_id.to_string(),
            count.to_string(),
        ];
        texts.extend(verbose.then(|| member.member_epoch.to_string()));
        texts.push(assignment(member));
        table.row(texts);
    }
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
