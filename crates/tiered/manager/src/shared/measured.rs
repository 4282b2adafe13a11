//! The driver's latest measurements of a tiered partition, from which the metrics are computed.

use std::sync::Arc;

use ottla_types::Millis;

use crate::Progress;

/// The state of a partition when it was last measured.
#[derive(Debug)]
pub(crate) struct PartitionMeasurement {
    pub(crate) topic: Arc<str>,
    pub(crate) amounts: Progress,
    pub(crate) uncopied_since: Option<Millis>,
    pub(crate) behind_since: Option<Millis>,
}

impl PartitionMeasurement {
    /// Returns the state, with its ages computed for the monotonic time `now`.
    pub(crate) fn at(&self, now: Millis) -> Progress {
        let age = |since: Option<Millis>| since.map_or(0, |since| now.since(since).max(0));
        Progress { uncopied_ms: age(self.uncopied_since), behind_ms: age(self.behind_since), ..self.amounts }
    }
}
