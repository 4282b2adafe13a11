//! Values that mark a cluster as restored from a backup (docs/restore.md).
//!
//! A restore builds a new cluster from the backup that a lost cluster has left in object storage. It writes
//! these values into the new cluster's metadata, as hidden cluster-wide broker configs (see
//! [state](crate::state)), because every node needs them to make up for what the backup lacks:
//!
//! - A restored consumer offset may lie below the log start offset, so that its consumer would apply
//!   `auto.offset.reset` and might skip records. OffsetFetch recognizes such offsets by [`AT`], and raises
//!   them to the log start offset.
//! - The backup may have missed a group's offset altogether. If the operator has chosen so, groups without an
//!   offset start at the log start offset until [`EARLIEST_UNTIL`].
//! - Protective settings such as the authorizer are in `server.properties`, which a restore does not bring
//!   back. [`GUARDS`] lets the other nodes check theirs against those of the node that ran the restore.

use ottla_types::Millis;

use crate::{overrides::Overrides, state::StateKey};

/// Prefix of all keys that a restore leaves.
pub const PREFIX: &str = "ottla.state.local.restored.";
/// Wall-clock time of the restore in ms. It is the commit timestamp of every restored consumer offset.
pub const AT: StateKey<i64> = StateKey::new("ottla.state.local.restored.at", 1);
/// Wall-clock time in ms until which a group without a committed offset starts at the log start offset.
pub const EARLIEST_UNTIL: StateKey<i64> = StateKey::new("ottla.state.local.restored.earliest.until", 1);
/// The [guards](crate::guards) of the node that ran the restore, which are a summary of its protective
/// settings. The JSON is split into chunks that are numbered from 0, because a string in a metadata record is
/// limited to 32 kB.
pub const GUARDS: StateKey<String> = StateKey::new("ottla.state.local.restored.guards.", 1);

/// True if a group without a committed offset should start at the log start offset, because the backup may
/// have missed its offset. `defaults` are the cluster-wide broker configs, and `now` is the wall-clock time.
/// An unreadable deadline is treated as not yet reached, so that no group skips records.
pub fn starts_unknown_groups_early(defaults: &Overrides, now: Millis) -> bool {
    EARLIEST_UNTIL.get(defaults).unwrap_or(Some(i64::MAX)).is_some_and(|until| now.0 < until)
}
