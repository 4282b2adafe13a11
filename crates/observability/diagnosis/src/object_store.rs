//! Diagnoses the object store, and the partitions that wait for it.

use crate::{
    ClusterSnapshot, Finding,
    Severity::{Critical, Warning},
    SuggestedAction,
};

/// Returns a finding if brokers cannot use the bucket. It gives the reason of the first one.
pub(crate) fn failure(snapshot: &ClusterSnapshot) -> Option<Finding> {
    let failures =
        snapshot.reports.iter().filter_map(|(id, report)| Some((id, report.store_failure.as_ref()?)));
    let (_, (store, reason)) = failures.clone().next()?;
    let brokers = Vec::from_iter(failures.map(|(id, _)| id.to_string())).join(", ");
    let evidence = format!("Broker {brokers} cannot use the object store {store}: {reason}.");
    Some(Finding::new(Warning, "object store", evidence).remedy(
        "Uploads and backups wait, so the disks can fill up, and reads of records that are only in the bucket \
         may fail. Find the cause with `ottla --check-config --try-bucket FILE`.",
    ))
}

/// Returns a finding for each broker with partitions that are offline until it has compared their logs with
/// the bucket.
pub(crate) fn pending_leaders(snapshot: &ClusterSnapshot) -> impl Iterator<Item = Finding> {
    snapshot.reports.iter().filter_map(|(id, report)| {
        let (topic, _) = report.blocked_leaders.first()?;
        let messages =
            Vec::from_iter(report.blocked_leaders.iter().map(|(_, message)| &**message)).join(". ");
        let finding = Finding::new(Critical, "pending leader", format!("On broker {id}, {messages}."));
        let remedy = "Reads and writes fail, and followers cannot join, until the cause is removed.";
        Some(finding.remedy(remedy).action(SuggestedAction::Topic(topic.clone())))
    })
}
