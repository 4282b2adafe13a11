//! The metrics of the schema registry.

use ottla_metrics::{Counter, MetricsSource, MetricsWriter};

use crate::Service;

/// Counters since the node started.
#[derive(Default)]
pub(crate) struct RegistryCounts {
    /// Responses by status class: below 400, 4xx and 5xx.
    responses: [Counter; 3],
    pub(crate) changes: Counter,
    pub(crate) refused_changes: Counter,
}

impl RegistryCounts {
    pub(crate) fn record_response(&self, status: u16) {
        self.responses[usize::from(status >= 400) + usize::from(status >= 500)].add(1);
    }
}

impl Service {
    /// Returns the bytes that the registry uses of its memory pool.
    pub(crate) fn used_bytes(&self) -> usize {
        let of_copy =
            self.loaded().map_or(0, |copy| copy.registry.stats().bytes + copy.registry.cache_bytes());
        of_copy + self.request_bodies.used() + self.response_bodies.used()
    }
}

impl MetricsSource for Service {
    fn write(&self, text: &mut MetricsWriter) {
        let copy = self.loaded();
        text.gauge("ottla_schema_registry_loaded", "1 if this node has loaded _schemas")
            .value(u8::from(copy.is_some()));
        let stats = copy.map(|copy| copy.registry.stats()).unwrap_or_default();
        text.gauge("ottla_schema_registry_subjects", "Subjects, including soft-deleted ones")
            .value(stats.subjects);
        text.gauge("ottla_schema_registry_versions", "Versions, including soft-deleted ones")
            .value(stats.versions);
        text.gauge("ottla_schema_registry_skipped_records", "Unknown or unreadable records of _schemas")
            .value(stats.skipped_records);
        text.counter("ottla_schema_registry_changes_total", "Changes that this node has stored")
            .value(self.counts.changes.get());
        let help = "Changes refused because of a cluster problem that an operator must fix";
        text.counter("ottla_schema_registry_refused_changes_total", help)
            .value(self.counts.refused_changes.get());
        text.counter("ottla_schema_registry_responses_total", "Responses by HTTP status class")
            .by("status", ["2xx", "4xx", "5xx"].iter().zip(self.counts.responses.iter().map(Counter::get)));
    }
}
