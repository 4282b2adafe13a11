//! Prepares the charts of the console: traffic, latency and lag on the overview page, and the lag on a
//! group's page.
//!
//! The data comes from reports, which are the brokers' responses to Ottla's own OttlaReport request and
//! contain a sample for every 10 seconds of the last hour. Each broker only knows its own part, so the parts
//! are combined for each sample time. A chart also needs the *coverage*, which says for each time whether all
//! parts were known, so that it can mark the other values as incomplete.

use maud::{Html, html};
use ottla_report::{Report, section};
use ottla_types::CollectTree as _;

use crate::{
    cluster::BrokerResponses,
    history::History,
    html::{
        self,
        chart::{Chart, Coverage, Series},
    },
    request::Request,
};

fn seconds(request: &Request) -> u32 {
    u32::try_from(request.now() / 1000).unwrap_or(0)
}

fn records(lag: f32) -> String {
    html::count(lag as i64, "record")
}

/// Draws traffic, latency and lag. The reports need [`section::SAMPLES`].
pub(super) fn of_cluster(request: &Request, reports: &BrokerResponses<Report>) -> Html {
    // The console keeps the samples of earlier requests in `history`, because a broker loses its own when it
    // stops. They may have been fetched for other users, so a broker must confirm that this user may see
    // them.
    if reports.by_node.is_empty() || reports.denies(section::SAMPLES) {
        return html::empty(
            "The charts need a broker that answers, and the permission Describe on the cluster.",
        );
    }
    let now = seconds(request);
    let mut history = request.shared.history.lock();
    for (broker, report) in &reports.by_node {
        history.add(*broker, &report.samples, now);
    }
    let sum = |value| history.series(value, |one, other| one + other);
    let highest = |value| history.series(value, f32::max);
    let traffic = Chart {
        title: "Traffic",
        series: &[("In", &sum(|it| Some(it.bytes_in))), ("Out", &sum(|it| Some(it.bytes_out)))],
        coverage: &history.coverage(now, |_| true),
        now,
        show: html::rate,
    };
    let latency = Chart {
        title: "Latency, p99",
        series: &[("Produce", &highest(|it| it.produce_ms)), ("Fetch", &highest(|it| it.fetch_ms))],
        show: |ms| format!("{ms:.1} ms"),
        ..traffic
    };
    let lag = Chart {
        title: "Lag",
        series: &[("All groups", &sum(|it| Some(it.lag)))],
        coverage: &history.coverage(now, |it| !it.lacks_groups),
        now,
        show: records,
    };
    html! { div.charts { (traffic.draw()) (latency.draw()) (lag.draw()) } }
}

/// Draws the lag of the group that the reports are about. `lag` is its current lag, if that is known for all
/// partitions.
pub(super) fn of_group(
    request: &Request,
    reports: &BrokerResponses<Report>,
    is_share_group: bool,
    lag: Option<i64>,
) -> Html {
    let now = seconds(request);
    let mut lags = Series::new();
    for (time, part) in reports.all().flat_map(|report| &report.lag_history) {
        let lag_at_time = lags.entry(*time).or_default();
        // For a share group, each leader reports a part of the lag, so the parts are added up. For other
        // groups, the coordinator reports all of it.
        *lag_at_time = if is_share_group { *lag_at_time + part } else { lag_at_time.max(*part) };
    }
    let mut coverage = match is_share_group {
        true => coverage_of_share_group(reports, &lags, now),
        false => lags.keys().map(|time| (*time, true)).collect_tree(),
    };
    // At the times in `lag_gaps`, the end offset of one of the group's partitions was unknown.
    coverage.extend(reports.all().flat_map(|report| &report.lag_gaps).map(|time| (*time, false)));
    if let Some(lag) = lag {
        lags.insert(now, lag as f32);
    }
    coverage.insert(now, lag.is_some());
    Chart { title: "Lag", series: &[("This group", &lags)], coverage: &coverage, now, show: records }.draw()
}

/// Returns for each time in `lags` whether the share group's lag is complete. That is so if every broker that
/// was running then still has its history, which shows in its having a load sample for that time.
fn coverage_of_share_group(reports: &BrokerResponses<Report>, lags: &Series, now: u32) -> Coverage {
    let mut history = History::default();
    for (broker, report) in &reports.by_node {
        history.add(*broker, &report.samples, now);
    }
    let mut coverage = history.coverage(now, |it| !it.lacks_groups);
    if coverage.is_empty() {
        return lags.keys().map(|time| (*time, false)).collect_tree();
    }
    coverage.retain(|time, _| lags.contains_key(time));
    coverage
}
