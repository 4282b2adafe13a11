//! Diagnoses partitions that are offline, under-replicated, being reassigned, or would not survive the loss
//! of a rack.
//!
//! Transferring the metadata of every partition for each diagnosis would be slow, so the work has two halves:
//!
//! 1. One broker describes each partition as a [`Placement`], evaluates its
//!    [`conditions`](Placement::conditions), and reports only the abnormal ones. That report becomes
//!    `ClusterSnapshot::layout`.
//! 2. In the console or `ottla cluster status`, [`findings`] and [`racks`] turn each condition into one
//!    finding, which names the affected partitions and a remedy.

use std::collections::{BTreeMap, HashSet};

use ottla_balancer_core::RackLoss;
use ottla_report::{
    MAX_LEADERLESS_REPLICAS,
    PartitionCondition::{self, BelowMinimum, InOneRack, Moving, NeedsRack, Offline, OutOfSync},
};
use ottla_types::{FirstFew, UNCLEAN_ELECTION_COMMAND, is_protected_topic};

use crate::{
    ClusterSnapshot, Finding, Severity,
    Severity::{Critical, Note, Unknown, Warning},
    SuggestedAction,
    cluster::restore_replicas,
    text::{count, number},
};

/// The state of one partition's replicas, from which its [`conditions`](Self::conditions) follow.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// True if a leader runs.
    pub has_leader: bool,
    /// Number of replicas, not counting those that a reassignment is adding and that are still catching up.
    pub replicas: usize,
    /// Number of in-sync replicas that run.
    pub in_sync: usize,
    /// True during a reassignment.
    pub is_moving: bool,
    /// The rack of each replica that stays on a registered broker. Empty if all brokers have the same rack.
    pub racks: &'a [Option<&'a str>],
}

impl Placement<'_> {
    /// Returns the abnormal conditions of the partition. `minimum` returns `min.insync.replicas`, and is
    /// called only if it is needed.
    pub fn conditions(
        &self,
        minimum: &dyn Fn() -> usize,
    ) -> impl Iterator<Item = PartitionCondition> + use<> {
        let service = match self.in_sync {
            _ if !self.has_leader => Some(Offline),
            in_sync if in_sync >= self.replicas => None,
            in_sync if in_sync < minimum() => Some(BelowMinimum),
            _ => Some(OutOfSync),
        };
        // A single replica is not meant to survive any loss.
        let racks = match (self.racks.len() > 1).then(|| RackLoss::from_racks(self.racks, minimum())) {
            Some(RackLoss::Offline) => Some(InOneRack),
            Some(RackLoss::BelowMinimum) => Some(NeedsRack),
            Some(RackLoss::Survives) | None => None,
        };
        [service, racks, self.is_moving.then_some(Moving)].into_iter().flatten()
    }
}

/// Returns the findings on partitions that are offline, under-replicated or being reassigned, and on a
/// replication throttle that the balancer has left behind.
pub(crate) fn findings(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let Some(layout) = &snapshot.layout else {
        let unknown = Finding::new(Unknown, "partitions unknown", "No broker describes the partitions.");
        return vec![unknown.remedy("Check the load and the logs of the brokers.")];
    };
    let [offline, blocked, behind, moving] = [
        (Offline, Critical, "offline", "without a leader"),
        (BelowMinimum, Critical, "below minimum", "below min.insync.replicas"),
        (OutOfSync, Warning, "out of sync", "with a replica out of sync"),
        (Moving, Note, "moving", "moving to other brokers"),
    ]
    .map(|(condition, severity, kind, state)| all_with(snapshot, condition, severity, kind, state));
    let throttle = (layout.has_throttle && moving.is_none()).then(|| {
        Finding::new(Note, "throttle left", "No reassignment runs, but a throttle of the balancer is set.")
            .remedy("If it stays, balance the cluster. That removes it.")
            .action(SuggestedAction::Balance)
    });
    let restore = restore_replicas(snapshot);
    let findings = [
        offline.map(|mut it| {
            it.evidence.extend(leaderless(snapshot));
            it.remedy(&format!(
                "Reads and writes fail. {restore} Restore any files that their logs report as lost. If a \
                 broker or its data is lost for good, `{UNCLEAN_ELECTION_COMMAND}` elects the best available \
                 log of each partition, and discards all records that this log lacks."
            ))
        }),
        blocked.map(|it| it.remedy(&format!("Writes with acks=all fail. {restore}"))),
        behind.map(|it| it.remedy("Replicas catch up by themselves while their brokers and disks work.")),
        moving.map(|it| it.remedy("A move ends when its new replicas have caught up.")),
        throttle,
    ];
    findings.into_iter().flatten().collect()
}

/// Describes the available logs of the first few partitions without a leader, to show which records an
/// unclean election would discard. Each sentence begins with a space.
fn leaderless(snapshot: &ClusterSnapshot) -> impl Iterator<Item = String> {
    let mut by_partition = BTreeMap::<_, Vec<_>>::new();
    for (broker, report) in &snapshot.reports {
        for replica in &report.leaderless {
            by_partition.entry(replica.rank()).or_default().push((broker, replica));
        }
    }
    let mut last_reason = String::new();
    by_partition.into_iter().take(MAX_LEADERLESS_REPLICAS).map(move |((_, topic, index), replicas)| {
        let logs = replicas.iter().map(|(broker, it)| {
            format!("the log of broker {broker} {}", without_repeated_reason(&it.log, &mut last_reason))
        });
        let absent = replicas[0].1.absent.iter().map(|broker| format!("broker {broker} is absent"));
        format!(" In {topic}-{index}, {}.", Vec::from_iter(absent.chain(logs)).join("; "))
    })
}

/// Shortens the description of a closed log if its reason, which is in parentheses, equals `last_reason`.
/// Otherwise a lost journal, which closes many logs, would be explained for each of them.
pub(crate) fn without_repeated_reason(log: &str, last_reason: &mut String) -> String {
    let parts = log.split_once('(').and_then(|(_, rest)| rest.rsplit_once(')'));
    let Some((reason, _)) = parts else { return log.to_owned() };
    if reason == last_reason.as_str() {
        return log.replacen(reason, "for the same reason", 1);
    }
    reason.clone_into(last_reason);
    log.to_owned()
}

/// Finds the placements that would not survive the loss of a rack.
pub(crate) fn racks(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let racks: HashSet<_> = snapshot.brokers.iter().map(|broker| &broker.rack).collect();
    let lost = all_with(snapshot, InOneRack, Warning, "one rack", "would go offline if one rack fails");
    // With only two racks, no placement of three replicas does better, so this is only a note.
    let severity = if racks.len() > 2 { Warning } else { Note };
    let state = "would fall below min.insync.replicas if one rack fails";
    let weak = all_with(snapshot, NeedsRack, severity, "needs a rack", state);
    let without = snapshot.brokers.iter().filter(|broker| broker.rack.is_none() && !broker.is_fenced);
    let without = Vec::from_iter(without.map(|broker| broker.id.to_string())).join(", ");
    let findings = [
        (racks.len() > 1 && !without.is_empty()).then(|| {
            Finding::new(
                Warning,
                "no rack",
                format!("Broker {without} has no rack, although others have one."),
            )
            .remedy("It counts as a further rack, so replicas may depend on one real rack. Set broker.rack.")
        }),
        lost.map(|it| {
            it.remedy("Balance the cluster, with a usable broker in each rack.")
                .action(SuggestedAction::Balance)
        }),
        weak.map(|it| {
            it.remedy("They need three racks, and more replicas than that minimum. Then balance the cluster.")
        }),
    ];
    findings.into_iter().flatten().collect()
}

/// Returns a finding that counts and names the partitions with a condition. Partitions of user topics come
/// before internal ones.
fn all_with(
    snapshot: &ClusterSnapshot,
    condition: PartitionCondition,
    severity: Severity,
    kind: &'static str,
    state: &str,
) -> Option<Finding> {
    let affected = snapshot.layout.as_ref()?.states.iter().filter(|topic| !topic.with(condition).is_empty());
    let (internal, own): (Vec<_>, Vec<_>) = affected.partition(|topic| is_protected_topic(&topic.name));
    let first = own.first().or(internal.first())?;
    let mut names = FirstFew::new(50);
    for topic in own.iter().chain(&internal) {
        topic.with(condition).iter().for_each(|index| names.push(format_args!("{}-{index}", topic.name)));
    }
    let sums =
        [&own, &internal].map(|topics| topics.iter().map(|it| it.with(condition).len()).sum::<usize>());
    let counted = match sums {
        [own, 0] => count(own, "partition"),
        [0, internal] => count(internal, "internal partition"),
        [own, internal] => format!("{} (and {} internal)", count(own, "partition"), number(internal)),
    };
    let evidence = format!("{counted} {state}: {names}.");
    Some(Finding::new(severity, kind, evidence).action(SuggestedAction::Topic(first.name.clone())))
}
