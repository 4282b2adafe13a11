//! The [state](crate::state) that a restore leaves for all nodes of the new cluster (docs/restore.md).

use ottla_types::Millis;

use crate::{overrides::Overrides, state::StateKey};

/// The restore's wall clock in ms. Each restored position has it as the time of its commit.
pub const AT: StateKey<i64> = StateKey::new("ottla.state.local.restored.at", 1);
/// The wall clock in ms up to which a group without a position begins at the log start.
pub const EARLIEST_UNTIL: StateKey<i64> = StateKey::new("ottla.state.local.restored.earliest.until", 1);
/// The first node's guards as JSON, in pieces that are numbered from 0.
pub const GUARDS: StateKey<String> = StateKey::new("ottla.state.local.restored.guards.", 1);

/// True if a group without a position begins at the log start, because a restore may lack its position.
/// `now` is the wall clock. An unreadable deadline has not passed, so that no group skips records.
pub fn starts_unknown_groups_early(defaults: &Overrides, now: Millis) -> bool {
    EARLIEST_UNTIL.get(defaults).unwrap_or(Some(i64::MAX)).is_some_and(|until| now.0 < until)
}
