//! Prints the findings of the diagnosis as text and as JSON. All rules are in `ottla-diagnosis`.

use ottla_diagnosis::{Diagnosis, Finding, GroupDiagnosis, SuggestedAction, text::quoted};
use serde_json::{Value, json};

use super::{Output, count};

/// Maximum number of groups with a problem in the text output. The JSON output has all of them.
const SHOWN_GROUPS: usize = 20;

/// Returns one text for each problem, those of groups last.
pub(super) fn problems(diagnosis: &Diagnosis, command_prefix: &str) -> Vec<String> {
    let of_cluster =
        diagnosis.cluster.iter().filter(|it| it.is_problem()).map(|it| line("", it, command_prefix));
    let of_group = |it: &GroupDiagnosis| {
        line(&format!("Group {}: {}. ", it.id, it.verdict().kind), it.verdict(), command_prefix)
    };
    of_cluster.chain(diagnosis.troubled().map(of_group)).collect()
}

/// Prints whether the cluster is healthy, its problems, and then the findings that are not problems.
pub(super) fn print(cluster: &str, diagnosis: &Diagnosis, output: &mut Output) {
    let problems = problems(diagnosis, &output.command_prefix);
    match diagnosis.is_healthy() {
        true => output.line(format_args!("Cluster {cluster} is healthy.")),
        false => output.line(format_args!("Cluster {cluster} has {}:", count(problems.len(), "problem"))),
    }
    let further = diagnosis.troubled().skip(SHOWN_GROUPS).count();
    problems[..problems.len() - further]
        .iter()
        .for_each(|problem| output.line(format_args!("  - {problem}")));
    if further > 0 {
        output.line(format_args!("  - --json shows {} with a problem.", count(further, "more group")));
    }
    for note in diagnosis.cluster.iter().filter(|it| !it.is_problem()) {
        output.line(format!("  - {}", line("", note, &output.command_prefix)));
    }
}

/// Prints the findings about one group.
pub(super) fn print_group(group: &GroupDiagnosis, output: &mut Output) {
    for finding in group.findings() {
        output.line(line(&format!("{}. ", finding.kind), finding, &output.command_prefix));
    }
}

/// Returns the number of groups with each verdict, such as `13 (stuck: 1, finished: 12)`.
pub(super) fn tally(groups: &[GroupDiagnosis]) -> String {
    let mut kinds: Vec<(&str, usize)> = Vec::new();
    for kind in groups.iter().map(|group| group.verdict().kind) {
        match kinds.iter_mut().find(|(known, _)| *known == kind) {
            Some((_, groups)) => *groups += 1,
            None => kinds.push((kind, 1)),
        }
    }
    let counts = Vec::from_iter(kinds.iter().map(|(kind, groups)| format!("{kind}: {groups}")));
    format!("{} ({})", groups.len(), counts.join(", "))
}

pub(super) fn objects(findings: &[Finding], command_prefix: &str) -> Value {
    Value::from_iter(findings.iter().map(|it| {
        let remedy = remedy(it, command_prefix);
        json!({ "severity": it.severity.name(), "kind": it.kind, "evidence": it.evidence, "remedy": remedy })
    }))
}

pub(super) fn group_object(group: &GroupDiagnosis, command_prefix: &str) -> Value {
    json!({
        "group": group.id, "type": group.kind, "member_count": group.members, "verdict": group.verdict().kind,
        "lag": group.is_lag_complete.then_some(group.lag), "lag_ms": group.age.is_exact.then_some(group.age.ms),
        "findings": objects(group.findings(), command_prefix),
    })
}

/// Formats a finding. Control characters are replaced, because clients choose the names that it contains.
fn line(subject: &str, finding: &Finding, command_prefix: &str) -> String {
    let text = format!(
        "{}: {subject}{} {}",
        finding.severity.name(),
        finding.evidence,
        remedy(finding, command_prefix)
    );
    text.replace(char::is_control, "?")
}

/// Returns the remedy of a finding, followed by the `ottla cluster` command for it, if there is one.
fn remedy(finding: &Finding, command_prefix: &str) -> String {
    let command = match &finding.action {
        Some(SuggestedAction::Drain(id)) => format!("drain {id}"),
        Some(SuggestedAction::Unregister(id)) => format!("drain {id} --unregister"),
        Some(SuggestedAction::Balance) => "balance".into(),
        Some(SuggestedAction::Resend(group)) => {
            format!(
                "resend-dead-letters {}{}",
                if group.starts_with('-') { "-- " } else { "" },
                quoted(group)
            )
        }
        Some(SuggestedAction::Topic(_) | SuggestedAction::Record(..) | SuggestedAction::Transactions)
        | None => return finding.remedy.clone(),
    };
    format!("{} Command: {command_prefix} {command}", finding.remedy)
}
