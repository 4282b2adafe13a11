//! Prints the comparison of this cluster with a mirror's source, and refuses the differences that `--accept`
//! does not name.

use anyhow::{Context as _, Result};
use ottla_mirror_core::{
    Action, Status,
    compare::{AccessReport, Comparison, DifferenceKind},
};
use serde_json::{Value, json};

use super::MirrorCommand;
use crate::{
    commands::{count, error_line, few},
    console,
};

/// Maximum number of objects that are printed for one difference. `--json` has all of them.
const MAX_PRINTED: usize = 25;

/// A refusal that is printed already, so that the front end only has to exit with 1.
#[derive(Debug, thiserror::Error)]
#[error("the clusters differ")]
pub(crate) struct PrintedRefusal;

/// Parses one item of `--accept`.
pub(crate) fn parse_kind(name: &str) -> Result<DifferenceKind, String> {
    serde_json::from_value(name.into()).map_err(|error| error.to_string().replace("variant", "kind"))
}

impl MirrorCommand<'_> {
    /// Returns the ACLs and users of both clusters, and a comparison that so far says what could not be read
    /// and which ACLs the mirror has deleted.
    pub(super) async fn query_access(&self, timeout_ms: u64) -> Result<(Comparison, AccessReport)> {
        let status = self.query(Action::CompareAccess { timeout_ms }).await?;
        let mut comparison = Comparison::default();
        comparison.add_notes(&status.notes);
        comparison.add_deleted_acls(&status);
        Ok((comparison, status.access.context("the broker has not reported the ACLs")?))
    }

    /// Refuses a start after which ACLs would follow the source again, if that would add any here, because
    /// they may have been revoked since the cutover.
    pub(super) async fn check_acls_before_start(&mut self, status: &Status, names: &[String]) -> Result<()> {
        if status.topics.values().all(|topic| topic.state().follows_source()) {
            return Ok(());
        }
        let (_, access) = self.query_access(u64::MAX).await?;
        let mut comparison = Comparison::default();
        if access.cut_over.iter().all(|name| names.binary_search(name).is_ok()) {
            comparison.add_acls(&access, &|acl| access.source.acls.contains(acl));
        }
        if !comparison.differences.is_empty() {
            self.print_line(
                "ACLs will follow the source again, which adds those that only the source has. It also \
                 deletes the copied ones that the source has revoked.",
            );
        }
        self.conclude(comparison)
    }

    /// Prints a comparison, and fails if it has differences that the operator has not accepted.
    pub(super) fn conclude(&mut self, comparison: Comparison) -> Result<()> {
        self.print_comparison(&comparison);
        let refused = comparison.refused(&self.accepted);
        let comparison = self.comparison.insert(comparison);
        if refused.is_empty() {
            return Ok(());
        }
        let kinds = Vec::from_iter(refused.iter().chain(&self.accepted).map(ToString::to_string)).join(",");
        let error = format!(
            "nothing was changed, because the clusters differ in {}. Remove the differences, or use \
             --accept {kinds}",
            few(refused)
        );
        if self.is_json {
            self.console
                .line(format_args!("{:#}", json!({ "error": error, "comparison": to_json(comparison) })));
        }
        console::error(&error_line(&error));
        Err(PrintedRefusal.into())
    }

    /// Prints the counts, and each difference with its objects.
    pub(super) fn print_comparison(&mut self, comparison: &Comparison) {
        if !comparison.counts.is_empty() {
            let counts = comparison
                .counts
                .iter()
                .map(|(aspect, number, noun)| format!("{aspect}{}", count(number, noun)));
            self.print_line(format!("Compared with the source: {}.", Vec::from_iter(counts).join(", ")));
        }
        for ((kind, text), objects) in &comparison.differences {
            let label = kind.map_or("note".to_owned(), |kind| format!("difference in {kind}"));
            self.print_line(format!("{label}: {text}{}", if objects.is_empty() { "" } else { ":" }));
            for object in objects.iter().take(MAX_PRINTED) {
                self.print_line(format!("  {}", object.escape_debug()));
            }
            if objects.len() > MAX_PRINTED {
                self.print_line(format!("  and {} more, which --json lists", objects.len() - MAX_PRINTED));
            }
        }
    }
}

pub(super) fn to_json(comparison: &Comparison) -> Value {
    let counts = comparison
        .counts
        .iter()
        .map(|(_, count, noun)| (noun.to_lowercase().replace(' ', "_") + "s", *count));
    let differences = comparison.differences.iter();
    let differences = differences
        .map(|((kind, text), objects)| json!({ "kind": kind, "message": text, "objects": objects }));
    json!({ "compared": Value::from_iter(counts), "differences": Value::from_iter(differences) })
}
