//! Invariants of a partition, which debug builds check with each change.

use ottla_codec::persisted::metadata::PartitionChangeRecord;
use ottla_metadata::Partition;

/// Returns the invariant that a change violates. A partition that was already invalid is ignored, because it
/// may come from a metadata log that Kafka wrote.
pub(crate) fn broken_by(old: &Partition, record: &PartitionChangeRecord) -> Option<&'static str> {
    let mut new = old.clone();
    new.apply(record);
    let violation = violated_invariant(&new)?;
    violated_invariant(old).is_none().then_some(violation)
}

/// Returns the first invariant that the partition violates.
fn violated_invariant(partition: &Partition) -> Option<&'static str> {
    let Partition { replicas, isr, elr, adding_replicas, removing_replicas, .. } = partition;
    let mut named = [isr, elr, adding_replicas, removing_replicas].into_iter().flatten();
    if replicas.is_empty() || partition.directories.len() != replicas.len() {
        Some("a partition has replicas, and one log dir for each")
    } else if !named.all(|node| partition.is_replica(*node)) {
        Some("only replicas are in sync, eligible, added or removed")
    } else if partition.has_leader() && !partition.is_in_sync(partition.leader) {
        Some("the leader is in sync")
    } else if elr.iter().any(|node| partition.is_in_sync(*node)) {
        Some("no replica is both in sync and eligible")
    } else {
        None
    }
}
