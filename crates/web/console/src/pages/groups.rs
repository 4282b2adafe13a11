//! The list of groups of all types.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use ottla_report::{GroupLag, Report, part};
use ottla_types::{CollectTree as _, SharedSort as _};

use crate::{
    cluster::{self, Answers},
    html::{self, Tone, number},
    request::{Reply, Request, Result},
};

/// A group with the lag of all its topics.
#[derive(Clone)]
pub(crate) struct Listed<'a> {
    pub group: &'a GroupLag,
    pub topics: BTreeSet<&'a str>,
    pub lag: i64,
}

/// Returns the groups of all brokers, those with the most lag first.
pub(crate) fn all<'a>(reports: &'a Answers<Report>) -> Vec<Listed<'a>> {
    let listed = |group: &'a GroupLag| {
        let (topics, lags): (_, Vec<i64>) =
            group.topics.iter().map(|(topic, lag)| (topic.as_str(), *lag)).unzip();
        (group.id.as_str(), Listed { group, topics, lag: lags.into_iter().fold(0, i64::saturating_add) })
    };
    let mut groups: BTreeMap<_, _> =
        reports.all().flat_map(|report| &report.groups).map(listed).collect_tree();
    for queue in reports.all().flat_map(|report| &report.queues) {
        if let Some(listed) = groups.get_mut(queue.group.as_str()) {
            listed.topics.insert(&queue.topic);
            listed.lag = listed.lag.saturating_add(queue.lag);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.shared_sort_by_key(|listed| std::cmp::Reverse(listed.lag));
    groups
}

pub(crate) fn state(group: &GroupLag) -> Markup {
    match group.state.as_str() {
        "Stable" => html::badge(Tone::Good, "Stable"),
        "Empty" => html::badge(Tone::Plain, "Empty"),
        other => html::badge(Tone::Warn, other),
    }
}

pub(crate) fn table(groups: &[Listed<'_>]) -> Markup {
    let rows = html! {
        @for Listed { group, topics, lag } in groups {
            tr {
                td.name { (html::group_link(&group.id)) }
                td { (group.kind) }
                td { (state(group)) }
                td.n { (number(group.members)) }
                td.name { (html::list(topics)) }
                // The leaders of a queue know its lag only after a fetch.
                td.n { @if topics.is_empty() { (html::UNKNOWN) } @else { (number(lag)) } }
            }
        }
    };
    html::table("Groups", &["Group", "Type", "State", "#Members", "Topics", "#Lag in records"], &rows)
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let reports = cluster::reports(request.client(), part::GROUPS, None).await?;
    let mut groups = all(&reports);
    let matches = html::matcher(request);
    let has_any = !groups.is_empty();
    groups.retain(|it| matches(&it.group.id) || it.topics.iter().any(|topic| matches(topic)));
    let (shown, pages) = html::pages(request, groups.len());
    let live = html! {
        (reports.warning())
        @if reports.all().any(|report| report.lacks_groups) {
            (html::alert(Tone::Warn, &html! { "A coordinator does not answer, so groups may be missing. The overview shows its broker." }))
        }
        @if !groups.is_empty() { (table(&groups[shown])) (pages) }
        @else if has_any { (html::empty("No group matches the search.")) }
        @else { (html::empty("There are no groups that you may see. A consumer with a group.id creates its group.")) }
    };
    Reply::page(
        "Groups",
        html! { h1 { "Groups" } (html::filter(request, "Group or topic", &[], &html! {})) (html::live(&live)) },
    )
}
