//! The list of topics, and the pages with the partitions and groups of one topic.

use std::collections::HashMap;

use maud::{Html, html};
use ottla_client::{Config, ConfigScope, Resource};
use ottla_config::units;
use ottla_gatherer::contents::{OffsetRanges, group_lags};
use ottla_report::{PartitionCondition, Report, TopicState, TopicUsage, section};
use ottla_types::{TopicPartition, is_protected_topic};

use crate::{
    cluster::{self, BrokerResponses},
    html::{self, Tone, UNKNOWN, number},
    request::{Reply, Request, Result},
};

/// Sums up the sizes and rates that the brokers report for each topic.
fn usage_by_topic(reports: &BrokerResponses<Report>) -> HashMap<&str, TopicUsage> {
    let mut uses: HashMap<&str, TopicUsage> = HashMap::new();
    for topic in reports.all().flat_map(|report| &report.topics) {
        let sum = uses.entry(&topic.name).or_default();
        sum.bytes += topic.bytes;
        sum.tiered_bytes += topic.tiered_bytes;
        sum.bytes_in += topic.bytes_in;
        sum.bytes_out += topic.bytes_out;
        sum.partitions.extend(&topic.partitions);
    }
    uses
}

/// Returns the local bytes, the tiered bytes and both rates.
fn figures(used: Option<&TopicUsage>) -> [String; 4] {
    let Some(it) = used else { return [UNKNOWN; 4].map(str::to_owned) };
    [html::size(it.bytes), html::size(it.tiered_bytes), html::rate(it.bytes_in), html::rate(it.bytes_out)]
}

/// Returns the badge for the worst condition among a topic's partitions.
fn health(topic: &TopicState) -> (Tone, String) {
    let worst_first = [
        (PartitionCondition::Offline, Tone::Bad, "offline"),
        (PartitionCondition::BelowMinimum, Tone::Bad, "below minimum"),
        (PartitionCondition::OutOfSync, Tone::Warn, "out of sync"),
        (PartitionCondition::InOneRack, Tone::Warn, "in one rack"),
    ];
    match worst_first.into_iter().find(|(condition, ..)| !topic.with(*condition).is_empty()) {
        Some((condition, tone, state)) => (tone, format!("{} {state}", topic.with(condition).len())),
        None => (Tone::Good, "in sync".into()),
    }
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let (topics, reports) = futures::join!(
        cluster::any_report(request.client(), section::STATES),
        cluster::reports(request.client(), section::TOPICS, None)
    );
    let mut topics = topics?.states;
    let reports = reports?;
    let uses = usage_by_topic(&reports);
    let matches = html::matcher(request);
    let has_any = topics.iter().any(|topic| !is_protected_topic(&topic.name));
    let is_on = |name| request.is_checked(name);
    topics.retain(|topic| matches(&topic.name) && (!is_protected_topic(&topic.name) || is_on("internal")));
    topics.retain(|topic| !is_on("unhealthy") || health(topic).0 != Tone::Good);
    let weight = |it: &TopicUsage| {
        if request.text("sort") == "size" { it.bytes + it.tiered_bytes } else { it.bytes_in as u64 }
    };
    if matches!(request.text("sort"), "size" | "traffic") {
        topics.sort_by_cached_key(|topic| std::cmp::Reverse(uses.get(topic.name.as_str()).map(weight)));
    }
    let (page_range, pages) = html::paginate(request, topics.len());
    let rows = html! {
        @for topic in &topics[page_range] {
            @let (tone, state) = health(topic);
            tr {
                td.name { (html::topic_link(&topic.name)) }
                td { (html::badge(tone, &state)) }
                td.n { (number(topic.partitions)) }
                td.n { (topic.replicas) }
                @for figure in figures(uses.get(topic.name.as_str())) { td.n { (figure) } }
            }
        }
    };
    let options = html! {
        select name="sort" aria-label="Order" {
            @for (value, text) in [("name", "By name"), ("size", "Largest first"), ("traffic", "Busiest first")] {
                option value=(value) selected[value == request.text("sort")] { (text) }
            }
        }
        (html::check_box(request, "Internal topics", "internal"))
        (html::check_box(request, "Only unhealthy", "unhealthy"))
    };
    let columns = ["Topic", "State", "#Partitions", "#Replicas", "#On disks", "#Tiered", "#In", "#Out"];
    let body = html! {
        (html::heading("Topics", &html::action(request, "Create a topic", "/topics/create")))
        (reports.warning())
        (html::filter(request, "Name of a topic", &[], &options))
        @if !topics.is_empty() { (html::table("Topics", &columns, &rows)) (pages) }
        @else if has_any { (html::empty("No topic matches the search.")) }
        @else { (html::empty("There are no topics that you may see. Create one, or let a producer send a record.")) }
    };
    Reply::page("Topics", body)
}

/// Returns the heading and the tabs of a topic's views.
pub(crate) fn heading_and_tabs(request: &Request, name: &str) -> Html {
    let action = |text, path| html::action(request, text, &html::url(path, &[("topic", name)]));
    let actions = html! {
        @if !is_protected_topic(name) {
            (action("Write a record", "/topics/write")) (action("Add partitions", "/topics/grow"))
            (action("Purge", "/topics/purge")) (action("Delete", "/topics/delete"))
        }
    };
    let mut tabs = vec![
        ("/topics/show", "Partitions"),
        ("/topics/records", "Records"),
        ("/topics/groups", "Groups"),
        ("/topics/configs", "Settings"),
    ];
    tabs.extend(
        crate::registry::exists(&request.shared.dependencies).then_some(("/topics/schemas", "Schemas")),
    );
    html! { (html::heading(name, &actions)) (html::tabs(request, &tabs, &[("topic", name)])) }
}

/// Shows a topic's totals, its retention, and the leader, replicas and offsets of each partition.
pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let client = request.client();
    let name = request.text("topic");
    let topic = cluster::topic(client, name).await?;
    let (page_range, pages) = html::paginate(request, topic.partitions.len());
    let resource = [Resource::new(ConfigScope::Topic, name)];
    let (reports, contents, config, states) = futures::join!(
        cluster::reports(client, section::TOPICS, Some(name)),
        OffsetRanges::of(client, [&topic]),
        client.configs(&resource, false),
        cluster::any_report(client, section::STATES),
    );
    let reports = reports?;
    let used = usage_by_topic(&reports).remove(name);
    // Without an active controller, the metadata still lists dead brokers as leaders and in-sync replicas.
    let runs = |id| reports.by_node.contains_key(id);
    // Reassignments are only shown to users who have the permission to see the sizes.
    let image = (!reports.denies(section::TOPICS)).then(|| request.shared.dependencies.image.get());
    let is_new = |index, id| {
        let partition = image.as_ref().and_then(|image| image.partition(name, index));
        partition.is_some_and(|it| it.adding_replicas_catching_up().any(|new| new == id))
    };
    let state = states?.states.into_iter().find(|state| state.name == name).unwrap_or_default();
    let has = |condition, index: i32| state.with(condition).contains(&index);
    let only_moves = |index| {
        has(PartitionCondition::Moving, index)
            && !has(PartitionCondition::OutOfSync, index)
            && !has(PartitionCondition::BelowMinimum, index)
    };
    let sizes: HashMap<i32, u64> = used.iter().flat_map(|used| used.partitions.iter().copied()).collect();
    let rows = html! {
        @for one in &topic.partitions[page_range] {
            @let range = contents.ranges.get(&TopicPartition::new(name, one.index));
            tr {
                td.tight { a href=(html::url("/topics/records", &[("topic", name), ("partition", &one.index.to_string())])) { "Partition " (one.index) } }
                td.tight { @if !runs(&one.leader) { (html::badge(Tone::Bad, "offline")) } @else { "Broker " (one.leader) } }
                td { @for id in &one.replicas {
                    @if runs(id) && one.isr.contains(id) { (html::badge(Tone::Plain, &id.to_string())) }
                    @else if runs(id) && (is_new(one.index, *id) || only_moves(one.index)) { (html::badge(Tone::Plain, &format!("moving to broker {id}"))) }
                    @else { (html::badge(Tone::Warn, &format!("broker {id} out of sync"))) }
                    " "
                } }
                @for value in [range.map(|it| it.start), range.map(|it| it.end)] { td.n { (value.map_or(UNKNOWN.into(), number)) } }
                td.n { (sizes.get(&one.index).map_or(UNKNOWN.into(), |bytes| html::size(*bytes))) }
            }
        }
    };
    let [local, tiered, into, out] = figures(used.as_ref());
    let live = html! {
        (reports.warning())
        (html::tiles(&[
            ("Partitions", number(topic.partitions.len())), ("Records, by offsets", contents.number().replace("at least", "≥")),
            ("On disks, all replicas", local), ("Tiered", tiered), ("In", into), ("Out", out),
        ]))
        @for config in config.iter().flatten() { p { (retention(config)) } }
        (html::table("Partitions", &["Partition", "Leader", "Replicas", "#First offset", "#Next offset", "#On the leader's disk"], &rows))
        (pages)
    };
    Reply::page(name, html! { (heading_and_tabs(request, name)) (html::live(&live)) })
}

/// Describes a topic's retention and compaction settings in a sentence.
fn retention(config: &Config) -> String {
    let has = |policy| config.value("cleanup.policy").is_some_and(|all| all.contains(policy));
    let limit = |key| units::with_unit(key, config.value(key)?);
    let kept = if has("compact") { "the newest record of each key" } else { "its records" };
    if !has("delete") {
        return format!("The topic keeps {kept} without a limit.");
    }
    let [age, size] = ["retention.ms", "retention.bytes"].map(|key| limit(key).unwrap_or("no limit".into()));
    format!("The topic keeps {kept} up to these limits. Age: {age}. Size of a partition: {size}.")
}

/// Shows the groups that read a topic. Their lag is a lower bound if a leader's report is missing or
/// incomplete.
pub(crate) async fn groups(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let topic = cluster::topic(request.client(), name).await?;
    let reports = cluster::reports(request.client(), section::GROUPS, None).await?;
    let has_groups = |leader| reports.by_node.get(leader).is_some_and(|it| !it.lacks_groups);
    let is_complete = topic.partitions.iter().all(|one| has_groups(&one.leader));
    let groups = Vec::from_iter(group_lags(reports.all(), name));
    let (page_range, pages) = html::paginate(request, groups.len());
    let rows = html! {
        @for (id, lag) in &groups[page_range] {
            tr {
                td.fill { (html::group_link(id)) }
                td.n { @if !is_complete { "≥ " } (number(lag)) }
                td.n { @if request.may_change() {
                    a href=(html::url("/groups/delete-offsets", &[("group", id), ("topic", name)])) { "Delete offsets" }
                } }
            }
        }
    };
    let live = html! {
        (reports.unknown_groups_warning(name))
        @if groups.is_empty() { (html::empty("No group that you may see has offsets in this topic.")) }
        @else { (html::table("Groups", &["Group", "#Lag here", "_Action"], &rows)) (pages) }
    };
    Reply::page(format!("Groups of {name}"), html! { (heading_and_tabs(request, name)) (html::live(&live)) })
}
