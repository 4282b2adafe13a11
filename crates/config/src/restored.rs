//! The [state](crate::state) that a restore leaves for all nodes of the new cluster (docs/restore.md).

use ottla_types::Millis;

use crate::{overrides::Overrides, state::StateKey};

/// Prefix of all keys that a restore leaves.
pub const PREFIX: &str = "ottla.state.local.restored.";
/// Wall-clock time of the restore in ms. It is the commit timestamp of every restored consumer offset.
pub const AT: StateKey<i64> = StateKey::new("ottla.state.local.restored.at", 1);
/// Wall-clock time in ms until which a group without a committed offset starts at the log start offset.
pub const EARLIEST_UNTIL: StateKey<i64> = StateKey::new("ottla.state.local.restored.earliest.until", 1);
/// The [guards](crate::guards) of the first node as JSON, split into chunks that are numbered from 0.
pub const GUARDS: StateKey<String> = StateKey::new("ottla.state.local.restored.guards.", 1);

/// True if a group without a committed offset should start at the log start offset, because the backup may
/// have missed its offset. `now` is the wall-clock time. An unreadable deadline is treated as not yet
/// reached, so that no group skips records.
pub fn starts_unknown_groups_early(defaults: &Overrides, now: Millis) -> bool {
    EARLIEST_UNTIL.get(defaults).unwrap_or(Some(i64::MAX)).is_some_and(|until| now.0 < until)
}
