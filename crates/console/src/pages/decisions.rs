//! The latest changes of the cluster, for the overview: what, who and when.

use maud::{Markup, html};
use ottla_report::Report;

use crate::html::{self, Tone};

/// Number of decisions that the overview shows.
const SHOWN: usize = 6;
/// Number of characters after which a change is cut. Its row unfolds to the whole line of the audit log.
const MAX_CHANGE: usize = 90;

pub(super) fn latest(report: &Report, now_ms: i64) -> Markup {
    let rows = html! {
        @for decision in report.decisions.iter().rev().take(SHOWN) {
            tr {
                td.fill { details {
                    summary {
                        @if decision.is_warning { (html::badge(Tone::Warn, "warning")) " " }
                        (summary(&decision.change))
                    }
                    p.hint { (html::moment(decision.time)) " UTC: " (decision.message) }
                } }
                // The unfolded row also names a sender that has the user's own name.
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

/// Returns a change without its list of partitions, and cuts a long one.
fn summary(change: &str) -> String {
    match change.split_once(": ") {
        Some((counted, _)) if counted.contains(" partitions") && counted.len() <= MAX_CHANGE => {
            counted.into()
        }
        _ if change.chars().count() <= MAX_CHANGE => change.into(),
        _ => change.chars().take(MAX_CHANGE).chain(['…']).collect(),
    }
}
