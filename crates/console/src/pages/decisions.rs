//! Shows the controller's latest decisions on the overview: what was changed in the cluster, by whom, and
//! when.

use maud::{Html, html};
use ottla_report::Report;

use crate::html::{self, Tone};

/// Number of decisions that the overview shows.
const SHOWN: usize = 6;
/// Number of characters after which a summary is truncated. Its row expands to the full audit log line.
const MAX_CHANGE: usize = 90;

pub(super) fn latest(report: &Report, now_ms: i64) -> Html {
    let rows = html! {
        @for decision in report.decisions.iter().rev().take(SHOWN) {
            tr {
                td.fill { details {
                    summary {
                        @if decision.is_warning { (html::badge(Tone::Warn, "warning")) " " }
                        (summary(&decision.change))
                    }
                    p.hint { (html::format_timestamp(decision.time)) " UTC: " (decision.message) }
                } }
                // A forwarding node with the same name as the user is only shown in the expanded row.
                @let through = decision.through.as_ref().filter(|it| it.rsplit_once(" at ").is_none_or(|(name, _)| name != decision.principal));
                td.who { (decision.principal) @if let Some(through) = through { div.hint { "through " (through) } } }
                td.n { (html::duration(now_ms.saturating_sub(decision.time))) " ago" }
            }
        }
    };
    html! {
        h2 { "Latest changes" }
        @if report.decisions.is_empty() { (html::empty("No change is known. The controller's log has the older ones.")) }
        @else { (html::table("Changes", &["What", "Who", "#When"], &rows)) }
    }
}

/// Returns the description of a change without its list of partitions, truncated if it is long.
fn summary(change: &str) -> String {
    match change.split_once(": ") {
        Some((counted, _)) if counted.contains(" partitions") && counted.len() <= MAX_CHANGE => {
            counted.into()
        }
        _ if change.chars().count() <= MAX_CHANGE => change.into(),
        _ => change.chars().take(MAX_CHANGE).chain(['…']).collect(),
    }
}
