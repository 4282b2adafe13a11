//! The list of groups of all types.

use maud::{Html, html};
use ottla_diagnosis::{Diagnosis, GroupDiagnosis};
use ottla_gatherer::gather;

use super::findings;
use crate::{
    cluster::BrokerResponses,
    html::{self, number},
    request::{Reply, Request, Result},
};

/// Returns the table of groups. A narrow screen shows only its first three columns.
pub(crate) fn table(groups: &[GroupDiagnosis]) -> Html {
    let rows = html! {
        @for group in groups {
            tr {
                td.name { (html::group_link(&group.id)) }
                td { (findings::badge(group.verdict())) }
                td.n { (group.lag_text()) @if group.lag > 0 { div.hint { (group.age) } } }
                td { (group.kind) }
                td.n { (number(group.members)) }
                td.name { (html::list(&group.topics)) }
            }
        }
    };
    html! { div.three { (html::table("Groups", &["Group", "Verdict", "#Lag", "Type", "#Members", "Topics"], &rows)) } }
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let (nodes, snapshot) = gather(request.client(), ottla_gatherer::GROUPS, None).await?;
    let Diagnosis { cluster: cluster_findings, mut groups } = Diagnosis::of_groups(&snapshot);
    let has_all = snapshot.has_all_groups();
    let reports = BrokerResponses { nodes, by_node: snapshot.reports };
    let matches = html::matcher(request);
    let has_any = !groups.is_empty();
    groups.retain(|it| {
        matches(&it.id) || matches(it.verdict().kind) || it.topics.iter().any(|topic| matches(topic))
    });
    let (page_range, pages) = html::paginate(request, groups.len());
    let live = html! {
        (reports.warning())
        (findings::all(request, &cluster_findings, None))
        @if !groups.is_empty() { (table(&groups[page_range])) (pages) }
        @else if has_any { (html::empty("No group matches the search.")) }
        @else if !has_all { (html::empty("No group is known.")) }
        @else { (html::empty("There are no groups. A consumer with a group.id creates its group.")) }
    };
    let filter = html::filter(request, "Group, topic or verdict", &[], &html! {});
    Reply::page("Groups", html! { h1 { "Groups" } (filter) (html::live(&live)) })
}
