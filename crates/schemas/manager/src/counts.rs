//! The metrics of the schema registry.

use ottla_metrics::{Counter, Labels, Source, Text};

use crate::Service;

/// Counters since the node's start.
#[derive(Default)]
pub(crate) struct Counts {
    /// Responses with a status below 400, below 500, and from 500 on.
    responses: [Counter; 3],
    pub(crate) changes: Counter,
    pub(crate) refused_changes: Counter,
}

impl Counts {
    pub(crate) fn answered(&self, status: u16) {
        self.responses[usize::from(status >= 400) + usize::from(status >= 500)].add(1);
    }
}

impl Service {
    /// Returns the use of the registry's part of the memory budget.
    pub(crate) fn used_bytes(&self) -> usize {
        let of_copy =
            self.loaded().map_or(0, |copy| copy.registry.stats().bytes + copy.registry.cache_bytes());
        of_copy + self.bodies.used()
    }
}

impl Source for Service {
    fn write(&self, text: &mut Text) {
        let copy = self.loaded();
        text.gauge("ottla_schema_registry_loaded", "1 if this node has loaded _schemas")
            .value(u8::from(copy.is_some()));
        let stats = copy.map(|copy| copy.registry.stats()).unwrap_or_default();
        text.gauge("ottla_schema_registry_subjects", "Subjects, with soft-deleted ones")
            .value(stats.subjects);
        text.gauge("ottla_schema_registry_versions", "Versions, with soft-deleted ones")
            .value(stats.versions);
        text.gauge("ottla_schema_registry_skipped_records", "Unknown or unreadable records of _schemas")
            .value(stats.skipped_records);
        text.counter("ottla_schema_registry_changes_total", "Changes that this node has stored")
            .value(self.counts.changes.get());
        text.counter("ottla_schema_registry_refused_changes_total", "Changes refused for an unsafe cluster")
            .value(self.counts.refused_changes.get());
        let mut responses =
            text.counter("ottla_schema_registry_responses_total", "Responses by class of status");
        for (status, count) in ["2xx", "4xx", "5xx"].iter().zip(&self.counts.responses) {
            responses.sample(&Labels::new(&[("status", status)]), count.get());
        }
    }
}
