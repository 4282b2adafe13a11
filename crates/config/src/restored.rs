//! Values that mark a cluster as restored from a backup (docs/restore.md).
//!
//! A restore builds a new cluster from the backup that a lost cluster has left in object storage. It writes
//! these values into the new cluster's metadata, as hidden cluster-wide broker configs (see
//! [state](crate::state)), because every node needs them to make up for what the backup lacks:
//!
//! - Retention could move the log start past a restored consumer offset, whose consumer would then apply
//!   `auto.offset.reset` and might skip records. It is therefore paused for a while after [`AT`].
//! - The backup may have missed a group's offset altogether. If the operator has chosen so, groups without an
//!   offset start where the restored logs began ([`log_start`]) until [`EARLIEST_UNTIL`].
//! - Protective settings such as the authorizer are in `server.properties`, which a restore does not bring
//!   back. [`GUARDS`] lets the other nodes check theirs against those of the node that ran the restore.

use std::collections::BTreeMap;

use ottla_types::{Millis, Offset, TopicPartitionId};

use crate::{
    overrides::Overrides,
    state::{StateKey, StateWrite},
};

/// Prefix of all keys that a restore leaves.
pub const PREFIX: &str = "ottla.state.local.restored.";
/// Wall-clock time of the restore in ms.
pub const AT: StateKey<i64> = StateKey::new("ottla.state.local.restored.at", 1);
/// Wall-clock time in ms until which a group without a committed offset starts at the log start offset.
pub const EARLIEST_UNTIL: StateKey<i64> = StateKey::new("ottla.state.local.restored.earliest.until", 1);
/// The [guards](crate::guards) of the node that ran the restore, which are a summary of its protective
/// settings. The JSON is split into chunks that are numbered from 0, because a string in a metadata record is
/// limited to 32 kB.
pub const GUARDS: StateKey<String> = StateKey::new("ottla.state.local.restored.guards.", 1);
/// The log start offsets at the restore, by partition. Those that are 0 are left out. The suffix is the topic
/// id and the number of a chunk of partitions.
const STARTS: StateKey<BTreeMap<i32, Offset>> = StateKey::new("ottla.state.local.restored.starts.", 1);
/// Number of partitions in a chunk of [`STARTS`]. It is small because each lookup parses a whole chunk.
const CHUNK_PARTITIONS: i32 = 32;

fn starts_suffix(id: TopicPartitionId) -> String {
    format!("{}.{}", id.topic, id.partition / CHUNK_PARTITIONS)
}

/// Returns the writes that store the log start offsets of the restored partitions in new metadata.
pub fn log_start_writes(starts: &[(TopicPartitionId, Offset)]) -> Vec<StateWrite> {
    let mut chunks: BTreeMap<String, BTreeMap<i32, Offset>> = BTreeMap::new();
    for (id, start) in starts.iter().filter(|(_, start)| *start > 0) {
        chunks.entry(starts_suffix(*id)).or_default().insert(id.partition, *start);
    }
    let unset = Overrides::new();
    chunks.iter().flat_map(|(suffix, chunk)| STARTS.at(suffix).write(&unset, Some(chunk))).collect()
}

/// Returns the log start offset that a partition had at the restore, which is 0 if it did not exist.
pub fn log_start(defaults: &Overrides, id: TopicPartitionId) -> Offset {
    let chunk = STARTS.at(starts_suffix(id)).get(defaults).unwrap_or_default();
    chunk.and_then(|starts| starts.get(&id.partition).copied()).unwrap_or(0)
}

/// True if the cluster was restored within `grace_ms` before the wall-clock time `now`.
pub fn is_recent(defaults: &Overrides, grace_ms: i64, now: Millis) -> bool {
    grace_ms > 0 && AT.get(defaults).unwrap_or_default().is_some_and(|at| now.0.saturating_sub(at) < grace_ms)
}

/// True if a group without a committed offset should start at the log start offset, because the backup may
/// have missed its offset. `defaults` are the cluster-wide broker configs, and `now` is the wall-clock time.
/// An unreadable deadline is treated as not yet reached, so that no group skips records.
pub fn starts_unknown_groups_early(defaults: &Overrides, now: Millis) -> bool {
    EARLIEST_UNTIL.get(defaults).unwrap_or(Some(i64::MAX)).is_some_and(|until| now.0 < until)
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    #[test]
    fn finds_log_starts_when_a_topic_needs_several_chunks() {
        let id = |partition| TopicPartitionId { topic: TopicId::ZERO, partition };
        let writes = log_start_writes(&[(id(0), 7), (id(1), 0), (id(31), 8), (id(32), 9), (id(64), 0)]);
        let mut defaults = Overrides::new();
        writes.iter().for_each(|write| write.apply(&mut defaults));
        assert_eq!(writes.len(), 2);
        assert_eq!([0, 1, 31, 32, 64].map(|partition| log_start(&defaults, id(partition))), [7, 0, 8, 9, 0]);
    }
}
