//! The first page: problems, charts, lagging groups, and the controller's decisions.

use maud::{Markup, html};
use ottla_report::{Report, Sample, part};

use super::{brokers, groups, problems};
use crate::{
    cluster::{self, Answers},
    html::{
        self, Tone,
        chart::{Series, chart},
        count, number,
    },
    request::{Reply, Request, Result},
};

/// Number of groups that the page shows.
const SHOWN_GROUPS: usize = 5;
/// Number of decisions that the page shows.
const SHOWN_DECISIONS: usize = 8;

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let client = request.client();
    // Answers of one connection come in order, so the questions that may wait for a controller come last.
    let topics = cluster::any_report(client, part::STATES).await?.states;
    let (network, reports, quorum, decisions) = futures::join!(
        cluster::network(client),
        cluster::reports(client, part::SAMPLES | part::GROUPS | part::DISKS, None),
        brokers::quorum(client),
        cluster::any_report(client, part::DECISIONS),
    );
    let reports = reports?;
    let problems = problems::find(&topics, &reports, &quorum, &network);
    let groups = groups::all(&reports);
    let own = || topics.iter().filter(|topic| !ottla_types::is_protected_topic(&topic.name));
    let lagging: Vec<_> = groups.iter().filter(|group| group.lag > 0).take(SHOWN_GROUPS).cloned().collect();
    let live = html! {
        @for problem in &problems {
            (html::alert(problem.tone, &html! { strong { (problem.fact) } " " (problem.remedy) }))
        }
        @if problems.is_empty() {
            (html::alert(Tone::Good, &html! {
                @if reports.denies(part::DISKS) { "Everything that you may see is healthy." }
                @else { strong { "The cluster is healthy." } " All brokers run, and all replicas are in sync." }
            }))
        }
        (html::tiles(&[
            ("Brokers running", format!("{} of {}", reports.by_node.len(), reports.nodes.len())),
            ("Topics", number(own().count())),
            ("Partitions", number(own().map(|topic| topic.partitions).sum::<usize>())),
            ("Groups", number(groups.len())),
        ]))
        @if own().next().is_none() { (first_steps(request)) }
        (charts(&reports, request.now()))
        @if !lagging.is_empty() { h2 { "Groups with the most lag" } (groups::table(&lagging)) }
        @if let Some(report) = decisions.ok().filter(|report| report.denied == 0) { (latest(&report)) }
    };
    let about = format!("Cluster {} · Ottla {}", request.shared.parts.cluster_id, env!("CARGO_PKG_VERSION"));
    Reply::page(
        "Overview",
        html! { (html::heading("Overview", &html! { span.hint { (about) } })) (html::live(&live)) },
    )
}

fn first_steps(request: &Request) -> Markup {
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

fn charts(reports: &Answers<Report>, now: i64) -> Markup {
    if reports.denies(part::SAMPLES) {
        return html::empty("The charts need the permission Describe on the cluster.");
    }
    let series = |value: fn(&Sample) -> Option<f32>, join: fn(f32, f32) -> f32| {
        let mut points = Series::new();
        for (time, value) in
            reports.all().flat_map(|it| &it.samples).filter_map(|it| Some((it.time, value(it)?)))
        {
            points.entry(time).and_modify(|known| *known = join(*known, value)).or_insert(value);
        }
        points
    };
    let sum = |value| series(value, |one, other| one + other);
    let traffic = [("In", &sum(|it| Some(it.bytes_in))), ("Out", &sum(|it| Some(it.bytes_out)))];
    let times =
        [("Produce", &series(|it| it.produce_ms, f32::max)), ("Fetch", &series(|it| it.fetch_ms, f32::max))];
    html! {
        div.charts {
            (chart("Traffic", &traffic, now, html::rate))
            (chart("Latency, p99", &times, now, |ms| format!("{ms:.1} ms")))
            (chart("Lag", &[("All groups", &sum(|it| Some(it.lag)))], now, |lag| count(lag as i64, "record")))
        }
    }
}

fn latest(report: &Report) -> Markup {
    let rows = html! {
        @for decision in report.decisions.iter().rev().take(SHOWN_DECISIONS) {
            tr {
                td.tight { (html::moment(decision.time)) }
                td.wide { @if decision.is_warning { (html::badge(Tone::Warn, "warning")) " " } (decision.message) }
            }
        }
    };
    html! {
        h2 { "Latest decisions of the controller" }
        @if report.decisions.is_empty() { (html::empty("No decision is known. The controller's log has the older ones.")) }
        @else { (html::table("Decisions", &["Time (UTC)", "Decision"], &rows)) }
    }
}
