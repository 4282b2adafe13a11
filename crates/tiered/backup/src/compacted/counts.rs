//! The metrics of the backups of compacted topics.

use ottla_metrics::{Counter, Gauge, MetricsSource, MetricsWriter};

/// State of the backups of the compacted partitions that this broker leads.
#[derive(Debug, Default)]
pub struct CompactedCounts {
    /// Start time of the last complete round, in milliseconds since the Unix epoch. 0 before the first one.
    pub(super) complete_at: Gauge,
    pub(super) errors: Counter,
    pub(super) bytes: Counter,
}

impl MetricsSource for CompactedCounts {
    fn write(&self, text: &mut MetricsWriter) {
        let help = "Time up to which the bucket has the compacted partitions that this broker leads, or 0";
        let seconds = self.complete_at.get() as f64 / 1000.0;
        text.gauge("ottla_backup_compacted_timestamp_seconds", help).value(seconds);
        let help = "Failed backups of compacted topics, and corrupt objects that were found";
        text.counter("ottla_backup_compacted_errors_total", help).value(self.errors.get());
        let help = "Bytes of compacted topics that were written to the bucket";
        text.counter("ottla_backup_compacted_bytes_total", help).value(self.bytes.get());
    }
}
