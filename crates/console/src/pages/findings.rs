//! Shows findings, which are the problems and notes that `ottla-diagnosis` reports about the cluster or a
//! group, each with its evidence and remedy.

use maud::{Html, html};
use ottla_diagnosis::{Finding, GroupDiagnosis, Severity, SuggestedAction};

use crate::{
    html::{self, Tone},
    request::Request,
};

pub(crate) fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Critical => Tone::Bad,
        Severity::Warning | Severity::Unknown => Tone::Warn,
        Severity::Note => Tone::Plain,
        Severity::Good => Tone::Good,
    }
}

pub(crate) fn badge(finding: &Finding) -> Html {
    html::badge(tone(finding.severity), finding.kind)
}

/// Returns an alert box for each finding. `skipping_group` is the group, if any, for which linked records
/// offer a skip button.
pub(crate) fn all(request: &Request, findings: &[Finding], skipping_group: Option<&str>) -> Html {
    html! {
        @for finding in findings {
            (html::alert(tone(finding.severity), html! {
                strong { (finding.evidence) } " " (finding.remedy)
                @if let Some((text, url)) = finding.action.as_ref().and_then(|action| link(request, action, skipping_group)) {
                    " " a href=(url) { (text) }
                }
            }))
        }
    }
}

/// Returns an alert box with the main finding about a group, for pages that cover more than this group.
pub(crate) fn of_group(group: &GroupDiagnosis) -> Html {
    let Finding { severity, kind, evidence, remedy, .. } = group.verdict();
    let text = html! { strong { "Group " (html::group_link(&group.id)) ": " (kind) "." } " " (evidence) " " (remedy) };
    html::alert(tone(*severity), text)
}

/// Returns the URL of a record's page. If `skipping_group` names a group, that page offers to let the group
/// skip the record.
pub(crate) fn record_url(topic: &str, partition: i32, offset: i64, skipping_group: Option<&str>) -> String {
    let group = skipping_group.map(|id| html::url("", &[("group", id)]).replacen('?', "&", 1));
    html::record_url(topic, partition, offset) + &group.unwrap_or_default()
}

/// Returns the text and the URL of the link for a suggested action. A read-only console has no links to
/// changes.
fn link(
    request: &Request,
    action: &SuggestedAction,
    skipping_group: Option<&str>,
) -> Option<(&'static str, String)> {
    let change = |text, url| request.may_change().then_some((text, url));
    match action {
        SuggestedAction::Drain(id) => change("Drain it", format!("/brokers/balance?drain={id}")),
        SuggestedAction::Unregister(id) => {
            change("Unregister it", format!("/brokers/unregister?broker={id}"))
        }
        SuggestedAction::Balance => change("Plan the moves", "/brokers/balance".into()),
        SuggestedAction::Resend(group) => {
            change("Send again", html::url("/topics/resend", &[("group", group)]))
        }
        SuggestedAction::Topic(name) => {
            Some(("Show the topic", html::url("/topics/show", &[("topic", name)])))
        }
        SuggestedAction::Transactions => Some(("Show the transactions", "/transactions".into())),
        SuggestedAction::Record(at, offset) => {
            Some(("Show the waiting record", record_url(&at.topic, at.partition, *offset, skipping_group)))
        }
    }
}
