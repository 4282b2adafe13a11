//! The start page: problems, charts, lagging groups, and the controller's latest decisions.

use maud::{Html, html};
use ottla_diagnosis::{Diagnosis, Severity};
use ottla_gatherer::{CLUSTER, GROUPS, controllers, gather};
use ottla_report::{TopicState, section};
use ottla_types::is_protected_topic;

use super::{findings, groups};
use crate::{
    cluster::{self, BrokerResponses},
    html::{self, Tone, count, number},
    request::{Reply, Request, Result},
};

/// Number of groups that the page shows.
const SHOWN_GROUPS: usize = 5;

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let client = request.client();
    let (nodes, mut snapshot) = gather(client, CLUSTER | GROUPS | section::SAMPLES, None).await?;
    // Responses on a connection arrive in order, so the requests that may wait for a controller are sent
    // last.
    let (quorum, decisions) =
        futures::join!(controllers(client), cluster::any_report(client, section::DECISIONS));
    snapshot.controllers = quorum;
    let bound = if snapshot.has_all_groups() { "" } else { "≥ " };
    let diagnosis = Diagnosis::of(&snapshot);
    let reports = BrokerResponses { nodes, by_node: snapshot.reports };
    let topics = snapshot.layout.as_ref().map(|layout| &layout.states[..]);
    let lagging = diagnosis.groups.iter().filter(|group| group.lag > 0 || !group.is_lag_complete);
    let lagging: Vec<_> = lagging.take(SHOWN_GROUPS).cloned().collect();
    let live = html! {
        (summary(request, &diagnosis))
        dl.tiles {
            div { dt { "Brokers running" } dd { (reports.by_node.len()) " of " (reports.nodes.len()) } }
            (tile("Topics", topics, |_| 1))
            (tile("Partitions", topics, |topic| topic.partitions))
            div { dt { "Groups" } dd { (bound) (number(diagnosis.groups.len())) } }
        }
        @if topics.is_some_and(|all| all.iter().all(|it| is_protected_topic(&it.name))) { (first_steps(request)) }
        (super::charts::of_cluster(request, &reports))
        @if !lagging.is_empty() { h2 { "Groups with lag" } (groups::table(&lagging)) }
        @if let Some(report) = decisions.ok().filter(|report| report.denied == 0) { (super::decisions::latest(&report, request.now())) }
    };
    let about = format!(
        "Cluster {} · Ottla {}",
        request.shared.dependencies.cluster_id, request.shared.dependencies.build
    );
    let (address, is_secured) = request.client_address();
    let hint = html! {
        span.hint {
            "Clients connect to " code { (address) } @if is_secured { " with TLS or SASL" } " · " (about)
        }
    };
    Reply::page("Overview", html! { (html::heading("Overview", &hint)) (html::live(&live)) })
}

fn summary(request: &Request, diagnosis: &Diagnosis) -> Html {
    let (problems, notes) =
        diagnosis.cluster.split_at(diagnosis.cluster.partition_point(|it| it.is_problem()));
    let noted = diagnosis.groups.iter().filter(|it| it.verdict().severity == Severity::Note).count();
    let further = diagnosis.troubled().skip(SHOWN_GROUPS).count();
    html! {
        @if diagnosis.is_healthy() {
            (html::alert(Tone::Good, html! {
                strong { "The cluster is healthy." } " All brokers run, and all replicas are in sync."
                @if noted > 0 { " There are notes on " a href="/groups" { (count(noted, "group")) } "." }
            }))
        }
        (findings::all(request, problems, None))
        @for group in diagnosis.troubled().take(SHOWN_GROUPS) { (findings::of_group(group)) }
        @if further > 0 {
            (html::alert(Tone::Warn, html! { "The list has " a href="/groups" { (count(further, "more group")) } " with a problem." }))
        }
        (findings::all(request, notes, None))
    }
}

/// Returns a tile with a sum over the topics. As in the findings, internal topics are counted separately.
fn tile(name: &str, topics: Option<&[TopicState]>, of: fn(&TopicState) -> usize) -> Html {
    let [own, internal] = [false, true].map(|is_internal| {
        topics.map(|all| {
            all.iter().filter(|it| is_protected_topic(&it.name) == is_internal).map(of).sum::<usize>()
        })
    });
    html! {
        div {
            dt { (name) }
            dd { (own.map_or(html::UNKNOWN.into(), number)) }
            @if let Some(internal @ 1..) = internal { dd.hint { "and " (number(internal)) " internal" } }
        }
    }
}

fn first_steps(request: &Request) -> Html {
    let send =
        format!("echo hello | {}", request.command("kafka-console-producer", &["--topic", "greetings"]));
    html! {
        section.card {
            h2 { "Send a first record" }
            p { "There are no topics yet. Any Kafka client can connect now, or you can begin here." }
            (html::command("In a terminal", &send))
            div.actions { (html::action(request, "Create a topic", "/topics/create")) }
        }
    }
}
