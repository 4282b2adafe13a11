//! The notes that a restore leaves for all nodes of the new cluster (docs/restore.md).
//!
//! They are dynamic defaults of the brokers. Kafka keeps such keys without knowing them.

use ottla_types::Millis;

use crate::Image;

/// Key of the restore's wall clock in ms. Each restored position has it as the time of its commit.
pub const AT: &str = "ottla.restored.at";
/// Key of the wall clock in ms up to which a group without a position begins at the log start.
pub const EARLIEST_UNTIL: &str = "ottla.restored.earliest.until";
/// Common beginning of the keys with the first node's guards. A number from 0 follows.
pub const GUARDS: &str = "ottla.restored.guards.";

impl Image {
    /// Returns the wall clock of the restore that has made this cluster. `None` for other clusters.
    pub fn restored_at(&self) -> Option<Millis> {
        self.noted_time(AT)
    }

    /// True if a group without a position begins at the log start, because a restore may lack its position.
    /// `now` is the wall clock.
    pub fn starts_unknown_groups_early(&self, now: Millis) -> bool {
        self.noted_time(EARLIEST_UNTIL).is_some_and(|until| now < until)
    }

    fn noted_time(&self, key: &str) -> Option<Millis> {
        self.configs.broker_default().get(key)?.parse().ok().map(Millis)
    }
}
