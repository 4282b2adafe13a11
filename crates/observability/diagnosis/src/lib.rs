//! Diagnoses a cluster, its groups and its queues (share groups). This crate is pure: it has no I/O and no
//! clock (ADR 0067).
//!
//! A driver collects [`ClusterSnapshot`], and [`Diagnosis::of`] returns the findings. The console and
//! `ottla cluster status` only print them. docs/diagnosis.md lists all kinds.

mod cluster;
mod finding;
mod group;
mod motion;
mod object_store;
mod partitions;
mod snapshot;
pub mod text;

use std::cmp::Reverse;

pub use cluster::{BrokerState, disk_finding};
pub use finding::{Finding, Severity, SuggestedAction};
pub use group::{Age, GroupDiagnosis, GroupIndex, Position};
pub use motion::{OffsetTracker, grows, is_left_unread};
use ottla_types::SharedSort as _;
pub use partitions::Placement;
pub use snapshot::{Broker, ClusterSnapshot, QuorumState};

/// Milliseconds for which a record may wait before its group counts as behind. It allows for Kafka Connect,
/// which commits only once a minute.
pub const LAG_THRESHOLD_MS: i64 = 120_000;

/// All findings. Each list is sorted with the worst first.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// Findings on nodes, disks and partitions, and on information that is missing.
    pub cluster: Vec<Finding>,
    /// The groups of all types.
    pub groups: Vec<GroupDiagnosis>,
}

impl Diagnosis {
    /// Diagnoses the cluster and all groups.
    #[must_use]
    pub fn of(snapshot: &ClusterSnapshot) -> Self {
        let mut cluster = Self::of_service(snapshot).cluster;
        let Self { cluster: missing_groups, groups } = Self::of_groups(snapshot);
        cluster.extend(object_store::failure(snapshot));
        cluster.extend(partitions::racks(snapshot).into_iter().chain(missing_groups));
        cluster.shared_sort_by_key(|finding| finding.severity);
        Self { cluster, groups }
    }

    /// Checks whether all nodes, disks and replicas are in service. Ignores groups, racks, and an object
    /// store for which no partition waits.
    #[must_use]
    pub fn of_service(snapshot: &ClusterSnapshot) -> Self {
        let mut cluster = cluster::findings(snapshot);
        cluster.extend(object_store::pending_leaders(snapshot).chain(partitions::findings(snapshot)));
        cluster.shared_sort_by_key(|finding| finding.severity);
        Self { cluster, groups: Vec::new() }
    }

    /// Diagnoses only the groups. The findings on the cluster say whether groups are missing or incomplete.
    #[must_use]
    pub fn of_groups(snapshot: &ClusterSnapshot) -> Self {
        let all = GroupIndex::of(snapshot);
        let mut groups: Vec<_> = all.listed().map(|listed| all.diagnose(listed)).collect();
        groups.shared_sort_by_key(|it| {
            let verdict = it.verdict();
            // One offline partition affects many abandoned groups, so groups with members are listed before
            // them.
            (
                !verdict.is_problem(),
                verdict.is_problem().then_some((it.members == 0, verdict.severity)),
                Reverse(it.lag),
            )
        });
        let mut cluster = cluster::missing_groups(snapshot);
        cluster.extend(group::unreported(&groups));
        Self { cluster, groups }
    }

    /// Returns the groups whose verdict is a problem that no finding on the cluster covers.
    pub fn troubled(&self) -> impl Iterator<Item = &GroupDiagnosis> {
        self.groups.iter().filter(|it| it.verdict().is_problem() && it.verdict().kind != group::UNREPORTED)
    }

    /// True if nothing is wrong, and nothing is unknown.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.cluster.iter().any(Finding::is_problem) && self.troubled().next().is_none()
    }
}

#[cfg(test)]
mod tests;
